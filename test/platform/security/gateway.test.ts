import * as assert from "uvu/assert";
import type { MessageTable } from "../../../src/backends/postgres/messages.ts";
import { Relay as DatabaseRelay } from "../../../src/backends/postgres/relay.ts";
import { realEnvironment } from "../../../src/platform/runtime/real-environment.ts";
import { CloseCode } from "../../../src/transport/link/index.ts";
import { connect } from "../../support/network.ts";
import { suite } from "../../support/suite.ts";

const test = suite("security: gateway");

test.virtual("a link through a slow database drops its messages if it is terminated after its close", async () => {
  const connection = { listen: () => {}, close: async () => {} };
  const table = { connection, exchange: () => new Promise(() => {}) } as unknown as MessageTable;
  const { socket } = connect(new DatabaseRelay(table, realEnvironment), "holder");
  socket.send(new Uint8Array(1_000));
  socket.close(CloseCode.sendBufferFull, "");
  assert.is(socket.bufferedBytes, 1_000);
  socket.terminate();
  assert.is(socket.bufferedBytes, 0);
});

test.run();
