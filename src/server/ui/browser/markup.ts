/** HTML and SVG from templates, in which every inserted text is escaped. */

const ESCAPES: Readonly<Record<string, string>> = {
  "&": "&amp;",
  "<": "&lt;",
  ">": "&gt;",
  '"': "&quot;",
  "'": "&#39;",
};

/** Text that is safe to use as HTML. */
export class Markup {
  readonly text: string;

  constructor(text: string) {
    this.text = text;
  }
}

export type Insertable = Markup | string | number | null | false | readonly Markup[];

/** Returns the template with its values inserted. Strings are escaped; `null` and `false` insert nothing. */
export const html = (strings: TemplateStringsArray, ...values: readonly Insertable[]): Markup =>
  new Markup(strings.reduce((text, part, i) => text + textOf(values[i - 1] ?? null) + part));

function textOf(value: Insertable): string {
  if (value === null || value === false) return "";
  if (value instanceof Markup) return value.text;
  if (typeof value === "string") return value.replace(/[&<>"']/g, (char) => ESCAPES[char] ?? "");
  if (typeof value === "number") return String(Math.round(value * 100) / 100);
  return value.map(({ text }) => text).join("");
}
