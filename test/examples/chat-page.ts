/** Uses the page of the chat example as a person does. */

import type { Page } from "playwright-core";

/** Code for a page, which returns the lines that it shows, such as "ann: hello". The unsent lines come last. */
export const READ_LINES = `Array.from(document.querySelectorAll("#log li"), (line) =>
  line.querySelector("b").textContent + ": " + line.querySelector("p").textContent)`;

/** Code for a page, which returns the users that it lists, such as "ann bob". */
export const READ_USERS = `Array.from(document.querySelectorAll("#users b"), (name) => name.textContent).join(" ")`;

export async function logIn(page: Page, button: "Log in" | "Sign up", name: string, password: string): Promise<void> {
  await page.getByLabel("Name").fill(name);
  await page.getByLabel("Password").fill(password);
  await page.getByRole("button", { name: button }).click();
}

/** Resolves when the new user is in the lobby. */
export async function signUp(page: Page, origin: string, name: string): Promise<Page> {
  await page.goto(origin);
  await logIn(page, "Sign up", name, `password of ${name}`);
  await page.locator("#users").getByText(name, { exact: true }).waitFor();
  return page;
}

export async function submit(page: Page, form: "say" | "create" | "invite", text: string): Promise<void> {
  await page.fill(`#${form} input`, text);
  await page.press(`#${form} input`, "Enter");
}

/** Waits until this number of lines has come from the room, and returns all lines. */
export async function readLines(page: Page, count: number): Promise<string[]> {
  await page.locator(`#lines li:nth-child(${count})`).waitFor();
  return page.evaluate(READ_LINES);
}

/** Waits until the page lists exactly these users. */
export async function seeUsers(page: Page, names: string, timeout?: number): Promise<void> {
  const hasText = new RegExp(`^${names.replaceAll(/\S+ ?/g, (name) => `\\w{1,2}${name.trim()}`)}$`); // With initials.
  await page.locator("#users", { hasText }).waitFor(timeout === undefined ? {} : { timeout });
}
