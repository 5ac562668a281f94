/** The parts of a run that faults act on. */

import type { SimulatedCluster } from "../cluster/cluster.ts";
import type { ClusterSettings } from "../cluster/settings.ts";
import type { SimulatedNetwork } from "../engine/network.ts";
import type { Scheduler } from "../engine/scheduler.ts";
import type { Workers } from "../workloads/workers.ts";
import type { IdlePeriods } from "./idle-periods.ts";
import type { FixedProfile } from "./profiles.ts";

export interface FaultInjectorOptions extends Pick<ClusterSettings, "timing" | "timeScale"> {
  readonly scheduler: Scheduler;
  readonly network: SimulatedNetwork;
  readonly cluster: SimulatedCluster;
  readonly workers: Workers;
  readonly profile: FixedProfile;
  readonly idle: IdlePeriods;
  /** Called when a fault has taken a later step, or has ended. */
  onStep(): void;
}
