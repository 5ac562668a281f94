/**
 * Decides when a client reaches a node through a relay: a process at one of the URLs that the client was given.
 * The client first tries the node's own URL.
 */

import type { Routes } from "../transport/link/index.ts";
import type { Search } from "./leader-search.ts";

/** A node that several processes share reports a URL with port 0, and is reachable only through these processes. */
export const isSharedNode = (url: string): boolean => url.endsWith(":0");

export class ClientRoutes implements Routes {
  readonly #search: Search;
  readonly #isHeld: (url: string) => boolean;
  /** Counts the choices, to rotate through the relays. */
  #turn = 0;

  /** @param isHeld returns whether a request waits for the node at a URL */
  constructor(search: Search, isHeld: (url: string) => boolean) {
    this.#search = search;
    this.#isHeld = isHeld;
  }

  /**
   * Whether the search should dial a node. A link through a relay costs two handshakes, so the search opens such
   * a link only to the leader.
   */
  isWorthDialing(url: string): boolean {
    return this.#isDirect(url) || this.#findReporters(url).length > 0;
  }

  getFirst(url: string): string {
    return this.#isDirect(url) ? url : (this.findFallback(url) ?? this.#choose(this.#listSeeds()) ?? url);
  }

  findFallback(url: string): string | null {
    if (url === this.#search.ownNode) return null;
    const reporter = this.#choose(this.#findReporters(url));
    if (reporter !== null || !this.#isHeld(url)) return reporter;
    const seeds = this.#listSeeds().filter((seed) => seed !== url);
    const sourceOf = (seed: string) => this.#search.sources.get(seed);
    const linked = seeds.filter((seed) => sourceOf(seed)?.linkedTo !== null);
    return this.#choose(linked.length > 0 ? linked : seeds.filter((seed) => sourceOf(seed)?.failure === null));
  }

  #isDirect(url: string): boolean {
    return this.#search.sources.get(url)?.isSeed === true || !isSharedNode(url);
  }

  /** Returns the given URLs at which a process currently says that the node at `url` leads. */
  #findReporters(url: string): string[] {
    return this.#listSeeds().filter(
      (seed) => seed !== url && this.#search.sources.get(seed)?.view?.leader?.url === url,
    );
  }

  #listSeeds(): string[] {
    return [...this.#search.sources].flatMap(([url, { isSeed }]) => (isSeed ? [url] : []));
  }

  #choose(urls: readonly string[]): string | null {
    return urls.length === 0 ? null : (urls.toSorted()[this.#turn++ % urls.length] ?? null);
  }
}
