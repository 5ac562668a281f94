/**
 * Wraps the templates of lit-html, so that they accept values of any type. lit-html treats an object with certain
 * properties as a template or an element, and throws if it is neither. The wrappers therefore show every object that is
 * not a template of this page as JSON.
 */

import { html as litHtml, svg as litSvg, type TemplateResult } from "lit-html";
import { keyed as litKeyed } from "lit-html/directives/keyed.js";

export { nothing, render, type TemplateResult } from "lit-html";

const templates = new WeakSet<object>();

function toDrawable(value: unknown): unknown {
  if (typeof value !== "object" || value === null || templates.has(value)) return value;
  return Array.isArray(value) ? value.map(toDrawable) : JSON.stringify(value);
}

const createTag =
  (tag: typeof litHtml | typeof litSvg) =>
  (strings: TemplateStringsArray, ...values: readonly unknown[]): TemplateResult => {
    const template = tag(strings, ...values.map(toDrawable));
    templates.add(template);
    return template;
  };

export const html = createTag(litHtml);
export const svg = createTag(litSvg);

/**
 * Gives a template new elements whenever its key changes. Otherwise lit-html reuses the elements at the same position,
 * so the button that a user is about to press could turn into another button.
 */
export function keyed(key: string, template: TemplateResult): TemplateResult {
  const directive = litKeyed(key, template);
  templates.add(directive);
  return html`${directive}`;
}
