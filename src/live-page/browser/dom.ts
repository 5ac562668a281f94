/**
 * Access to the elements of the page. Their contents are plain text, or templates of lit-html, which never parses an
 * inserted value as HTML. The page's Content Security Policy forbids every other way from a string to HTML. It also
 * forbids the attribute `style`, so templates set the property: `.style="…"`.
 */

export function element<T extends Element = HTMLElement>(id: string): T {
  const found = document.getElementById(id);
  if (found === null) throw new Error(`The page has no element "${id}".`);
  return found as unknown as T;
}

/**
 * Sets the text of an element. An equal text is not set again, so that a selection stays, and screen readers do not
 * repeat it.
 */
export function setText(id: string, text: string): void {
  const target = element(id);
  if (target.textContent !== text) target.textContent = text;
}

/** Returns the colour of a term. Consecutive terms have different colours. */
export const colourOfTerm = (term: number): string => `var(--term${((term + 2) % 3) + 1})`;
