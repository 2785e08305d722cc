/**
 * Tells a cluster which objects this process has (its *declaration*), and asks the cluster to adopt a wider declaration
 * when a command needs one. Both go into the log as *notices*, which are entries that Weft itself writes.
 * `Agreement.ts` has the rules.
 */
import * as Effect from "effect/Effect"
import * as Schedule from "effect/Schedule"
import { membersOf } from "../core/membership/Configurations.ts"
import { inRealTime } from "../node/NodeRequests.ts"
import { RaftError, Refused } from "../RaftError.ts"
import type { RaftNode } from "../RaftNode.ts"
import type { Agreement } from "./Agreement.ts"
import { encodeNotice, type Notice, noticeIn } from "./Notice.ts"

/** The longest wait for an announcement. */
const MAX_WAIT_MILLIS = 2000

/** How often such a wait polls the state. */
const POLL_MILLIS = 5

/** Backoff before a notice is sent again. */
const RETRY_MILLIS = 100

/** How often a node checks that the latest announcement under its name is still its own, in milliseconds. */
const RECHECK_MILLIS = 5000

const announcementOf = ({ id }: RaftNode, { own, run }: Agreement): Notice => ({
  _tag: "Announce",
  node: id,
  run,
  declaration: own
})

/** Proposes a notice until it is applied. */
export const publish = (node: RaftNode, notice: Notice): Effect.Effect<void> =>
  Effect.ignore(Effect.retry(node.propose(encodeNotice(notice)), Schedule.spaced(RETRY_MILLIS)))

/** Runs background work in real time, until the node stops. */
export const whileRunning = (node: RaftNode, work: Effect.Effect<unknown>) =>
  Effect.forkScoped(inRealTime(Effect.raceFirst(Effect.ignore(node.stopped), work)))

const pollUntil = (isDone: Effect.Effect<boolean>, maxMillis = MAX_WAIT_MILLIS) =>
  isDone.pipe(
    Effect.repeat({
      until: (is) => is,
      schedule: Schedule.upTo(Schedule.spaced(POLL_MILLIS), { duration: maxMillis })
    }),
    inRealTime
  )

/** Applies the committed entries of the node's own log. Returns the notices among the entries after them. */
export const replay = Effect.fnUntraced(function* ({ driver, step }: RaftNode) {
  const { commit } = driver.raft
  // Also stop if the core has no work. That happens at a corrupted entry, which can't be applied until a leader has
  // sent it.
  while (!driver.ended && driver.replica.applied < commit && driver.raft.hasWork())
    yield* Effect.andThen(step, Effect.yieldNow)
  return unappliedNotices(driver)
})

const unappliedNotices = ({ raft, replica }: RaftNode["driver"]): ReadonlyArray<Notice> =>
  raft
    .entries(Math.max(replica.applied + 1, raft.firstIndex), raft.durableIndex)
    .flatMap(({ data }) => noticeIn(data) ?? [])

/**
 * Announces the declaration of a node. Call it after `replay`. Fails if the node has stopped.
 *
 * If the node's release differs from that of its last start, this waits briefly until the announcement is in the log.
 * Until then, the cluster relies on the node's previous announcement. After a rollback, the cluster could then adopt a
 * newer declaration that this node can no longer apply.
 */
export const declare = Effect.fnUntraced(function* (node: RaftNode, agreement: Agreement, leaderWaitMillis: number) {
  const { driver, id } = node
  const isOwn = (notice: Notice) => notice._tag === "Announce" && notice.node === id
  const isUnchanged = agreement.isAnnounced(id) && !unappliedNotices(driver).some(isOwn)
  // No wait is needed if the release is unchanged. Nor does a new cluster wait, whose log has only the first
  // configuration, because its other members may not have started yet.
  let needsNoWait = isUnchanged || driver.raft.lastIndex <= 1
  const announce = Effect.map(publish(node, announcementOf(node, agreement)), () => (needsNoWait = true))
  // The announcement of an earlier process of this node may be committed late, and replace that of this process. So
  // this process keeps checking, and announces itself again if needed.
  const reannounce = Effect.suspend(() => (agreement.isAnnounced(id) ? Effect.sleep(RECHECK_MILLIS) : announce))
  yield* whileRunning(node, Effect.andThen(announce, Effect.forever(reannounce)))
  const isDone = Effect.map(node.step, () => needsNoWait || driver.ended)
  if (!needsNoWait) yield* pollUntil(isDone, Math.min(leaderWaitMillis, MAX_WAIT_MILLIS))
  if (driver.ended) yield* Effect.ensuring(node.stopped, node.stop)
})

/**
 * Asks the cluster to adopt a wider declaration, unless `isEnough`. The caller checks afterwards whether it was
 * adopted.
 */
export const widen = Effect.fnUntraced(function* (node: RaftNode, agreement: Agreement, isEnough: () => boolean) {
  yield* node.read()
  if (!agreement.isAnnounced(node.id)) yield* node.propose(encodeNotice(announcementOf(node, agreement)))
  // Before the cluster adopts its first declaration, wait until all connected members have announced theirs. Otherwise
  // it might choose one that a member with an older release can't apply, and that member would have to stop.
  const haveAllAnnounced = Effect.map(
    node.status,
    ({ connected }) => agreement.agreed !== undefined || connected.every((member) => agreement.announced.has(member))
  )
  yield* pollUntil(haveAllAnnounced)
  if (isEnough()) return
  const notice = agreement.proposal([...new Set([node.id, ...membersOf(node.driver.raft.configuration.configuration)])])
  if (notice !== undefined) return yield* Effect.asVoid(node.propose(encodeNotice(notice)))
  const reason = new Refused({ because: "VersionUnsupported" })
  return yield* new RaftError({ node: node.id, operation: "propose", reason })
})
