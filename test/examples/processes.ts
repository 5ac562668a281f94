import { mkdtempSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { command, PROJECT, Running } from "../end-to-end/cluster.ts";

export const FOLDER = path.join(PROJECT, "scripts", "examples");

type Run = (name: string, args?: readonly string[], env?: Readonly<Record<string, string>>) => Running;

/** Runs a test that starts examples in an empty folder, and kills their processes afterwards. */
export async function withExamples(body: (run: Run) => Promise<void>, folder = FOLDER): Promise<void> {
  const running: Running[] = [];
  const cwd = mkdtempSync(path.join(os.tmpdir(), "conclave-examples-"));
  try {
    await body((name, args = [], env = {}) => {
      const [runtime, file] = command(path.join(folder, name));
      const example = new Running(runtime, [...file, ...args], env, cwd);
      running.push(example);
      return example;
    });
  } finally {
    await Promise.all(running.map((one) => one.kill("SIGKILL")));
    rmSync(cwd, { recursive: true });
  }
}
