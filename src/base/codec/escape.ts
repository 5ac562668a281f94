/** Makes text from clients safe for terminals and logs. */

/** Shows control characters other than line breaks and tabs as text, so that no input can control the terminal. */
export const escapeControls = (text: string): string =>
  text.replace(/\p{Cc}/gu, (char) =>
    char === "\n" || char === "\t" ? char : `\\x${char.charCodeAt(0).toString(16).padStart(2, "0")}`,
  );

/**
 * Like `escapeControls`, but also escapes line breaks, and the Unicode characters that reverse the direction of text.
 */
export const onOneLine = (text: string): string =>
  escapeControls(text)
    .replaceAll("\n", "\\n")
    .replaceAll("\t", " ")
    .replace(/[\u2028-\u202e\u2066-\u2069]/g, (char) => `\\u${char.charCodeAt(0).toString(16)}`);
