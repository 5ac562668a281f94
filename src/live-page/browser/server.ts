/** Requests to the server of the page. The replay of a simulation has no data and no actions. */

import type { AccessResponse, CommandWords, Listing, LiveData, Overview, PageAction } from "../protocol.ts";

const POLL_MS = 1_000;

export class Server {
  readonly #pageUrl: string;
  /** Null in a replay, and until the first response. */
  access: AccessResponse | null = null;
  /** True once the first request for `access` has ended. */
  isKnown = false;

  constructor(pageUrl: string) {
    this.#pageUrl = pageUrl;
  }

  /** Requests the rights of the page, and again every second while `isActive` returns true. */
  async start(isActive: () => boolean): Promise<void> {
    await this.#loadAccess();
    this.isKnown = true;
    if (this.access !== null) setInterval(() => void (isActive() && this.#loadAccess()), POLL_MS);
  }

  /** @throws Error with the reason */
  async readData(prefix: string, after: string): Promise<LiveData> {
    return (await this.#request("data", { prefix, after })).json();
  }

  /** @throws Error with the reason */
  async readListing(command: CommandWords): Promise<Listing> {
    return (await this.#request("listing", { command: JSON.stringify(command) })).json();
  }

  /** @throws Error with the reason */
  async readOverview(): Promise<Overview> {
    return (await this.#request("overview")).json();
  }

  /** Resolves when the action has taken effect, with the text of its command. @throws Error with the reason */
  async act(action: PageAction): Promise<string> {
    const response = await this.#request("actions", {}, { method: "POST", body: JSON.stringify(action) });
    await this.#loadAccess();
    return response.text();
  }

  async #loadAccess(): Promise<void> {
    const response = await this.#request("access").catch(() => null);
    if (response !== null) this.access = await response.json();
  }

  async #request(
    path: string,
    query: Readonly<Record<string, string>> = {},
    init: RequestInit = {},
  ): Promise<Response> {
    const response = await fetch(new URL(`${path}?${new URLSearchParams(query)}`, this.#pageUrl), init);
    if (!response.ok) throw new Error(await response.text());
    return response;
  }
}
