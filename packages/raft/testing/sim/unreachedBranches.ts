/**
 * Lists the branches of the protocol core that the simulation is not expected to reach, why, and what tests them
 * instead.
 */
export interface Unreached {
  readonly file: string
  /** Part of the source line. */
  readonly text: string
  /** Only this side of the branch, as the coverage report names it. */
  readonly arm?: string
  readonly reason: string
}

const damagedBytes = "refuses bytes that no node sends; test/core/paper/core.test.ts cuts and flips them"
const brokenInvariant = "a broken promise of the core itself"
const notSimulated =
  "for callers of their own (logs, transports), not used by the simulation; test/core/paper/core.test.ts"

export const unreachedReasons: ReadonlyArray<Unreached> = [
  { file: "Bytes.ts", text: "", reason: damagedBytes },
  { file: "EntryCodec.ts", text: "MalformedBytes", reason: damagedBytes },
  { file: "EntryCodec.ts", text: "export const", arm: "function", reason: notSimulated },
  {
    file: "EntryCodec.ts",
    text: `kind === "part"`,
    reason: "these kinds carry no session fields; entries go by another path in messages"
  },
  { file: "Codec.ts", text: "MalformedBytes", reason: damagedBytes },
  { file: "invariant.ts", text: "", reason: brokenInvariant },
  {
    file: "Replica.ts",
    text: "cause instanceof",
    reason: "state machines that throw other errors; requests.test.ts"
  },
  {
    file: "Replica.ts",
    text: "result instanceof",
    reason: "a state machine that returns no bytes; requests.test.ts"
  },
  {
    file: "Replica.ts",
    text: "(index: Index, bytes: Uint8Array)",
    reason: "snapshots as one byte array, for scenarios and callers of their own"
  },
  { file: "Replica.ts", text: "snapshot(): {", reason: "a snapshot as one byte array, as above" },
  { file: "SnapshotFormat.ts", text: "FORMAT", reason: damagedBytes },
  { file: "SnapshotFormat.ts", text: "SESSION_PART_BYTES", reason: "the simulated sessions are small" },
  {
    file: "Requests.ts",
    text: "s.failed",
    reason: "the driver ends with its disk and proposes nothing after it; scenario disk_failed"
  },
  {
    file: "Compaction.ts",
    text: "s.snapshot?.index ?? 0",
    reason: "the driver reports one snapshot at a time, newer than the last"
  },
  {
    file: "Replication.ts",
    text: "appendNoop(s)",
    reason:
      "a tail lost with its terms twice, the second time in the leader's own term; scenario damage_past_leader_same_term"
  },
  {
    file: "Follower.ts",
    text: "s.snapshot?.index ?? 0",
    reason: "asked where a snapshot or its place in the log is known; the other side is the first life of a node"
  },
  {
    file: "Repair.ts",
    text: "hole.lastMissing === bottom - 1",
    reason:
      "an answer that would cross the end of an own hole whose entry is back in memory; test/core/paper/repair.test.ts"
  },
  {
    file: "Replication.ts",
    text: "message.index > s.log.lastIndex",
    reason: "an acknowledgement of this term for more than the leader has: only after its own disk went back"
  },
  { file: "Render.ts", text: "", reason: "text for people; scenarios print all of it" }
]
