/**
 * Checks of arguments, for the machines of the features. Their rejections have codes of `ERROR_CODES`: clients throw a
 * `ConclaveError` with the same code and message. The messages are part of results, so they must be the same on all replicas.
 */

import { Rejection } from "../../machine/typed/definition.ts";
import { TTL_MS_MAX, TTL_MS_MIN } from "../../transport/protocol/leases.ts";

/** The longest name of a lock, a queue and the like, in UTF-16 units. */
export const NAME_LENGTH_MAX = 512;

export const invalid = (message: string): Rejection => new Rejection("INVALID_ARGUMENT", undefined, message);

/** The rejection when a limit is reached. */
export const full = (what: string, details: Readonly<Record<string, number>>): Rejection =>
  new Rejection("BUSY", details, `There is no room for more ${what}.`);

/** @throws Rejection `INVALID_ARGUMENT` */
export function checkNumber(name: string, value: unknown, min: number, max: number): asserts value is number {
  if (typeof value === "number" && value >= min && value <= max) return;
  throw invalid(
    `${name} must be a number from ${min} to ${max}, not ${typeof value === "number" ? value : typeof value}.`,
  );
}

/** @throws Rejection `INVALID_ARGUMENT` */
export function checkInteger(name: string, value: unknown, min: number, max: number): asserts value is number {
  if (Number.isInteger(value)) checkNumber(name, value, min, max);
  else throw invalid(`${name} must be an integer, not ${typeof value === "number" ? value : typeof value}.`);
}

/** @throws Rejection `INVALID_ARGUMENT` */
export function checkNames(...names: readonly unknown[]): void {
  const isName = (name: unknown): boolean => typeof name === "string" && name !== "" && name.length <= NAME_LENGTH_MAX;
  if (!names.every(isName)) throw invalid(`A name must be a string with 1 to ${NAME_LENGTH_MAX} characters.`);
}

/** @throws Rejection `INVALID_ARGUMENT` */
export const checkTtl = (ttlMs: unknown, name = "ttlMs"): void => checkNumber(name, ttlMs, TTL_MS_MIN, TTL_MS_MAX);

/** Ends the name at the start of a key or topic. No name contains it. */
export const SEPARATOR = "\0";

/** Returns a key or topic for something within a name. The rights to the name apply to it. */
export const joinNames = (outer: string, inner: string): string => outer + SEPARATOR + inner;

/** Returns the name at the start of a key or topic. */
export const nameOf = (key: string): string => key.split(SEPARATOR, 1)[0] ?? key;
