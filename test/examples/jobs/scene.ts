/** The example under load, and what can happen to it. Each step waits until jobs are completed again. */

import * as assert from "uvu/assert";
import type { Client } from "../../../src/client.ts";
import { Cluster, leaderOf, untilAdmitted } from "../../end-to-end/cluster.ts";
import { Application, type Instance, NEW_KIND, type Version } from "./application.ts";
import { Load, PAGES } from "./load.ts";
import { type HeldRequest, Renderer } from "./renderer.ts";

export interface SceneOptions {
  /** With 0, the processes of the application share a node, as on a laptop. */
  readonly nodes: number;
  readonly workers: number;
  /** Settings of the cluster. */
  readonly settings?: object;
}

export class Scene {
  readonly cluster: Cluster;
  readonly renderer: Renderer;
  readonly application: Application;
  readonly load: Load;
  /** The version of new processes. */
  version: Version = 1;
  #client: Promise<Client> | null = null;

  private constructor(cluster: Cluster, renderer: Renderer, application: Application) {
    this.cluster = cluster;
    this.renderer = renderer;
    this.application = application;
    this.load = new Load(application);
  }

  /** Runs a test under load, and checks all jobs afterwards. Returns a summary. */
  static async run({ nodes, workers, settings }: SceneOptions, body: (scene: Scene) => Promise<void>): Promise<string> {
    const cluster = await Cluster.prepare(nodes, settings);
    const renderer = new Renderer();
    const env = nodes === 0 ? {} : { NODES: [...cluster.urls.values()].join(",") };
    const application = new Application(cluster.folder, env, await renderer.listen());
    const scene = new Scene(cluster, renderer, application);
    const { load } = scene;
    const run = async (): Promise<string> => {
      await body(scene);
      const again = await load.finish(renderer);
      await application.stopAll();
      for (const [id, node] of cluster.nodes) assert.not(node.isOver, `${id} has ended: ${node.errors}`);
      return `${load.jobs.length} jobs, of which ${again} ran again; ${load.repeated} requests were repeated`;
    };
    try {
      const roles = ["web", "web", ...Array<"worker">(workers).fill("worker")] as const;
      await Promise.all([
        ...cluster.ids.map((id) => cluster.startNode(id)),
        ...roles.map((role) => application.start(role, 1)),
      ]);
      if (nodes > 0) await untilAdmitted(cluster);
      return await Promise.race([load.run(), application.crashed, run()]);
    } catch (error) {
      console.error(application.errors);
      throw error;
    } finally {
      load.close();
      renderer.close();
      await application.close();
      await cluster.stop();
    }
  }

  /** Kills a worker in a job, and starts another one. Its jobs run again after `visibilityTimeoutMs`. */
  async killWorker(worker: Instance): Promise<HeldRequest> {
    const held = await this.#holdJob(worker);
    await this.application.kill(worker);
    this.load.excuse(worker);
    await this.application.start("worker", this.version);
    return held;
  }

  /** Pauses a worker just before the end of a job. `resume` lets it try to complete that. */
  async pauseWorker(worker: Instance): Promise<{ readonly title: string; resume(): Promise<void> }> {
    const { title, release } = await this.#holdJob(worker);
    worker.running.pause();
    this.load.paused.add(worker.name);
    this.load.excuse(worker);
    release();
    const resume = async (): Promise<void> => {
      worker.running.resume();
      this.load.paused.delete(worker.name);
      (await this.#holdJob(worker)).release(); // It takes jobs again.
    };
    return { title, resume };
  }

  async killWeb(web: Instance): Promise<void> {
    await this.application.kill(web);
    await this.application.start("web", this.version, web.port);
    await this.load.untilNewJobCompleted();
  }

  /** Ends the leader while a job ends, and starts it again. */
  async endLeader(signal: "SIGKILL" | "SIGTERM"): Promise<void> {
    const id = await this.#interruptLeader((id) => this.cluster.node(id).kill(signal));
    await this.cluster.startNode(id);
  }

  /** Pauses the leader while a job ends, until the others have completed jobs without it. */
  async pauseLeader(): Promise<void> {
    const id = await this.#interruptLeader((id) => this.cluster.node(id).pause());
    this.cluster.node(id).resume();
  }

  /** Replaces the web processes, one after the other. Only version 2 accepts the new kind of job. */
  async deployWeb(version: Version): Promise<void> {
    this.version = version;
    this.load.hasNewKind = false;
    await this.load.untilCompleted(({ name }) => name === NEW_KIND);
    for (const web of this.application.all("web")) await this.application.replaceWeb(web, version);
    this.load.hasNewKind = version === 2;
    await this.load.untilNewJobCompleted();
  }

  /** Replaces the workers that are not paused, one after the other. Each gets SIGTERM in a job. */
  async deployWorkers(): Promise<void> {
    for (const worker of this.application.all("worker").filter(({ name }) => !this.load.paused.has(name))) {
      const { release } = await this.#holdJob(worker);
      await Promise.all([
        this.application.stop(worker),
        worker.running.text(/stopping/).then(release),
        this.application.start("worker", this.version),
      ]);
    }
  }

  #holdJob({ name }: Instance): Promise<HeldRequest> {
    return this.renderer.hold(
      ({ worker, title, page }) => worker === name && title.startsWith("job") && page === PAGES,
    );
  }

  /** Returns the id of the leader that was interrupted. `watchJob` follows the job through the change. */
  async #interruptLeader(interrupt: (id: string) => unknown): Promise<string> {
    this.#client ??= this.cluster.client();
    const client = await this.#client;
    const isAccepted = (title: string): boolean => this.#idOf(title) !== "";
    const { title, release } = await this.renderer.hold(({ title, page }) => page === PAGES && isAccepted(title));
    const changes = client.queue("documents").watchJob(this.#idOf(title));
    let { state } = (await changes.next()).value;
    const id = await leaderOf(client);
    await interrupt(id);
    release();
    for await (const job of changes) state = job.state;
    assert.is(state, "completed");
    await this.load.untilNewJobCompleted();
    return id;
  }

  #idOf(title: string): string {
    return this.load.jobs.find((job) => job.title === title)?.id ?? "";
  }
}
