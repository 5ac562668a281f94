/** The iterators of a browser's streams and watches. */

const DONE: IteratorResult<never> = { done: true, value: undefined };

export interface ItemsOptions<T> {
  /** Called when the program gets an item. */
  onConsumed(item: T): void;
  /** Called when the program starts or stops waiting for an item. */
  onWaiting(isWaiting: boolean): void;
  /** Called when the program leaves its loop. */
  onReturn(): void;
}

/** A queue that the program reads with `for await`. */
export class Items<T> implements AsyncIterableIterator<T> {
  /** The items that the program has not read. */
  unread: T[] = [];
  readonly #options: ItemsOptions<T>;
  readonly #readers: { resolve(result: IteratorResult<T>): void; reject(error: unknown): void }[] = [];
  /** Null while more items can come. The error is thrown once, after the final item. */
  #end: { error: unknown } | null = null;

  constructor(options: ItemsOptions<T>) {
    this.#options = options;
  }

  /** See the tag of `BrowserClient`. */
  get [Symbol.toStringTag](): string {
    return "Items";
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  next(): Promise<IteratorResult<T>> {
    return new Promise((resolve, reject) => {
      this.#readers.push({ resolve, reject });
      this.deliver();
    });
  }

  async return(): Promise<IteratorResult<T>> {
    this.unread = [];
    this.#end = { error: null };
    this.#options.onReturn();
    this.deliver();
    return DONE;
  }

  end(error: unknown): void {
    this.#end ??= { error };
    this.deliver();
  }

  /** Call this after adding to `unread`. */
  deliver(): void {
    while (this.#readers.length > 0 && (this.unread.length > 0 || this.#end !== null)) {
      const reader = this.#readers.shift();
      if (this.unread.length > 0) {
        const value = this.unread.shift() as T;
        this.#options.onConsumed(value);
        reader?.resolve({ done: false, value });
      } else if (this.#end?.error == null) reader?.resolve(DONE);
      else {
        reader?.reject(this.#end.error);
        this.#end = { error: null };
      }
    }
    if (this.#end === null) this.#options.onWaiting(this.#readers.length > 0);
  }
}
