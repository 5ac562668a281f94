/** A node with a data directory in virtual time, whose release a test chooses by its highest cluster version. */

import type { AnyActor } from "../../src/index.ts";
import { joinWithHooks } from "../../src/join/join.ts";
import { hooksOf } from "../support/machines.ts";

export const NODE_URL = "ws://127.0.0.1:7001";

export const startRelease = (highestVersion?: number, actors: readonly AnyActor[] = []) =>
  joinWithHooks(
    { id: "n1", peers: { n1: NODE_URL }, dataDir: "/data", thread: false, actors },
    hooksOf([], highestVersion),
  );
