/** For tests of actors: several actor systems in one process, in real or virtual time. */

import * as v from "valibot";
import { standardClock, standardRandom } from "../../src/base/async/clock.ts";
import { ByteWriter } from "../../src/base/codec/bytes.ts";
import type { ClientEnvironment, Network } from "../../src/base/environment.ts";
import { ConclaveError } from "../../src/base/errors.ts";
import { network } from "../../src/os/network/network.ts";
import {
  type ActorEvent,
  type ActorRef,
  ActorSystem,
  type Codec,
  type Delivery,
  type MailboxContext,
  type Peer,
  type Protocol,
  packed,
  type SystemOptions,
} from "../../src/transport/actor-system/index.ts";
import { Events } from "./network.ts";
import { choosePorts } from "./virtual-time.ts";

export const ASK = { timeoutMs: 30_000 } as const;

/** The kinds of the frames that actor systems send. */
export const Kind = { tell: 16, ask: 17, response: 18, error: 19 } as const;

export function encode<T>(codec: Codec<T>, value: T): Uint8Array {
  const writer = new ByteWriter();
  codec.write(writer, value);
  return writer.finish();
}

/**
 * A message that determines the response of the test actor. `keep` never gets a response, and `wait` only after
 * `release`.
 */
const requestSchema = v.object({
  do: v.picklist(["echo", "fail", "throw", "reject", "keep", "wait", "large"]),
  value: v.optional(v.number(), 0),
});
export type TestRequest = v.InferOutput<typeof requestSchema>;

export const protocol: Protocol<TestRequest, number | string> = {
  message: packed(requestSchema),
  rightOf: () => "write",
  response: packed(v.custom<number | string>((value) => ["number", "string"].includes(typeof value), "a response")),
};

export const echo = (value: number): TestRequest => ({ do: "echo", value });

export type Received =
  | { readonly type: "message"; readonly value: number; readonly from: string; readonly peer: Peer | null }
  | { readonly type: "link"; readonly up: boolean; readonly url: string | null; readonly peer: Peer }
  | { readonly type: "internal"; readonly event: string };

/** An actor that responds as the field `do` of each request says, and records everything that it receives. */
export interface TestActor {
  readonly received: Events<Received>;
  /** The number of deliveries in each batch. */
  readonly batches: number[];
  readonly context: MailboxContext<string>;
  readonly ref: ActorRef<TestRequest, number | string>;
  /** Responds to the requests of type `wait`. */
  release(): void;
}

export function testActor(system: ActorSystem, name = "actor"): TestActor {
  const received = new Events<Received>();
  const batches: number[] = [];
  const gate = Promise.withResolvers<void>();
  let context: MailboxContext<string> | undefined;
  const ref = system.spawn<TestRequest, number | string, string>(name, protocol, (given) => {
    context = given;
    return (batch) => {
      batches.push(batch.length);
      const waits = batch
        .map((delivery) => handle(delivery, received, gate.promise))
        .filter((wait) => wait !== undefined);
      return waits.length === 0 ? undefined : Promise.all(waits).then(() => {});
    };
  });
  if (context === undefined) throw new Error("spawn did not create the actor");
  return { received, batches, context, ref, release: () => gate.resolve() };
}

function handle(
  delivery: Delivery<TestRequest, number | string, string>,
  received: Events<Received>,
  gate: Promise<void>,
): Promise<void> | undefined {
  if (delivery.type !== "message") {
    received.add(delivery);
    return undefined;
  }
  const { message, sender, responder } = delivery;
  received.add({ type: "message", value: message.value, from: sender.name, peer: sender.peer });
  switch (message.do) {
    case "echo":
      responder?.ok(message.value);
      return undefined;
    case "fail":
      responder?.fail(new ConclaveError("NOT_LEADER", "n2 leads", { details: { leader: "n2" } }));
      return undefined;
    case "throw":
      throw new Error("it broke");
    case "reject":
      return Promise.reject(new Error("it broke later"));
    case "keep":
      return undefined;
    case "wait":
      return gate.then(() => responder?.ok(message.value));
    case "large":
      responder?.ok("x".repeat(message.value));
      return undefined;
  }
}

export const receivedValues = ({ received }: TestActor): number[] =>
  received.all.flatMap((event) => (event.type === "message" ? [event.value] : []));

/** For each link event that the actor has received: whether the link was opened. */
export const receivedLinks = ({ received }: TestActor): boolean[] =>
  received.all.flatMap((event) => (event.type === "link" ? [event.up] : []));

/** The real network, with a count of its connections. */
export class CountingNetwork implements Network {
  readonly changes = new Events<number>();
  #open = 0;
  #connecting = 0;
  #dialed = 0;

  /** Connections that are open or being made, in both directions. */
  get open(): number {
    return this.#open;
  }

  /** Connections that this side is making. */
  get connecting(): number {
    return this.#connecting;
  }

  /** How often this side has connected, or tried to. */
  get dialed(): number {
    return this.#dialed;
  }

  connect: Network["connect"] = (url, options, handlers) => {
    let connecting = 1;
    const connected = (): void => {
      this.#connecting -= connecting;
      connecting = 0;
    };
    this.#dialed++;
    this.#connecting++;
    this.#count(1);
    return network.connect(url, options, {
      ...handlers,
      onOpen: () => {
        connected();
        handlers.onOpen();
        this.#count(0);
      },
      onClose: (code, reason) => {
        connected();
        handlers.onClose(code, reason);
        this.#count(-1);
      },
    });
  };

  listen: Network["listen"] = (options, accept) =>
    network.listen(options, (socket) => {
      const { handle } = socket;
      // Counts a connection only when it is handled, because a system that is closing drops new connections before
      // that.
      socket.handle = (handlers) => {
        this.#count(1);
        handle({
          ...handlers,
          onClose: (code, reason) => {
            handlers.onClose(code, reason);
            this.#count(-1);
          },
        });
      };
      accept(socket);
    });

  #count(by: number): void {
    this.#open += by;
    this.changes.add(this.#open);
  }
}

/** A free port, for a process that has to know its URL before it listens. */
export const freePort = async (): Promise<number> => (await choosePorts(1))[0] ?? 0;

export interface TestSystem {
  readonly system: ActorSystem;
  readonly url: string;
  readonly events: Events<ActorEvent>;
  readonly network: CountingNetwork;
}

export type StartOptions = Partial<Omit<SystemOptions, "environment">> & {
  /** The system states its URL in its hello. */
  readonly announcesUrl?: boolean;
  readonly port?: number;
  readonly environment?: Partial<ClientEnvironment>;
  /** Runs before the system listens. */
  readonly onCreate?: (system: ActorSystem) => void;
};

async function start(name: string, options: StartOptions): Promise<TestSystem> {
  const { announcesUrl = false, port, environment, onCreate, ...rest } = options;
  const at = port ?? (announcesUrl ? await freePort() : 0);
  const events = new Events<ActorEvent>();
  const counting = new CountingNetwork();
  const system = new ActorSystem({
    cluster: "test",
    name,
    backoff: { firstMs: 5, longestMs: 50 },
    ...(announcesUrl ? { url: `ws://127.0.0.1:${at}` } : {}),
    ...rest,
    environment: { clock: standardClock, random: standardRandom, network: counting, ...environment },
    onEvent: rest.onEvent ?? ((event) => events.add(event)),
  });
  onCreate?.(system);
  const listening = await system.listen({ host: "127.0.0.1", port: at });
  return { system, url: `ws://127.0.0.1:${listening}`, events, network: counting };
}

export type Start = (name: string, options?: StartOptions) => Promise<TestSystem>;

/** Runs a test that starts actor systems, and closes them at the end. */
export async function withSystems(run: (start: Start) => Promise<void>): Promise<void> {
  const systems: TestSystem[] = [];
  try {
    await run(async (name, options = {}) => {
      const started = await start(name, options);
      systems.push(started);
      return started;
    });
  } catch (error) {
    // The test runner can't print an error that has details of its own.
    throw error instanceof ConclaveError ? new Error(`${error.code}: ${error.message}`, { cause: error }) : error;
  } finally {
    await Promise.all(systems.map(({ system }) => system.close()));
  }
}
