/**
 * Keeps passwords and secrets out of errors. No parser can tell where a password ends if it is not encoded: in
 * postgres://ann:12/x@db, the password "12/x" looks like a port and a path. So a message never has a text with the password cut
 * out. It has the whole text, or nothing of it.
 */

/** Each takes linear time, because some texts come from clients. */
const SIGNS_OF_SECRETS = [
  /^(?![a-z]:\\)[^:]*:.*@/is, // user:password@host, but not a path of Windows
  /^\w+:\/\/[^/[:]*:(?!\d*(\/|$))/, // The same in a URL that was cut off, as at a "#" in a .env file
  /(pass|password|pwd|secret|token|key)\s*=/i,
  /conclave-(secret|access|invitation)-[\w-]{30}/,
  /\beyJ[\w-]{10}/, // A JSON Web Token
];

export const REDACTED = "(not shown: it may have a password or secret)";

export const mayHaveSecret = (text: string): boolean => SIGNS_OF_SECRETS.some((sign) => sign.test(text));

/** Returns a rejected address or setting as an error may show it. */
export const redact = (text: string): string => (mayHaveSecret(text) ? REDACTED : text);

/**
 * Whether a parser may take a part of the password in a URL for something else, such as the host, the path or a parameter. Errors
 * of drivers, name servers and databases quote those.
 */
export function mayMisreadPassword(url: string): boolean {
  // The text after the scheme, the user and the password, as parsers see them.
  const [, rest = url] = /^[\w+]+:\/\/(?:[^:=/?#]*(?::[^/?#]*)?@)?(.*)$/s.exec(url) ?? [];
  const [place = ""] = rest.split("?", 1);
  const parameters = rest.slice(place.length + 1).split("&");
  if (parameters.at(-1)?.startsWith("password=")) parameters.pop(); // Any later parameter may be a part of it.
  return rest.includes("@") || [place, ...parameters].some(mayHaveSecret);
}
