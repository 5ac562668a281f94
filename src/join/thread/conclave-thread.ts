/** The entry file of the worker thread that runs a node with `peers`, `config` or `discover`. */

import { startOnThisThread } from "../embedded-node.ts";
import { serveNode } from "./serve.ts";

serveNode(startOnThisThread);
