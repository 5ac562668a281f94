/**
 * The bytes that each account has added to the state, so that one account can't take the room of other accounts
 * (`shares.ts`). An account identifies a client with limited rights, such as a user with an access token.
 *
 * A charge is kept for each pair of an account and the key that a command works on, such as a key of the store or the
 * name of a queue. When the data of a key shrinks, the freed bytes are refunded first to the caller, then to clients
 * without an account (`UNLIMITED`), and then to the accounts with the smallest charges on that key. A producer
 * therefore gets its room back when a worker deletes its jobs, but not through the traffic of other producers.
 */

import type { ByteReader } from "../platform/codec/bytes.ts";
import { emptyTree, type Tree } from "../platform/runtime/tree.ts";
import { Shares } from "../platform/security/shares.ts";
import { packPieces } from "./pieces.ts";
import { sizeOfText } from "./size.ts";

interface Charge {
  readonly machine: string;
  /** "" for commands without a key. The bytes that such a command frees are refunded across all keys of the machine. */
  readonly key: string;
  /**
   * `UNLIMITED` for the bytes that clients without an account have added to a key on which accounts have charges too.
   */
  readonly account: string;
  readonly bytes: number;
}

const UNLIMITED = "";
/** The memory of one charge, including its entries in the tree and the Map. */
const CHARGE_BYTES = 192;

const compareTexts = (a: string, b: string): number => (a < b ? -1 : Number(a > b));

/** Sorts the charges of one key in the order in which they are refunded. */
const compare = (a: Charge, b: Charge): number =>
  compareTexts(a.machine, b.machine) ||
  compareTexts(a.key, b.key) ||
  Number(a.account !== UNLIMITED) - Number(b.account !== UNLIMITED) ||
  a.bytes - b.bytes ||
  compareTexts(a.account, b.account);

const idOf = ({ machine, key, account }: Charge): string => `${machine} ${account.length} ${account}${key}`;

const sizeOfCharge = ({ key, account }: Charge): number => CHARGE_BYTES + 2 * (sizeOfText(key) + sizeOfText(account));

export class Charges {
  /**
   * The bytes of each account, with the memory of its charges. `Deadlines` and `Leases` add the account's timers and
   * attachments.
   */
  readonly shares: Shares = new Shares();
  readonly #ordered: Tree<Charge, undefined> = emptyTree(compare);
  readonly #byId = new Map<string, Charge>();
  #bytes = 0;

  /** The memory of the charges themselves. */
  get bytes(): number {
    return this.#bytes;
  }

  /** Records that a command has changed the size of the data of a key. */
  record(machine: string, key: string, account: string | null, growth: number): void {
    if (growth === 0 || (account === null && this.#byId.size === 0)) return;
    const own = { machine, key, account: account ?? UNLIMITED, bytes: 0 };
    if (growth > 0) {
      if (account !== null || this.#first(machine, key) !== undefined) this.#add(own, growth);
      return;
    }
    for (let left = -growth - this.#free(this.#byId.get(idOf(own)), -growth); left > 0; ) {
      const next = this.#first(machine, key);
      if (next === undefined) return;
      left -= this.#free(next, left);
    }
  }

  /** Frees the bytes that accounts have added to a machine. */
  removeMachine(name: string): void {
    this.record(name, "", null, Number.NEGATIVE_INFINITY);
  }

  /** Returns the charges in pieces that start with `tag`. Later changes do not affect them. */
  snapshot(tag: number): Iterable<Uint8Array> {
    if (this.#byId.size === 0) return [];
    return packPieces(Uint8Array.of(tag), this.#ordered.clone().keys(), (piece, { machine, key, account, bytes }) =>
      piece.shortText(machine).shortText(key).shortText(account).u53(bytes),
    );
  }

  /** Adds a piece of a snapshot, after its tag. @throws RangeError if it is invalid */
  read(reader: ByteReader): void {
    while (reader.remaining > 0) {
      const [machine, key, account] = [reader.knownText(), reader.shortText(), reader.knownText()];
      this.#add({ machine, key, account, bytes: 0 }, reader.u53());
    }
  }

  #first(machine: string, key: string): Charge | undefined {
    const [next] = this.#ordered.getPairOrNextHigher({ machine, key, account: UNLIMITED, bytes: 0 }) ?? [];
    const isWholeMachine = key === "" && machine !== "";
    return next?.machine === machine && (isWholeMachine || next.key === key) ? next : undefined;
  }

  /** Reduces a charge by up to `bytes`. Returns the amount of the reduction. */
  #free(charge: Charge | undefined, bytes: number): number {
    if (charge === undefined) return 0;
    const freed = Math.min(bytes, charge.bytes);
    this.#add(charge, -freed);
    return freed;
  }

  #add(charge: Charge, growth: number): void {
    const id = idOf(charge);
    const before = this.#byId.get(id);
    const after = { ...charge, bytes: (before?.bytes ?? 0) + growth };
    if (before !== undefined) this.#ordered.delete(before);
    if (after.bytes === 0) this.#byId.delete(id);
    else {
      this.#byId.set(id, after);
      this.#ordered.set(after, undefined);
    }
    const ownBytes = (Number(after.bytes > 0) - Number(before !== undefined)) * sizeOfCharge(charge);
    this.#bytes += ownBytes;
    this.shares.add(charge.account === UNLIMITED ? null : charge.account, growth + ownBytes);
  }
}
