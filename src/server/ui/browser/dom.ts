/** Access to the elements of the page. */

import type { Markup } from "./markup.ts";

export function element<T extends Element = HTMLElement>(id: string): T {
  const found = document.getElementById(id);
  if (found === null) throw new Error(`The page has no element "${id}".`);
  return found as unknown as T;
}

const rendered = new WeakMap<Element, string>();

/** Changes the contents of an element to the markup. Elements stay the same, so that they keep the focus and receive clicks. */
export function render(parent: Element, { text }: Markup): void {
  if (rendered.get(parent) === text) return;
  rendered.set(parent, text);
  const next = parent.cloneNode(false) as Element;
  next.innerHTML = text;
  patchChildren(parent, next);
}

function patchChildren(current: Element, next: Element): void {
  const children = [...next.childNodes];
  while (current.childNodes.length > children.length) current.lastChild?.remove();
  children.forEach((child, i) => {
    const old = current.childNodes[i];
    if (old === undefined) current.append(child);
    else if (old instanceof Element && child instanceof Element && old.tagName === child.tagName) patch(old, child);
    else if (old.nodeType === Node.TEXT_NODE && child.nodeType === Node.TEXT_NODE) {
      if (old.nodeValue !== child.nodeValue) old.nodeValue = child.nodeValue;
    } else old.replaceWith(child);
  });
}

function patch(current: Element, next: Element): void {
  if (current.isEqualNode(next)) return;
  for (const { name } of [...current.attributes]) if (!next.hasAttribute(name)) current.removeAttribute(name);
  for (const { name, value } of next.attributes) {
    if (current.getAttribute(name) !== value) current.setAttribute(name, value);
  }
  patchChildren(current, next);
}

/** The colour of a term. Neighbouring terms have different ones. */
export const colourOfTerm = (term: number): string => `var(--term${((term + 2) % 3) + 1})`;
