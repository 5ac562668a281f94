/** The kinds of jobs, by name. A job runs again if its worker is killed, so each has to be idempotent. */

import { setTimeout as sleep } from "node:timers/promises";

/** Stands for slow work, such as a call of another service. */
const renderPage = ({ title }, page, signal) => sleep(200, `${title}, page ${page}`, { signal });

export const tasks = {
  async report(job) {
    const pages = [];
    for (let page = 1; page <= job.data.pages; page++) {
      pages.push(await renderPage(job.data, page, job.signal)); // Aborted before another worker gets the job.
      await job.progress(Math.round((100 * page) / job.data.pages));
    }
    return pages;
  },

  /** Runs when its child jobs have completed. web.mjs adds a `report` for each chapter as the children. */
  async book(job) {
    const chapters = await job.getChildrenValues();
    await job.progress(100);
    return chapters.flat();
  },
};
