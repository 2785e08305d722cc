/** Tells a cluster the declaration of this process, and widens that of the cluster. See `Agreement.ts`. */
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

/** How often such a wait looks at the state. */
const POLL_MILLIS = 5

/** Backoff before a notice is sent again. */
const RETRY_MILLIS = 100

/** How often a node checks that its announcement is the last one in its name. */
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
  // A corrupted entry can't be applied until a leader has sent it. Then the core has no work.
  while (!driver.ended && driver.replica.applied < commit && driver.raft.hasWork())
    yield* Effect.andThen(step, Effect.yieldNow)
  return unappliedNotices(driver)
})

const unappliedNotices = ({ raft, replica }: RaftNode["driver"]): ReadonlyArray<Notice> =>
  raft
    .entries(Math.max(replica.applied + 1, raft.firstIndex), raft.durableIndex)
    .flatMap(({ data }) => noticeIn(data) ?? [])

/**
 * Announces the declaration of a node after `replay`. Fails if the node has stopped. After a change of the release, it
 * waits briefly for the announcement. Otherwise the cluster could adopt a declaration that this node had before a rollback.
 */
export const declare = Effect.fnUntraced(function* (node: RaftNode, agreement: Agreement, leaderWaitMillis: number) {
  const { driver, id } = node
  const isOwn = (notice: Notice) => notice._tag === "Announce" && notice.node === id
  const isUnchanged = agreement.isAnnounced(id) && !unappliedNotices(driver).some(isOwn)
  // A log with only the first configuration is that of a new cluster, which may have to wait for its other members.
  let isKnown = isUnchanged || driver.raft.lastIndex <= 1
  const announce = Effect.map(publish(node, announcementOf(node, agreement)), () => (isKnown = true))
  // The announcement of an earlier process of this node may be committed late, and replace that of this process. So
  // this process keeps checking, and announces itself again if needed.
  const again = Effect.suspend(() => (agreement.isAnnounced(id) ? Effect.sleep(RECHECK_MILLIS) : announce))
  yield* whileRunning(node, Effect.andThen(announce, Effect.forever(again)))
  const isDone = Effect.map(node.step, () => isKnown || driver.ended)
  if (!isKnown) yield* pollUntil(isDone, Math.min(leaderWaitMillis, MAX_WAIT_MILLIS))
  if (driver.ended) yield* Effect.ensuring(node.stopped, node.stop)
})

/** Asks the cluster to adopt a wider declaration, unless `isEnough`. The caller checks afterwards whether it has. */
export const widen = Effect.fnUntraced(function* (node: RaftNode, agreement: Agreement, isEnough: () => boolean) {
  yield* node.read()
  if (!agreement.isAnnounced(node.id)) yield* node.propose(encodeNotice(announcementOf(node, agreement)))
  // A member with an older release would have to stop if the first declaration ignored it.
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
