/** The entry file of the worker thread that runs the node on one host. */

import { serveNode } from "../thread/serve.ts";
import { ONE_HOST } from "./node.ts";

serveNode(ONE_HOST.start);
