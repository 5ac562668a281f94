/**
 * Checks of arguments, for the machines of the features. Their rejections have codes of `ERROR_CODES`: clients throw a
 * `ConclaveError` with the same code and message. The messages are part of results, so they must be the same on all replicas.
 */

import { Rejection } from "../../machine/typed/definition.ts";
import { fitsWithSuffix } from "../../platform/limits.ts";

/** The longest name of a lock, a queue and the like, in UTF-16 units. */
export const MAX_NAME_LENGTH = 512;

export const invalid = (message: string): Rejection => new Rejection("INVALID_ARGUMENT", undefined, message);

/** The rejection when a limit is reached. */
export const full = (what: string, details: Readonly<Record<string, number>>): Rejection =>
  new Rejection("BUSY", details, `There is no room for more ${what}.`);

/** @throws Rejection `INVALID_ARGUMENT` */
export function checkInteger(name: string, value: number, min: number, max: number): void {
  if (Number.isInteger(value) && value >= min && value <= max) return;
  throw invalid(`${name} must be an integer from ${min} to ${max}.`);
}

export const NAME_RULE = `a string with 1 to ${MAX_NAME_LENGTH} characters, without the character 0`;

export const isName = (name: unknown, maxLength = MAX_NAME_LENGTH): name is string =>
  typeof name === "string" && name !== "" && name.length <= maxLength && !name.includes("\0");

/** Checks a name that a user has chosen, or a feature has derived from one. @throws Rejection `INVALID_ARGUMENT` */
export function checkName(name: unknown): void {
  if (isName(name, Number.POSITIVE_INFINITY) && fitsWithSuffix(name, MAX_NAME_LENGTH)) return;
  throw invalid(`A name must be ${NAME_RULE}.`);
}

/** Ends the name at the start of a key or topic. No name contains it. */
export const SEPARATOR = "\0";

/** Returns a key or topic for something within a name. The rights to the name apply to it. */
export const joinNames = (outer: string, inner: string): string => outer + SEPARATOR + inner;

/** Returns the name at the start of a key or topic. */
export const nameOf = (key: string): string => key.split(SEPARATOR, 1)[0] ?? key;
