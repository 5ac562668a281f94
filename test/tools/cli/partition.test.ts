/** The partitions of the demo. */

import { PassThrough } from "node:stream";
import * as assert from "uvu/assert";
import type { Network, Socket, SocketHandlers } from "../../../src/base/environment.ts";
import { withPartition } from "../../../src/tools/cli/partition.ts";
import { suite } from "../../support/suite.ts";

const test = suite("demo: partition");

test("a connection to an unreachable node loses its messages as soon as that is confirmed, and closes later", async () => {
  const happened: string[] = [];
  let remote: SocketHandlers | undefined;
  let onTerminate = (): void => {};
  const connect: Network["connect"] = (_url, _options, handlers) => {
    remote = handlers;
    return { send: () => happened.push("sent"), terminate: () => onTerminate() } as unknown as Socket;
  };
  const config = { nodes: [{ id: "n2", url: "ws://two" }], electionTimeoutMinMs: 1 } as never;
  const input = new PassThrough();
  const exchange = (): void => {
    socket.send(Uint8Array.of(1));
    remote?.onMessage(Uint8Array.of(2));
  };
  const network = withPartition({ connect } as Network, config, input, (line) => {
    happened.push(`confirmed ${line}`);
    exchange();
  });
  const handlers = { onMessage: () => happened.push("received") } as unknown as SocketHandlers;
  const socket = network.connect("ws://two", {} as never, handlers);
  exchange();
  await new Promise<void>((resolve) => {
    onTerminate = resolve;
    input.write('["n2"]\n');
  });
  assert.equal(happened, ["sent", "received", 'confirmed ["n2"]']);
});

test.run();
