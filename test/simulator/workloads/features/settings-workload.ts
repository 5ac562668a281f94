/** Clients that change, read and watch settings. */

import type { Worker } from "../../workload.ts";
import { type CreateFeatureWorkload, runInBackground } from "./feature.ts";
import { RegisterChecker } from "./register-checker.ts";

const PREFIX = "settings/";
const NAMES = ["a", "b", "c"];
const WATCHER_SHARE = 0.6;

type Values = Record<string, number>;

const format = (values: Partial<Values>): string => NAMES.map((name) => `${name}=${values[name]}`).join(" ");

export const createSettingsWorkload: CreateFeatureWorkload = (context) => {
  const registers = new RegisterChecker(context, NAMES);
  /** The settings that each watcher knows. */
  const watchers = new Map<Worker, Partial<Values>>();
  let written = 0;

  const watch = async (worker: Worker): Promise<void> => {
    let values: Partial<Values> = {};
    const received = new Set<number>();
    watchers.set(worker, values);
    try {
      for await (const change of worker.client.settings<Values>(PREFIX).watch()) {
        const isRepeated =
          change.type === "set" ? received.has(change.value) : change.type === "deleted" && !(change.key in values);
        if (isRepeated) context.report("changes-exact", `${worker.name} receives ${JSON.stringify(change)} again`);
        if (change.type === "current") values = { ...change.values };
        else if (change.type === "set") values[change.key] = change.value;
        else delete values[change.key];
        for (const value of Object.values(values)) received.add(value ?? 0);
        watchers.set(worker, values);
      }
    } finally {
      watchers.delete(worker);
    }
  };

  const readAll = ({ client }: Worker): Promise<void> =>
    registers.read(NAMES, async () => {
      const values = await client.settings<Values>(PREFIX).all();
      return NAMES.map((name) => values[name]);
    });

  return {
    start: (worker) => {
      if (worker.prng.chance(WATCHER_SHARE)) runInBackground(context, worker, watch(worker));
    },
    work: (worker) => {
      const { client, prng } = worker;
      const settings = client.settings<Values>(PREFIX);
      const [name, value, choice] = [prng.pick(NAMES), ++written, prng.next()];
      if (choice < 0.45) return registers.write([name], value, () => settings.set(name, value));
      if (choice < 0.6) return registers.write([name], null, () => settings.delete(name));
      return choice < 0.8 ? registers.read([name], async () => [await settings.get(name)]) : readAll(worker);
    },
    findUnreleased: async ({ client }) => {
      const current = format(await client.settings<Values>(PREFIX).all());
      const late = [...watchers].find(([{ process }, values]) => process.isAlive && format(values) !== current);
      return late === undefined ? null : `${late[0].name} sees the settings ${format(late[1])} instead of ${current}`;
    },
    finish: readAll,
  };
};
