/**
 * Feature flags that reach every process at once. `node scripts/examples/flags.mjs` shows all flags and their changes, and
 * `node scripts/examples/flags.mjs NAME on|off` sets one. NODES can name the nodes of the cluster.
 */

import { connect } from "../../src/index.ts"; // In your program: "conclave".

const PREFIX = "flags/";
const client = await connect({ nodes: (process.env["NODES"] ?? "ws://127.0.0.1:7101").split(",") });

/** A local copy of all flags, so that `isOn` needs no request. */
class Flags {
  #on = new Map();

  isOn(name) {
    return this.#on.get(name) === true;
  }

  /** Reads all flags, and then follows their changes. */
  async follow(signal, onChange) {
    const { entries, revision } = await client.list(PREFIX);
    for (const { key, value } of entries) this.#set(key, value === true, onChange);
    for await (const change of client.watchPrefix(PREFIX, { fromRevision: revision + 1, signal })) {
      this.#set(change.key, change.type === "put" && change.value === true, onChange);
    }
  }

  #set(key, isOn, onChange) {
    const name = key.slice(PREFIX.length);
    this.#on.set(name, isOn);
    onChange(name);
  }
}

const [name, value] = process.argv.slice(2);
if (name === undefined) {
  const flags = new Flags();
  const stop = new AbortController();
  process.on("SIGTERM", () => stop.abort());
  console.log("flags:");
  try {
    await flags.follow(stop.signal, (changed) => console.log(`${changed} is ${flags.isOn(changed) ? "on" : "off"}`));
  } catch (error) {
    if (!stop.signal.aborted) throw error;
  }
} else await client.put(PREFIX + name, value === "on");
await client.close();
