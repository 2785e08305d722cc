/**
 * Counts what happens in a simulated run: faults by kind, messages by type, and changes of role.
 *
 * A fault that is configured but never happens proves nothing. So faults are counted where they *take effect* (a
 * message is really dropped, a write really incomplete), not where they are drawn.
 */

/** All kinds of faults in the simulation. Reports list those that did not occur. */
export const faultKinds = [
  "messageLost",
  "messageDoubled",
  "messageReordered",
  "messageStraggled",
  "messageBlocked",
  "messageSpoilt",
  "transportFull",
  "linkSlow",
  "linkClogged",
  "partitionSplit",
  "partitionOneWay",
  "partitionRing",
  "partitionBridge",
  "partitionIsolate",
  "partitionFlapping",
  "partitionAlongChange",
  "crash",
  "crashInWrite",
  "restart",
  "crashLoop",
  "partitionedLeaderFlooded",
  "pause",
  "clockSkew",
  "clockDrift",
  "diskSlow",
  "diskHung",
  "diskFull",
  "diskSyncFailed",
  "writeTorn",
  "writesLost",
  "entryFlipped",
  "snapshotFlipped",
  "snapshotChunksLost",
  "diskLost",
  "diskRolledBack",
  "memberAdded",
  "memberRemoved",
  "memberReplaced",
  "memberDemoted",
  "leaderTransferred",
  "versionSwitched",
  "programTakenBack",
  "compactionForced",
  "connectionReset",
  "clientRetried",
  "replyLost",
  "aimedAtFreshLeader",
  "aimedAtMembershipChange",
  "aimedAtCompaction"
] as const

/** One kind of fault. */
export type FaultKind = (typeof faultKinds)[number]

/** Named counters, fast enough for every message of a run. */
export class Tally {
  readonly counts = new Map<string, number>()

  add(name: string, amount = 1): void {
    this.counts.set(name, (this.counts.get(name) ?? 0) + amount)
  }

  get(name: string): number {
    return this.counts.get(name) ?? 0
  }

  merge(other: ReadonlyMap<string, number> | Readonly<Record<string, number>>): void {
    const entries = other instanceof Map ? other.entries() : Object.entries(other as Readonly<Record<string, number>>)
    for (const [name, amount] of entries) this.add(name, amount)
  }

  total(): number {
    let sum = 0
    for (const amount of this.counts.values()) sum += amount
    return sum
  }

  toRecord(): Record<string, number> {
    return Object.fromEntries([...this.counts].sort(([a], [b]) => (a < b ? -1 : 1)))
  }
}
