/** Checks that the backend can serve the program's version of BullMQ. */

import type { BackendFactory } from "bullmq";
import { ConclaveError } from "../../base/errors.ts";
import { warn } from "../../base/warning.ts";
import { checkPackageVersion, isAtLeast, unsupportedVersion } from "../../os/process/package-versions.ts";

/** Earlier versions have no backends. */
const MAJOR = 6;
/** The newest minor version that was tested. BullMQ extends the interface of backends in minor versions, too. */
const MINOR = 9;
const REMEDY = `Upgrade Conclave, or install bullmq@${MAJOR}.${MINOR}.`;

let hasWarned = false;

/**
 * Checks the installed BullMQ. Returns a factory that also rejects a BullMQ 5 in a bundle.
 *
 * @throws ConclaveError `NOT_SUPPORTED` for another major version
 */
export function withVersionCheck(factory: BackendFactory): BackendFactory {
  const versions = checkPackageVersion("bullmq", `${MAJOR}`);
  const version = versions.find((one) => !isAtLeast(one, `${MAJOR + 1}`));
  if (version !== undefined) warnIfUntested(version);
  else if (versions.length > 0) {
    const problem = `This backend is for BullMQ ${MAJOR}, and the program's version is ${versions[0]}.`;
    throw new ConclaveError("NOT_SUPPORTED", `${problem} ${REMEDY}`);
  }
  return function create(...args) {
    // BullMQ 5 takes the last argument of its constructors for the class of a connection.
    if (new.target !== undefined) throw unsupportedVersion("bullmq", `${MAJOR}`, "is older");
    return factory(...args);
  };
}

/** Checks the version that each `Queue` reports, such as "bullmq:6.9.0". A bundle has no other sign of the version. */
export function checkReportedVersion(reported: unknown): void {
  const [library, version = ""] = String(reported).split(":");
  if (library === "bullmq") warnIfUntested(version);
}

function warnIfUntested(version: string): void {
  if (hasWarned || !isAtLeast(version, `${MAJOR}.${MINOR + 1}`)) return;
  hasWarned = true;
  const problem = `BullMQ ${version} is newer than this backend, so features that came after ${MAJOR}.${MINOR} can fail.`;
  warn("bullmq-version", `${problem} ${REMEDY}`);
}
