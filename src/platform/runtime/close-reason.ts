/** The longest reason of a closing frame (RFC 6455, section 5.5). */
const MAX_REASON_BYTES = 123;

/** Shortens a reason to the longest possible one. A character that is cut in two is replaced by one of up to three bytes. */
export function shortened(reason: string): string {
  const bytes = new TextEncoder().encode(reason);
  return bytes.length <= MAX_REASON_BYTES ? reason : new TextDecoder().decode(bytes.subarray(0, MAX_REASON_BYTES - 3));
}
