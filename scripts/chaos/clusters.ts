/** The runs of `npm run chaos` that start a Raft cluster, and what they tell people. */
import { chaos } from "../../packages/backends/test/raft/chaos/chaos.ts"
import { nodeFaults } from "../../packages/backends/test/raft/chaos/faults.ts"
import { type Options, stackChaos, type Stalls } from "../../test/serverChaos/stackChaos.ts"
import type { Findings } from "./reportPage.ts"

export type Run = Pick<Options, "directory" | "faultsPerKind" | "millis" | "nodes" | "seed" | "signal">

const widthOfBar = 30

const withBars = (stalls: ReadonlyArray<Stalls>) => {
  const most = Math.max(1, ...stalls.map(({ longestMillis }) => longestMillis))
  return stalls.map((each) => ({
    fault: each.fault,
    client: each.client,
    times: each.times,
    "at the leader": each.ofLeader,
    "median stall": `${each.medianMillis} ms`,
    "longest of a new client": `${each.longestNewMillis} ms`,
    "longest stall": `${"█".repeat(Math.ceil((each.longestMillis / most) * widthOfBar))} ${each.longestMillis} ms`
  }))
}

/** Servers and their clients. A stall is the longest time that an order of a client took during one fault. */
export const servers = async (options: Options, maxStallMillis: number): Promise<Findings> => {
  if (options.nodes < 3) throw new RangeError("Fewer than 3 nodes can't go on after one has failed. Raise --nodes.")
  const found = await stackChaos(options)
  const slow = found.stalls
    .filter(({ longestMillis }) => longestMillis > maxStallMillis)
    .map(
      ({ client, fault, longestMillis }) => `a ${fault} stalled ${client} clients for ${longestMillis} ms (--max-stall)`
    )
  const report = { ...found, wrong: [...found.wrong, ...slow] }
  return {
    report,
    rows: withBars(found.stalls),
    totals: `Orders: ${found.operations}, each with a transfer, a job, a message, a tuple and a lock.`,
    verdict: "Nothing is lost, doubled or out of order, no call has failed, and all clients have kept their locks."
  }
}

/** Raft nodes alone, with several faults at once and failing disks. */
export const raft = async ({ faultsPerKind, ...run }: Run): Promise<Findings> => {
  const rounds = faultsPerKind * Object.keys(nodeFaults).length
  const report = await chaos({ ...run, rounds, consistency: "linearizable" })
  const { counts, newLeaderMillis, operations } = report
  const newLeader = ` New leader after a kill: median ${newLeaderMillis.median} ms, at most ${newLeaderMillis.longest} ms.`
  return {
    report,
    rows: Object.entries(report.faults).map(([fault, times]) => ({ fault, times })),
    totals: `Operations: ${operations} acknowledged, ${counts.refused} refused, ${counts.unknown} without a response.${newLeaderMillis.kills === 0 ? "" : newLeader}`,
    verdict: "Nothing that was acknowledged is lost, nothing counts twice, and no read was stale."
  }
}
