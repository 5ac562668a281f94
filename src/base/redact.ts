/**
 * Keeps passwords and secrets out of error messages. A message shows either the whole text or none of it, because no
 * parser can reliably cut a password out. For example, in postgres://ann:12/x@db, the password "12/x" looks like a port
 * and a path.
 */

/** Patterns that suggest a secret. Each must take linear time, because some strings come from clients. */
const SIGNS_OF_CREDENTIALS = [
  /^(?![a-z]:\\)[^:]*:.*@/is, // user:password@host, but not a path of Windows
  /(pass|password|pwd|secret|token|key)\s*=/i,
];
const SIGNS_OF_SECRETS = [
  ...SIGNS_OF_CREDENTIALS,
  /^\w+:\/\/[^/[:]*:(?!\d*(\/|$))/, // A password in a URL that was cut off, as at a "#" in a .env file
  /conclave-(secret|access)-[\w-]{30}/,
  /\beyJ[\w-]{10}/, // A JSON Web Token
];

export const REDACTED = "(not shown: it may have a password or secret)";

/** Unlike `mayHaveSecret`, this is false for a list of ordinary URLs. */
export const hasCredentials = (text: string): boolean => SIGNS_OF_CREDENTIALS.some((sign) => sign.test(text));

export const mayHaveSecret = (text: string): boolean => SIGNS_OF_SECRETS.some((sign) => sign.test(text));

/** Returns the text for an error message, or a placeholder if the text might contain a secret. */
export const redact = (text: string): string => (mayHaveSecret(text) ? REDACTED : text);

/**
 * Whether a parser might take a part of the password in a URL for something else, such as the host, the path or a
 * parameter. The password could then leak, because errors of drivers, name servers and databases quote these parts.
 */
export function mayMisreadPassword(url: string): boolean {
  // The text after the scheme, the user and the password, as parsers see them. An unknown scheme might be a user, as in
  // ann://x@db with the password "//x".
  const [, rest = url] = /^(?:postgres|pg|socket)[\w+]*:\/\/(?:[^:=/?#]*(?::[^/?#]*)?@)?(.*)$/s.exec(url) ?? [];
  const [place = ""] = rest.split("?", 1);
  const parameters = rest.slice(place.length + 1).split("&");
  // A `password` parameter is safe only at the end, because any parameter after it might really be a part of the
  // password.
  if (parameters.at(-1)?.startsWith("password=")) parameters.pop();
  return rest.includes("@") || [place, ...parameters].some(mayHaveSecret);
}
