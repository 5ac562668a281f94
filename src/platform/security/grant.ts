/**
 * Parses and validates grants: the restrictions of a derived secret. They come from command lines, programs and other
 * processes.
 */

import * as v from "valibot";
import { invalidArgument } from "../errors.ts";
import { findMissingScope, type Grant, type Identity, RIGHTS, SUBJECTS, scopeOf, UNRESTRICTED } from "./rights.ts";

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
  right: v.picklist(["read", "write", "admin"]),
  id: v.optional(text),
  subject: v.optional(text),
  allow: v.optional(v.lazy((given) => (typeof given === "string" ? v.literal("all") : recordOf(allowed)))),
  expiresAt: v.optional(v.number()),
});

/** @throws ConclaveError `INVALID_ARGUMENT` */
export function checkGrant(grant: unknown): Grant {
  const result = v.safeParse(grantSchema, grant);
  if (result.success) return result.output as Grant;
  const [issue] = result.issues;
  throw invalidArgument(`${v.getDotPath(issue) ?? "The grant"}: ${issue.message}`);
}

/** @throws ConclaveError `INVALID_ARGUMENT`, SyntaxError */
export const parseGrant = (json: string): Grant => checkGrant(JSON.parse(json));

/**
 * Returns the identity of a secret with these grants. Its right is the lowest right of any grant. The holder of a
 * secret can append grants, so the subject and the account come from the earliest grants, which the holder can't
 * change.
 */
export function identityOf(grants: readonly Grant[]): Identity {
  if (grants.length === 0) return UNRESTRICTED;
  const limited = grants.filter(({ allow }) => allow !== "all");
  const rights = grants.map(({ right, allow = {} }) => {
    if (allow === "all") return right;
    return Object.keys(allow).length === 0 ? "none" : right === "admin" ? "write" : right;
  });
  const right = RIGHTS.find((one) => rights.some((other) => other === one)) ?? "none";
  const subject = grants.find((grant) => grant.subject !== undefined)?.subject ?? null;
  const account = limited[0] === undefined ? null : (subject ?? limited[0].id ?? "anonymous");
  return { right, grants, caller: account ?? subject, account, secretIds: grants.flatMap(({ id }) => id ?? []) };
}

/** Returns why one of the grants is not allowed to name its subject, or null if all subjects are allowed. */
export function findForgedSubject(grants: readonly Grant[]): string | null {
  const first = grants.findIndex(({ subject }) => subject !== undefined);
  const subject = grants[first]?.subject;
  if (subject === undefined) return null;
  if (grants.some((grant) => (grant.subject ?? subject) !== subject)) {
    return "a secret with a subject can't be used to derive one with another subject";
  }
  const mayName = findMissingScope({ grants: grants.slice(0, first) }, [scopeOf(SUBJECTS, "write", subject)]) === null;
  return mayName ? null : `a limited secret can only name the subjects that it allows in "${SUBJECTS}"`;
}
