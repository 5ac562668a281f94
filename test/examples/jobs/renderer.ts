/** Stands for the service that the jobs of the example call for each page. It records their runs, and can hold them. */

import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";

const PAGE_MS = 50;

export interface PageRequest {
  readonly title: string;
  readonly page: number;
  readonly worker: string;
}

export interface HeldRequest extends PageRequest {
  release(): void;
}

/** The text of a page names its worker, so a result shows which run it is from. */
export const textOf = ({ title, page, worker }: PageRequest): string => `${title}, page ${page}, by ${worker}`;

export class Renderer {
  /** For each title, the workers that have started its job, in order. */
  readonly runs = new Map<string, string[]>();
  readonly #holds = new Map<(request: PageRequest) => boolean, (held: HeldRequest) => void>();
  /** For each title that is blocked, resolves when its requests may get a response. */
  readonly #blocks = new Map<string, Promise<void>>();
  readonly #server = createServer(async ({ url = "" }, response) => {
    const request: PageRequest = JSON.parse(decodeURIComponent(url.slice(1)));
    const { title, page, worker } = request;
    if (page === 1) this.runs.set(title, [...(this.runs.get(title) ?? []), worker]);
    await this.#blocks.get(title);
    const hold = [...this.#holds].find(([matches]) => matches(request));
    if (hold === undefined) await sleep(PAGE_MS);
    else {
      this.#holds.delete(hold[0]);
      await new Promise<void>((release) => hold[1]({ ...request, release }));
    }
    response.setHeader("connection", "close").end(textOf(request));
  });

  /** Returns the source of a function that replaces `renderPage` of the example. */
  async listen(): Promise<string> {
    await once(this.#server.listen(0, "127.0.0.1"), "listening");
    const url = `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}/`;
    return `async ({ title }, page, signal) => {
      const request = encodeURIComponent(JSON.stringify({ title, page, worker: process.env.NAME }));
      return (await fetch("${url}" + request, { signal })).text();
    }`;
  }

  /** Resolves with the next request that matches. The response is sent when the request is released. */
  hold(matches: (request: PageRequest) => boolean): Promise<HeldRequest> {
    return new Promise((resolve) => void this.#holds.set(matches, resolve));
  }

  /** Holds back all responses for a title until the returned function is called. */
  block(title: string): () => void {
    let unblock = (): void => {};
    this.#blocks.set(
      title,
      new Promise((resolve) => {
        unblock = resolve;
      }),
    );
    return unblock;
  }

  close(): void {
    this.#server.close().closeAllConnections();
  }
}
