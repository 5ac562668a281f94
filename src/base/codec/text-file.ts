/**
 * Decodes a file that a user has written. Editors on Windows might start it with a byte order mark, and the `>` of
 * Windows PowerShell writes UTF-16.
 */
export const decodeTextFile = (bytes: Uint8Array): string =>
  new TextDecoder(bytes[0] === 0xff && bytes[1] === 0xfe ? "utf-16le" : "utf-8").decode(bytes);
