/** A disk whose flushes a test can suspend. */

import type { Disk, DiskFile } from "../../src/base/environment.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";

export class HangingDisk {
  /** The number of bytes written since the last call of `hang`. */
  writtenBytes = 0;
  #suspension: PromiseWithResolvers<void> | null = null;

  /** Suspends all flushes until `resume`. */
  hang(): void {
    this.#suspension ??= Promise.withResolvers();
    this.writtenBytes = 0;
  }

  resume(): void {
    this.#suspension?.resolve();
    this.#suspension = null;
  }

  readonly disk: Disk = {
    ...realEnvironment.disk,
    open: async (path, mode) => this.#wrap(await realEnvironment.disk.open(path, mode)),
  };

  #wrap(file: DiskFile): DiskFile {
    return {
      ...file,
      write: (offset, chunks) => {
        this.writtenBytes += chunks.reduce((sum, chunk) => sum + chunk.byteLength, 0);
        return file.write(offset, chunks);
      },
      sync: async () => {
        await this.#suspension?.promise;
        await file.sync();
      },
    };
  }
}
