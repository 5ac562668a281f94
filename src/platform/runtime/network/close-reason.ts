/** The longest reason of a closing frame (RFC 6455, section 5.5). */
const MAX_REASON_BYTES = 123;

/**
 * Truncates a close reason to its limit. It leaves three bytes free, because a character that is cut in two becomes
 * a replacement character of that size.
 */
export function shortened(reason: string): string {
  const bytes = new TextEncoder().encode(reason);
  return bytes.length <= MAX_REASON_BYTES ? reason : new TextDecoder().decode(bytes.subarray(0, MAX_REASON_BYTES - 3));
}
