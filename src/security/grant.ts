/**
 * Parses and validates grants: the restrictions of a derived secret or token. They come from command lines, programs
 * and other processes.
 */

import * as v from "valibot";
import { invalidArgument } from "../base/errors.ts";
import { ownFields } from "../base/own-fields.ts";
import {
  type Identity,
  type Names,
  NOT_FOR_TOKENS,
  type Permission,
  RIGHTS,
  type SecretGrant,
  UNRESTRICTED,
} from "./rights.ts";

/** A `Grant` or `SecretGrant` with all its defaults. */
export interface CheckedGrant {
  readonly right: SecretGrant["right"];
  readonly id: string | null;
  readonly subject: string | null;
  readonly expiresAt: number;
  /** The names that a token allows. Null for a secret. */
  readonly names: Names | null;
}

const text = v.pipe(
  v.string(),
  v.minLength(1),
  v.maxLength(200),
  v.check((given) => given.isWellFormed(), "It must not contain lone surrogates"),
);
const names = v.array(v.string());
/** A schema for a record. It rejects arrays explicitly, because valibot accepts an array as a record. */
const recordOf = <Value extends v.GenericSchema>(value: Value) =>
  v.pipe(
    v.custom<object>((given) => !Array.isArray(given), "Expected an object, and not a list"),
    v.record(text, value),
  );
const allowed = v.lazy((given) => (Array.isArray(given) ? names : recordOf(names)));

const grantSchema = v.strictObject({
  right: v.optional(v.picklist(["read", "write", "admin"])),
  id: v.optional(text),
  subject: v.optional(text),
  allow: v.optional(v.lazy((given) => (typeof given === "string" ? v.literal("all") : recordOf(allowed)))),
  expiresAt: v.optional(v.number()),
});

/** The permission for each feature and verb of `Allow`. */
const PERMISSIONS = new Map<string, Permission>([
  ["keys.read", "readKey"],
  ["topics.read", "subscribeToTopic"],
  ["actors.read", "subscribeToActor"],
  ["actors.write", "callActor"],
]);

const NAME_REMEDY = 'List each name, or a prefix that ends with "/", such as "news/".';

/** @throws ConclaveError `INVALID_ARGUMENT` */
export function checkGrant(given: unknown): CheckedGrant {
  const isObject = typeof given === "object" && given !== null;
  const result = v.safeParse(grantSchema, isObject ? ownFields(given) : given);
  if (!result.success) {
    const [issue] = result.issues;
    throw invalidArgument(`${v.getDotPath(issue) ?? "The grant"}: ${issue.message}`);
  }
  const { right = "write", id = null, subject = null, allow = {}, expiresAt = Infinity } = ownFields(result.output);
  if (right === "admin" && allow !== "all") throw invalidArgument("right: a token can't administer the cluster.");
  return { right, id, subject, expiresAt, names: allow === "all" ? null : namesOf(allow) };
}

/** Returns the names for each permission. @throws ConclaveError `INVALID_ARGUMENT` */
function namesOf(allow: Record<string, v.InferOutput<typeof allowed>>): Names {
  const all: Record<Permission, string[]> = { readKey: [], subscribeToTopic: [], subscribeToActor: [], callActor: [] };
  for (const [feature, given] of Object.entries(allow)) {
    const byVerb = Array.isArray(given) ? { read: given, ...(feature === "actors" && { write: given }) } : given;
    for (const [verb, listed] of Object.entries(byVerb)) {
      const permission = PERMISSIONS.get(`${feature}.${verb}`);
      const path = Array.isArray(given) ? feature : `${feature}.${verb}`;
      if (permission === undefined) throw invalidArgument(`\`allow.${path}\` is not supported. ${NOT_FOR_TOKENS}`);
      if (listed.includes("")) throw invalidArgument(`\`allow.${path}\` has an empty name. ${NAME_REMEDY}`);
      all[permission] = listed;
    }
  }
  return all;
}

/** @throws ConclaveError `INVALID_ARGUMENT`, SyntaxError */
export const parseGrant = (json: string): CheckedGrant => checkGrant(JSON.parse(json));

/**
 * Parses the grants of a secret, in the order in which they were added. Every holder of a secret or token can append a
 * grant, so this also checks that no grant takes more than the earlier grants have left.
 *
 * @throws ConclaveError `INVALID_ARGUMENT`, SyntaxError
 */
export function parseGrants(strings: readonly string[]): CheckedGrant[] {
  const grants: CheckedGrant[] = [];
  for (const json of strings) {
    if (isToken(grants)) throw invalidArgument("Nothing can be derived from a token.");
    grants.push(parseGrant(json));
  }
  if (new Set(grants.flatMap(({ subject }) => subject ?? [])).size <= 1) return grants;
  throw invalidArgument("subject: a secret with a subject can't be used to derive one with another subject.");
}

/** Whether these are the grants of an access token, and not of a derived secret. */
export const isToken = (grants: readonly CheckedGrant[]): boolean => grants.some(({ names }) => names !== null);

/** Returns the identity of a secret or token with these grants. Its right is the lowest right of any grant. */
export function identityOf(grants: readonly CheckedGrant[]): Identity {
  if (grants.length === 0) return UNRESTRICTED;
  const caller = grants.find((grant) => grant.subject !== null)?.subject ?? null;
  return {
    right: RIGHTS.find((right) => grants.some((grant) => grant.right === right)) ?? "none",
    caller,
    secretIds: grants.flatMap(({ id }) => id ?? []),
    expiresAt: Math.min(...grants.map(({ expiresAt }) => expiresAt)),
  };
}
