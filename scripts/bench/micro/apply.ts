/** Measures how fast a node applies log entries, and how fast their parts are encoded and decoded. */

import { bench, do_not_optimize, group } from "mitata";
import { decodeCommand, encodeCommand } from "../../../src/features/key-value/commands.ts";
import { KeyValueMachine } from "../../../src/features/key-value/machine.ts";
import { ReplicatedState } from "../../../src/machine/replicated-state.ts";
import { ByteWriter } from "../../../src/platform/codec/bytes.ts";
import { decodeEntryData, encodeEntryData } from "../../../src/transport/protocol/entry.ts";
import { writeOutcomes } from "../../../src/transport/protocol/outcome.ts";

const KEYS = 100_000;
const VALUE = "x".repeat(64);
const BATCH = 100;

const put = (i: number): Uint8Array =>
  encodeCommand({ op: "put", key: String(i % KEYS).padStart(16, "0"), value: VALUE });

/** Yields the entries of a session that sets all keys in turn, without end. */
function* entries(session: number, size: number): Generator<Uint8Array, never> {
  for (let first = 1; ; first += size) {
    const commands = Array.from({ length: size }, (_, i) => put(first + i));
    yield encodeEntryData({ type: "commands", session, floor: first, first, commands });
  }
}

/** Returns a replicated state that has all keys, and a function that returns its next entry. */
function createState(size: number): { readonly replicated: ReplicatedState; next(): Uint8Array } {
  const replicated = new ReplicatedState(new KeyValueMachine(), ({ error }) => {
    throw new Error(error);
  });
  replicated.apply(1, encodeEntryData({ type: "open-session" }));
  const batches = entries(1, size);
  const next = (): Uint8Array => batches.next().value;
  for (let left = KEYS / size; left > 0; left--) replicated.apply(replicated.appliedIndex + 1, next());
  return { replicated, next };
}

group("apply entries that set some of 100,000 keys", () => {
  for (const size of [1, BATCH]) {
    bench(`${size} ${size === 1 ? "command" : "commands"} per entry`, function* () {
      const { replicated, next } = createState(size);
      yield {
        [0]: next,
        bench: (data: Uint8Array) => do_not_optimize(replicated.apply(replicated.appliedIndex + 1, data)),
      };
    });
  }
});

group(`encode and decode ${BATCH} commands`, () => {
  const commands = Array.from({ length: BATCH }, (_, i) => put(i));
  const data = encodeEntryData({ type: "commands", session: 1, floor: 1, first: 1, commands });
  const outcomes = Array.from({ length: BATCH }, () => ({ type: "applied", result: new Uint8Array(9) }) as const);
  bench("encode commands", () => do_not_optimize(Array.from({ length: BATCH }, (_, i) => put(i))));
  bench("encode an entry", () =>
    do_not_optimize(encodeEntryData({ type: "commands", session: 1, floor: 1, first: 1, commands })),
  );
  bench("decode an entry", () => do_not_optimize(decodeEntryData(data)));
  bench("decode commands", () => {
    for (const command of commands) do_not_optimize(decodeCommand(command));
  });
  bench("encode outcomes", () => do_not_optimize(writeOutcomes(new ByteWriter(), outcomes)));
});
