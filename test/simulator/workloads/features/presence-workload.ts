/** Clients that are present in a topic, or only see its members, for a while or for as long as they run. */

import type { Presence, PresenceChange } from "../../../../src/client.ts";
import type { Worker } from "../../workload.ts";
import type { CreateFeatureWorkload } from "./feature.ts";

const TOPIC = "room";
const MAX_STAY_MS = 800;
const MEMBER_SHARE = 0.7;

const format = (ids: Iterable<string>): string => [...ids].sort().join(", ") || "none";
const getIds = ({ members }: Presence): string[] => members.map(({ id }) => id);

export const createPresenceWorkload: CreateFeatureWorkload = ({ report }) => {
  const lasting = new Map<Presence, Worker>();
  /** The id of the member with each value. */
  const ids = new Map<unknown, string | null>();

  const enter = async ({ client, name, prng }: Worker): Promise<Presence> => {
    const value = prng.chance(MEMBER_SHARE) ? ids.size : undefined;
    if (value !== undefined) ids.set(value, null);
    /** The members according to the reported changes. Null until `presence` has returned. */
    let known: Set<string> | null = null;
    const onChange = (change: PresenceChange): void => {
      const { type, id } = change;
      const idOfValue = ids.get(change.value);
      const isValid = known?.has(id) !== (type === "joined") && (idOfValue === null || idOfValue === id);
      if (!isValid) report("presence-exact", `${name} sees ${JSON.stringify(change)} after ${format(known ?? [])}`);
      ids.set(change.value, id);
      if (type === "joined") known?.add(id);
      else known?.delete(id);
    };
    const presence = await client.presence(TOPIC, { value, onChange });
    known = new Set(getIds(presence));
    if (presence.id !== null && !known.has(presence.id)) {
      report("presence-exact", `${name} has joined as ${presence.id}, and sees only ${format(known)}`);
    }
    return presence;
  };

  return {
    start: async (worker) => void lasting.set(await enter(worker), worker),
    work: async (worker) => {
      const presence = await enter(worker);
      await worker.sleep(worker.prng.between(0, MAX_STAY_MS));
      await presence.close();
    },
    findUnreleased: async () => {
      const running = [...lasting].filter(([, { process }]) => process.isAlive);
      const expected = format(running.flatMap(([{ id }]) => id ?? []));
      const late = running.find(([presence]) => format(getIds(presence)) !== expected);
      return late === undefined ? null : `${late[1].name} sees the members ${format(getIds(late[0]))}, not ${expected}`;
    },
  };
};
