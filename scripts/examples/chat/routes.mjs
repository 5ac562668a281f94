/** The HTTP requests of the chat: the files of the page, logins, and tokens. */

import { readdirSync, readFileSync } from "node:fs";
import { json } from "node:stream/consumers";
import * as v from "valibot";
import { credentialsSchema, findUser, isPasswordRight, logIn, logOut, signUp } from "./logins.mjs";
import { user } from "./user.mjs";

const TYPES = { html: "text/html", css: "text/css", mjs: "text/javascript", js: "text/javascript" };
const POLICY = "default-src 'self'; img-src data:; base-uri 'none'; frame-ancestors 'none'";

function serve(file) {
  const headers = { "content-type": TYPES[file.split(".").at(-1)], "content-security-policy": POLICY };
  return [200, readFileSync(new URL(file, import.meta.url)), headers];
}

const FILES = new Map([
  ["/", serve("page/index.html")],
  ["/conclave.js", serve("../../../dist/browser.js")], // In your program: import.meta.resolve("conclave/browser").
  ...readdirSync(new URL("page", import.meta.url)).map((name) => [`/${name}`, serve(`page/${name}`)]),
]);

/** Creates a token for the user's own actor and rooms only. The token works until it expires, even after a logout. */
async function createToken(client, name) {
  const { rooms } = await client.actor(user, name).read();
  const actors = [`user/${name}`, ...rooms.map((id) => `room/${id}`)];
  return client.accessToken({ subject: name, allow: { actors }, expiresInMs: 300_000 });
}

/** Returns the address of the browser, and the origin at which the browser reaches the chat. */
function findVisitor({ headers, socket }, proxies) {
  const peer = socket.remoteAddress?.replace("::ffff:", "");
  if (!proxies.includes(peer)) return { address: peer, origin: `http://${headers.host}` };
  // The proxy adds the last address. A browser can forge the earlier addresses.
  return { address: headers["x-forwarded-for"]?.split(",").at(-1).trim() ?? peer, origin: `https://${headers.host}` };
}

/** Returns the status, the body and the headers of the response. `proxies` has the addresses that decrypt TLS. */
export async function respond(request, client, proxies) {
  const { method, url, headers } = request;
  if (method !== "POST") return FILES.get(url.split("?")[0]) ?? [404, "Not found."];
  const { address, origin } = findVisitor(request, proxies);
  if (headers.origin !== origin) return [403, "The request is from another site."];
  const cookie = /(?:^|; )login=(\w+)/.exec(headers.cookie ?? "")?.[1] ?? "";
  if (url === "/token") {
    const name = await findUser(client, cookie);
    if (name === null) return [401, "Log in first."];
    return [200, JSON.stringify({ name, token: await createToken(client, name) })];
  }
  if (url === "/log-out") return logOut(client, cookie).then(() => [200, ""]);
  if (url !== "/log-in" && url !== "/sign-up") return [404, "Not found."];
  if (!(Number(headers["content-length"]) <= 1_000)) return [413, "The request is too long."];
  const attempts = client.rateLimiter("logins", { limit: 10, windowMs: 60_000 });
  if (!(await attempts.take(address)).allowed) return [429, "Too many attempts. Wait a minute."];
  const { issues, output: credentials } = v.safeParse(credentialsSchema, await json(request).catch(() => null));
  if (issues !== undefined) return [400, issues[0].message];
  if (url === "/sign-up" && !(await signUp(client, credentials))) return [409, "The name is taken."];
  if (!(await isPasswordRight(client, credentials))) return [401, "The name or the password is wrong."];
  const login = await logIn(client, credentials.name);
  if (login === null) return [429, "You have logged in too often. Wait 15 minutes."];
  await client.actor(user, credentials.name).activate();
  const secure = origin.startsWith("https:") ? "; Secure" : "";
  return [200, "", { "set-cookie": `login=${login}; HttpOnly; SameSite=Strict${secure}` }];
}
