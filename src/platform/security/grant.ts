/** Reads and checks grants, which come from command lines, programs and other processes. */

import * as v from "valibot";
import { invalidArgument } from "../errors.ts";
import { type Grant, type Identity, RIGHTS } from "./rights.ts";

const text = v.pipe(v.string(), v.minLength(1), v.maxLength(200));

const grantSchema = v.strictObject({
  right: v.picklist(["read", "write", "admin"]),
  id: v.optional(text),
  subject: v.optional(text),
  allow: v.optional(v.record(text, v.array(v.string()))),
  expiresMs: v.optional(v.number()),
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

/** Returns what the holder of a key with these grants may do: the least that any of them allows. */
export function identityOf(grants: readonly Grant[]): Identity {
  const right = RIGHTS.find((one) => grants.some((grant) => grant.right === one)) ?? "none";
  return { right, grants };
}
