/**
 * Checks of arguments for the built-in machines. Their rejections use codes of `ERROR_CODES`, and the client turns each
 * into a `ConclaveError`. The messages are part of a command's result, so they must be equal on all nodes.
 */

import { type ConclaveError, invalidArgument } from "../../base/errors.ts";
import { fitsWithSuffix } from "../../base/limits.ts";
import { Rejection } from "../../machine/typed/definition.ts";

/** The longest name of a lock, a queue and the like, in UTF-16 units. */
export const MAX_NAME_LENGTH = 512;

export const invalid = (message: string): Rejection => new Rejection("INVALID_ARGUMENT", undefined, message);

/** Returns the rejection `BUSY` for a limit that is reached. */
export const full = (what: string, details: Readonly<Record<string, number>>, remedy = "Try again later."): Rejection =>
  new Rejection("BUSY", details, `There is no capacity for more ${what}. ${remedy}`);

/** @throws Rejection `INVALID_ARGUMENT` */
export function checkInteger(name: string, value: number, min: number, max: number): void {
  if (Number.isInteger(value) && value >= min && value <= max) return;
  throw invalid(`${name} must be an integer from ${min} to ${max}.`);
}

/**
 * Returns true for a string without lone surrogates. Only plain values may have such surrogates. Other strings can pass
 * through UTF-8, for example in a snapshot, where different names would become equal.
 */
export const isText = (text: unknown, maxLength = Number.POSITIVE_INFINITY): text is string =>
  typeof text === "string" && text.length <= maxLength && text.isWellFormed();

export const NAME_RULE = `a string with 1 to ${MAX_NAME_LENGTH} characters, without a NUL character or a lone surrogate`;

export const isName = (name: unknown, maxLength = MAX_NAME_LENGTH): name is string =>
  isText(name, maxLength) && name !== "" && !name.includes("\0");

/**
 * Checks a name that a user has chosen. It may exceed `MAX_NAME_LENGTH` a little if a feature has added a suffix.
 *
 * @throws ConclaveError `INVALID_ARGUMENT`
 */
export function checkName(name: unknown): void {
  if (isName(name, Number.POSITIVE_INFINITY) && fitsWithSuffix(name, MAX_NAME_LENGTH)) return;
  throw invalidArgument(`A name must be ${NAME_RULE}.`);
}

/** Separates the name at the start of a key or topic from the rest. `isName` rejects names with this character. */
export const SEPARATOR = "\0";

/** Returns the key or topic of something that belongs to a name, such as a job of a queue. */
export const joinNames = (outer: string, inner: string): string => outer + SEPARATOR + inner;

/** Returns the name at the start of a key or topic. */
export const firstNameOf = (key: string): string => key.split(SEPARATOR, 1)[0] ?? key;

/** Returns the error for NaN or Infinity as an id. All failed conversions would otherwise share that one id. */
export const notFinite = (subject: string, id: number): ConclaveError =>
  invalidArgument(`${subject} can't be ${id}. Check the value from which this number was computed.`);
