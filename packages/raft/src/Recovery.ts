/**
 * Creates a new cluster from the log of one Raft node, after a majority of the logs is lost. Commands that only the
 * lost nodes had are lost, even though they may have been acknowledged.
 *
 * The node becomes the only member, and the cluster gets a new identity. So a node with a log from before the recovery
 * stops when it meets the new cluster, and changes nothing. The former members join again if they start with empty logs.
 */
import { randomInt } from "node:crypto"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Replica } from "./core/clients/Replica.ts"
import { majority } from "./core/election/Quorum.ts"
import { checkOptionNames } from "./core/knownOptions.ts"
import { membersOf, normalConfiguration } from "./core/membership/Configurations.ts"
import { formatIdentity, maxIdentity } from "./core/membership/Identity.ts"
import { Raft } from "./core/Raft.ts"
import { nodeOptionNames, recoveryOptionNames } from "./core/optionNames.ts"
import { makeEntry, noData } from "./core/replication/Log.ts"
import { defaultLimits, type Lineage, type NodeId, type SnapshotMeta } from "./core/Types.ts"
import { restoreSnapshot } from "./driver/Disk.ts"
import { type Done, type LogStorage, LogStorageFactory } from "./LogStorage.ts"
import type { LogStorageError } from "./LogStorageError.ts"
import type { Profile } from "./node/AdminRequest.ts"
import { isSameCluster, superseded } from "./node/conflicts.ts"
import { inRealTime } from "./node/NodeRequests.ts"
import { RaftError, Stopped } from "./RaftError.ts"
import type * as RaftNode from "./RaftNode.ts"

/**
 * The options with which the node is started. `machine` must be a fresh state machine. The recovery applies the log to
 * it, so don't use it for a node afterwards.
 */
export interface Options extends RaftNode.Options {
  /**
   * Returns one more command, which is applied after the whole log, and so becomes part of the recovered state. It is
   * called when `machine` has applied the log.
   */
  readonly lastCommand?: (() => Uint8Array) | undefined
  /** Runs all checks and returns the report, but changes nothing. Default false. */
  readonly dryRun?: boolean | undefined
  /** Accepts a log that is corrupted or was still being copied, and keeps it up to the first gap. Default false. */
  readonly allowIncomplete?: boolean | undefined
}

/** What a recovery kept and lost. With `dryRun`, what it would keep and lose. */
export interface Report {
  /** The recovered node, which becomes the only member. */
  readonly id: NodeId
  /**
   * The last entry that was kept. If several nodes have survived, recover from the one with the highest `lastTerm`, and
   * among these from the one with the highest `lastIndex`.
   */
  readonly lastTerm: number
  /** Index of the last entry that was kept. See `lastTerm`. */
  readonly lastIndex: number
  /** The other members before the recovery. */
  readonly lost: ReadonlyArray<NodeId>
  /** Identity of the cluster afterwards. */
  readonly identity: string
}

const refuse = (node: NodeId, why: string): Effect.Effect<never, RaftError> =>
  Effect.fail(
    new RaftError({ node, operation: "recover", reason: new Stopped({ detail: `nothing was changed: ${why}` }) })
  )

const call = <A>(start: (done: Done<A>) => void): Effect.Effect<A, LogStorageError> =>
  Effect.callback((resume) => start((result) => resume(Effect.fromResult(result))))

/** Asks the nodes that still run. Fails if the cluster needs no recovery, or has had one. */
const checkOthers = Effect.fnUntraced(function* (options: Options, raft: Raft, lineage: Lineage) {
  const { id, join = [], members = {} } = options
  const { addresses, cluster = "weft", voters } = raft.configuration.configuration
  const connections = yield* options.transport.open({
    id,
    cluster,
    identity: () => lineage.identity,
    maxMessageBytes: 0,
    receive: () => {},
    unreachable: () => {},
    answer: () => Effect.succeed({ _tag: "Denied", because: "NotReady" })
  })
  const address = members[id] ?? connections.address
  const profile: Profile = { id, address, lineage, voters, addresses, hasLeader: false, abstains: false, joins: false }
  const found = yield* connections.discover?.(join) ?? Effect.succeed(join)
  const replies = yield* Effect.forEach(
    new Set([...Object.values(addresses), ...Object.values(members), ...found]),
    (other) => Effect.orElseSucceed(connections.ask(other, { _tag: "Identify", profile }), () => undefined),
    { concurrency: "unbounded" }
  )
  const others = replies.flatMap((reply) => (reply?._tag === "Done" ? (reply.profile ?? []) : []))
  const earlier = others.map((other) => superseded(profile, other)).find((why) => why !== undefined)
  if (earlier !== undefined) return yield* refuse(id, earlier)
  const own = others.filter((other) => isSameCluster(profile, other) && !other.abstains)
  const running = voters.filter((voter) => voter === id || own.some((other) => other.id === voter))
  if (own.some(({ hasLeader }) => hasLeader) || (own.length > 0 && running.length >= majority(voters.length)))
    return yield* refuse(id, `the cluster has not lost its majority (${running.join(", ")}). Start this node as usual`)
  return address
}, inRealTime)

/**
 * Applies the snapshot, and the log up to its first gap. That includes the entries beyond the node's commit index,
 * because they may have been committed without this node knowing.
 */
const applyLog = Effect.fnUntraced(function* (options: Options, raft: Raft, storage: LogStorage) {
  const { id, limits = {}, machine, supports = 0 } = options
  const replica = new Replica(machine, { supports, limits })
  const { snapshot } = storage.restored
  const restored =
    snapshot === undefined ||
    (yield* Effect.callback<boolean | Error>((resume) =>
      restoreSnapshot({ defer: setImmediate, storage }, snapshot, replica, (result) => resume(Effect.succeed(result)))
    ))
  if (restored !== true)
    return yield* refuse(id, restored ? restored.message : "its snapshot is corrupted. Use another node, or a backup")
  yield* Effect.try(() => {
    for (const entry of raft.entries(replica.applied + 1, raft.durableIndex)) replica.apply(entry)
  }).pipe(Effect.catch(({ cause }) => refuse(id, String(cause))))
  return replica
})

/** Replaces the log by a snapshot in one atomic step. So no node that joins later sees the old identity. */
const replaceLog = Effect.fnUntraced(function* (
  storage: LogStorage,
  replica: Replica,
  head: Omit<SnapshotMeta, "bytes">
) {
  const { bytes } = replica.snapshot()
  const meta = { ...head, bytes: bytes.length }
  const size = Math.min(defaultLimits.snapshotChunkBytes, storage.limits.maxChunkBytes)
  for (let offset = 0; offset < bytes.length; offset += size) {
    const data = bytes.slice(offset, offset + size)
    yield* call<void>((done) => storage.storeChunk("arrived", { meta, offset, data }, done))
  }
  yield* call<void>((done) => storage.install({ meta, keepLog: false }, done))
  const hardState = { ...storage.restored.hardState, commit: meta.index, recoverTo: 0 }
  yield* call<void>((done) =>
    storage.persist([{ write: 1, hardState, truncateFrom: 0, entries: [], compactTo: 0 }], done)
  )
})

/**
 * Recovers the cluster from the log of this node, which must not be running. Start it as before afterwards. Fails with
 * `RaftError`, and changes nothing, if the log is empty or incomplete, or if the nodes that respond are a majority or
 * have already been recovered. After a crash or an interruption, run it again. Needs memory for the state and its
 * snapshot.
 */
export const recover: (options: Options) => Effect.Effect<Report, RaftError | LogStorageError> = Effect.fnUntraced(
  function* (options: Options) {
    checkOptionNames("Recovery.recover", options, {
      ...nodeOptionNames,
      ...recoveryOptionNames,
      machine: true,
      lastCommand: true
    })
    const { allowIncomplete = false, dryRun = false, id, lastCommand } = options
    const storage = yield* Context.get(yield* Layer.build(options.storage), LogStorageFactory).open
    const raft = new Raft({ id, seed: 0 }, storage.restored)
    const { durableIndex: lastIndex, lineage, term } = raft
    const { configuration } = raft.configuration
    const members = membersOf(configuration)
    if (lineage === undefined) return yield* refuse(id, `its log ${storage.name} has no data. Use a node that has data`)
    if (!members.includes(id)) return yield* refuse(id, `it is not a member. The log has ${members.join(", ")}`)
    if (!allowIncomplete && (raft.recoverTo > 0 || lastIndex < raft.lastIndex)) {
      const advice = "Use another node. If there is none, allow an incomplete log"
      return yield* refuse(id, `its log is corrupted or incomplete after entry ${lastIndex}. ${advice}`)
    }
    const address = yield* checkOthers(options, raft, lineage)
    const replica = yield* applyLog(options, raft, storage)
    // The log may end amid a long command that was split into fragments. A no-op makes the replica drop those
    // fragments.
    replica.apply(makeEntry(lastIndex + 1, term, "noop", noData))
    const applied = lastCommand && replica.apply(makeEntry(lastIndex + 2, term, "command", lastCommand()))
    if (applied?._tag === "Failed") return yield* refuse(id, applied.message)
    const lost = members.filter((member) => member !== id)
    const report = { id, lastTerm: raft.termOf(lastIndex) ?? 0, lastIndex, lost }
    if (dryRun) return { ...report, identity: formatIdentity(lineage.identity) }
    const next = {
      identity: randomInt(1, maxIdentity),
      founders: [...new Set([...lineage.founders, ...members])],
      absent: [...new Set([...(lineage.absent ?? []), ...lost])].filter((member) => member !== id),
      predecessors: [...(lineage.predecessors ?? []), lineage.identity]
    }
    const { cluster } = configuration
    const alone = normalConfiguration({ voters: [id], addresses: { [id]: address }, cluster, lineage: next })
    const index = replica.applied
    yield* replaceLog(storage, replica, { index, term, configuration: alone, configurationIndex: index })
    return { ...report, identity: formatIdentity(next.identity) }
  },
  Effect.scoped
)
