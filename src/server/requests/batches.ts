/**
 * Proposes the batches of commands that clients send. A shared storage can delay a batch (`SharedStorage.prepare`), and
 * so can slow links (`Admission.mustDelay`). The later batches of that connection then wait too, because the commands
 * of a session are applied in order.
 */

import { sleep } from "../../base/async/wait.ts";
import type { ConclaveError } from "../../base/errors.ts";
import type { Responder } from "../../transport/actor-system/index.ts";
import { type CommandBatch, encodeBatch, withPrincipal } from "../../transport/protocol/entry.ts";
import type { NodeResponse } from "../../transport/protocol/node.ts";
import type { NodeContext } from "../context.ts";
import type { Admission } from "./admission.ts";
import type { Origin } from "./pending-requests.ts";
import type { Proposals } from "./proposals.ts";

/** The interval at which a batch that waits for slow links checks whether it can be proposed. */
const DELAY_MS = 50;

export class Batches {
  readonly #context: NodeContext;
  readonly #admission: Pick<Admission, "checkCommand" | "mustDelay" | "delayedCommands">;
  readonly #proposals: Pick<Proposals, "propose">;
  /** By connection: resolves when its last delayed batch has been proposed or rejected. */
  readonly #delayed = new Map<Origin, Promise<void>>();

  constructor(context: NodeContext, admission: Admission, proposals: Pick<Proposals, "propose">) {
    this.#context = context;
    this.#admission = admission;
    this.#proposals = proposals;
  }

  /** @param bytes the encoded batch, which `Admission` has checked. @throws ConclaveError `BUSY` */
  propose(batch: CommandBatch, bytes: Uint8Array, responder: Responder<NodeResponse>, link: Origin): void {
    const prepare = this.#context.shared?.prepare(batch.commands);
    const earlier = this.#delayed.get(link);
    if (prepare === undefined && earlier === undefined && !this.#admission.mustDelay(link)) {
      this.#proposals.propose(withPrincipal(bytes, link?.identity), responder, link);
      return;
    }
    const { delayedCommands } = this.#admission;
    delayedCommands.check(link);
    const item = delayedCommands.add(link, bytes.byteLength);
    const prepared = prepare?.() ?? batch.commands;
    const done: Promise<void> = Promise.allSettled([prepared, earlier])
      .then(async () => {
        const commands = await prepared;
        while (this.#admission.mustDelay(link)) await sleep(this.#context.clock, DELAY_MS);
        this.#admission.checkCommand(link);
        const encoded = commands === batch.commands ? bytes : encodeBatch({ ...batch, commands });
        this.#proposals.propose(withPrincipal(encoded, link?.identity), responder, link);
      })
      .catch((error: ConclaveError) => responder.fail(error))
      .finally(() => {
        delayedCommands.complete(item);
        if (this.#delayed.get(link) === done) this.#delayed.delete(link);
      });
    this.#delayed.set(link, done);
  }
}
