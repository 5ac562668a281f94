/** Passwords and logins, in the key-value store. Browsers can't read them, because no token allows these keys. */

import { createHash, randomBytes, scrypt, timingSafeEqual } from "node:crypto";
import { promisify } from "node:util";
import * as v from "valibot";
import { nameSchema } from "./user.mjs";

const DAY_MS = 86_400_000;

export const credentialsSchema = v.object({
  name: nameSchema,
  password: v.pipe(v.string(), v.minLength(8, "A password has at least 8 characters.")),
});

const hashOf = (password, salt) => promisify(scrypt)(password, salt, 32, { N: 2 ** 14, r: 8, p: 5 });
/** The store has only a hash of each cookie, so that a person who reads a backup can't log in with it. */
const keyOf = (cookie) => `logins/${createHash("sha256").update(cookie).digest("hex")}`;

/** Returns false if the name is taken. */
export async function signUp(client, { name, password }) {
  const salt = randomBytes(16);
  const value = Buffer.concat([salt, await hashOf(password, salt)]);
  return (await client.cas(`passwords/${name}`, { revision: 0 }, value)).swapped;
}

export async function isPasswordRight(client, { name, password }) {
  const saved = (await client.get(`passwords/${name}`))?.value;
  return saved !== undefined && timingSafeEqual(await hashOf(password, saved.subarray(0, 16)), saved.subarray(16));
}

/** Returns the value for a cookie, or null if the user logs in too often, because each login is stored for a day. */
export async function logIn(client, name) {
  if (!(await client.rateLimiter("cookies", { limit: 100, windowMs: DAY_MS }).take(name)).allowed) return null;
  const cookie = randomBytes(32).toString("hex");
  await client.put(keyOf(cookie), name, { ttlMs: DAY_MS });
  return cookie;
}

export const logOut = (client, cookie) => client.delete(keyOf(cookie));

/** Returns the name of the user with this cookie, or null. */
export const findUser = async (client, cookie) => (await client.get(keyOf(cookie)))?.value ?? null;
