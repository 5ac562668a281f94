/** The file of the thread of a node with `peers`, `config` or `discover`. */

import { startOnThisThread } from "../embedded-node.ts";
import { serveNode } from "./serve.ts";

serveNode(startOnThisThread);
