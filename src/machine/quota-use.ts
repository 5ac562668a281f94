/** Describes the use of both quotas, so that `status` and the live page show the same. */

import { byteSize } from "../base/units.ts";
import type { NodeStatus } from "../transport/protocol/node.ts";
import type { Quotas, QuotaUse } from "../transport/protocol/recording.ts";
import { WARNING_SHARE } from "./quota.ts";

export type QuotaSizes = Pick<NodeStatus, "stateBytes" | "quotaBytes" | "diskBytes" | "diskQuotaBytes">;

export const describeQuotas = ({ stateBytes, quotaBytes, diskBytes, diskQuotaBytes }: QuotaSizes): Quotas => ({
  memory: describeUse(stateBytes, quotaBytes ?? Number.POSITIVE_INFINITY),
  disk: describeUse(diskBytes, diskQuotaBytes),
});

function describeUse(bytes: number, quotaBytes: number): QuotaUse {
  if (quotaBytes === 0) return { text: "0, as snapshots fail", state: "withdrawn" };
  if (!Number.isFinite(quotaBytes)) return { text: "not set", state: "has-capacity" };
  const text = `${Math.floor((100 * bytes) / quotaBytes)} % of ${byteSize(quotaBytes)}`;
  return { text, state: bytes >= WARNING_SHARE * quotaBytes ? "nearly-used" : "has-capacity" };
}
