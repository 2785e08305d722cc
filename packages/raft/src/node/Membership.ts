/**
 * Changes the members of a running Raft cluster, and transfers leadership. Every node accepts these requests from its
 * process and passes them to the leader.
 */
import * as Effect from "effect/Effect"
import * as Schedule from "effect/Schedule"
import { isJoint } from "../core/membership/Configurations.ts"
import { areDifferent } from "../core/membership/Identity.ts"
import type { Configuration } from "../core/Types.ts"
import type { AdminOutcome, Driver } from "../driver/Driver.ts"
import { Refused, type Unreachable } from "../RaftError.ts"
import type { Connections } from "../Transport.ts"
import { type AdminReply, type AdminRequest, requestedChange } from "./AdminRequest.ts"
import { replyWhenCaughtUp } from "./awaitOthers.ts"
import type { LimitWatch } from "./nearLimits.ts"
import type { PeerFinder } from "./PeerFinder.ts"

type Denied = Extract<AdminReply, { readonly _tag: "Denied" }>

const addressesOf = (driver: Driver) => driver.raft.configuration.configuration.addresses

const leaderAddress = (driver: Driver): string | undefined => {
  const { leader } = driver.raft
  return leader === undefined ? undefined : addressesOf(driver)[leader]
}

const denialOf = (driver: Driver | undefined, because: Refused["because"]): Denied => {
  const leader = because === "NotLeader" && driver !== undefined ? leaderAddress(driver) : undefined
  return { _tag: "Denied", because, ...(leader !== undefined && { leader }) }
}

const replyTo = (driver: Driver, request: LeaderRequest, outcome: AdminOutcome): AdminReply => {
  if (outcome._tag === "Refused") return denialOf(driver, outcome.reason)
  // The outcome is unknown, or a transfer has timed out. Reply with a temporary refusal, so that the caller retries.
  // That is safe, because the retry changes only what is not as requested yet.
  if (outcome._tag !== "Done")
    return denialOf(driver, request._tag === "Transfer" ? "Transferring" : "ChangeInProgress")
  const { leader } = outcome
  return { _tag: "Done", changed: true, addresses: addressesOf(driver), ...(leader !== undefined && { leader }) }
}

/** The parts of a node that handle requests. Each is missing until it has started. */
export interface Responder {
  readonly driver?: Driver
  readonly finder?: PeerFinder
  readonly limitWatch?: LimitWatch
}

/**
 * Handles a request of another node. Any node handles `Identify`, `CatchUp` and `NearLimits`. The other requests are
 * refused unless this node leads. `identity` is that of the caller's cluster.
 */
export const handleRequest = (
  { driver, finder, limitWatch }: Responder,
  request: AdminRequest,
  identity: number | undefined
): Effect.Effect<AdminReply> =>
  Effect.suspend((): Effect.Effect<AdminReply> => {
    if (request._tag === "Identify") {
      if (finder === undefined) return Effect.succeed(denialOf(undefined, "NotReady"))
      finder.note(request.profile)
      return Effect.succeed({ _tag: "Done", changed: false, addresses: {}, profile: finder.profile })
    }
    if (areDifferent(identity, driver?.raft.lineage?.identity)) return Effect.succeed(denialOf(driver, "OtherCluster"))
    if (request._tag === "NearLimits")
      return Effect.succeed({ _tag: "Done", changed: false, addresses: {}, nearLimits: limitWatch?.near() ?? [] })
    return request._tag === "CatchUp" ? replyWhenCaughtUp(driver) : handleAsLeader(driver, request)
  })

type LeaderRequest = Exclude<AdminRequest, { readonly _tag: "CatchUp" | "Identify" | "NearLimits" }>

const handleAsLeader = (driver: Driver | undefined, request: LeaderRequest): Effect.Effect<AdminReply> =>
  Effect.callback((resume) => {
    if (driver === undefined || driver.ended || driver.raft.role !== "leader") {
      return resume(Effect.succeed(denialOf(driver, "NotLeader")))
    }
    const done = (outcome: AdminOutcome) => resume(Effect.succeed(replyTo(driver, request, outcome)))
    const { commit, configuration: current, id } = driver.raft
    const unchanged = { _tag: "Done", changed: false, leader: id, addresses: addressesOf(driver) } as const
    if (request._tag === "Transfer") {
      if (request.to === id) return resume(Effect.succeed(unchanged))
      return Effect.sync(driver.transfer(request.to, done))
    }
    if (isJoint(current.configuration) || current.index > commit) {
      return resume(Effect.succeed(denialOf(driver, "ChangeInProgress")))
    }
    const change = requestedChange(current.configuration, request)
    if (change !== undefined) return Effect.sync(driver.changeMembership({ ...change, force: false }, done))
    if (request._tag === "Join") return resume(Effect.succeed(unchanged))
    // A leader that was deposed without knowing it lacks the members that have joined since. It would report them as
    // removed. So it first confirms that it still leads.
    const confirm = (index: number | undefined) =>
      resume(Effect.succeed(index === undefined ? denialOf(undefined, "NotLeader") : unchanged))
    return Effect.sync(driver.read("readIndex", confirm))
  })

/** Sends a request to the leader, which may be this node. `address`: whom to ask if no leader is known. */
const askLeader = (
  driver: Driver,
  connections: Connections,
  request: LeaderRequest,
  address?: string
): Effect.Effect<AdminReply, Unreachable> =>
  Effect.suspend(() => {
    const leader = driver.raft.role === "leader" ? undefined : (leaderAddress(driver) ?? address)
    return leader === undefined ? handleAsLeader(driver, request) : connections.ask(leader, request)
  })

/** Sends a request to the leader once. The caller retries it if necessary. */
export const requestFromLeader = (
  driver: Driver,
  connections: Connections,
  request: LeaderRequest
): Effect.Effect<Extract<AdminReply, { readonly _tag: "Done" }>, Refused | Unreachable> =>
  Effect.flatMap(askLeader(driver, connections, request), (reply) =>
    reply._tag === "Done" ? Effect.succeed(reply) : Effect.fail(new Refused({ because: reply.because }))
  )

/** How often a node without a leader asks whether it was removed, in milliseconds. */
const removalIntervalMillis = 1000

/**
 * Waits until this node has been removed from the cluster. Its own log may never show that: if the node could not be
 * reached when it was removed, nobody sends it that entry later. So whenever the node has no leader, it asks the others
 * for the members.
 */
export const awaitRemoval = (
  driver: Driver,
  connections: Pick<Connections, "ask">,
  given: Configuration["addresses"]
): Effect.Effect<void> => {
  let asked = 0
  const isRemoved = Effect.gen(function* () {
    const { id, leader, lineage, recoverTo } = driver.raft
    // A node that is still joining has `recoverTo` set. It may not be a member yet, which is not a removal. The same
    // holds for a founder without data, which has no lineage: a recovered cluster lacks it until it has joined again.
    if (leader !== undefined || recoverTo > 0 || lineage === undefined) return false
    const others = [addressesOf(driver), given].flatMap((book) => Object.entries(book))
    const addresses = [...new Set(others.flatMap(([other, address]) => (other === id ? [] : [address])))]
    const address = addresses[asked++ % addresses.length]
    if (address === undefined) return false
    const first = yield* connections.ask(address, listMembers)
    const reply =
      first._tag === "Denied" && first.leader !== undefined ? yield* connections.ask(first.leader, listMembers) : first
    return reply._tag === "Done" && !Object.hasOwn(reply.addresses, id)
  })
  return Effect.orElseSucceed(isRemoved, () => false).pipe(
    Effect.delay(removalIntervalMillis),
    Effect.repeat({ until: (isRemoved) => isRemoved }),
    Effect.andThen(
      Effect.logWarning(
        `raft node "${driver.raft.id}" was removed from the cluster. Start a new one, with its own name and log`
      )
    )
  )
}

/** Asks the leader for the members. It is a request to remove a node that does not exist, whose reply lists them. */
const listMembers = { _tag: "Remove", id: "" } as const

/** Time between two steps of a joining node, in milliseconds. */
const joinIntervalMillis = 200

/** Steps without progress after which the reason is logged, about every 5 s. */
const stepsToReport = 25

/** Joins a cluster: asks the known nodes one after the other, until this node is a member with the wanted role. Never fails. */
export const join = (
  driver: Driver,
  connections: Connections,
  request: LeaderRequest,
  finder: PeerFinder
): Effect.Effect<void> => {
  let steps = 0
  const reportWaiting = (why: string): Effect.Effect<boolean> => {
    const isDue = steps % stepsToReport === 0
    return Effect.as(
      isDue ? Effect.logWarning(`raft node "${driver.raft.id}" is still joining: ${why}`) : Effect.void,
      false
    )
  }
  let wasMember = false
  const isRemoved = (): boolean => {
    const isMember = Object.hasOwn(addressesOf(driver), driver.raft.id)
    // A founder (an initial member) without data lists itself in its own first entry. That does not show that the
    // running cluster has it as a member, so only a configuration with a settled identity counts.
    wasMember ||= isMember && driver.raft.lineage !== undefined
    return wasMember && !isMember
  }
  const step = Effect.gen(function* () {
    // This node was removed before it had learned that its join was complete. Another request would add it again.
    if (isRemoved()) return true
    const { contacts } = finder
    const seed = contacts[steps++ % contacts.length]
    const first = yield* askLeader(driver, connections, request, seed)
    const leader = first._tag === "Denied" ? first.leader : undefined
    const reply = leader === undefined ? first : yield* connections.ask(leader, request)
    if (reply._tag === "Denied") return yield* reportWaiting(new Refused({ because: reply.because }).message)
    // A node that has no log yet can learn the addresses of the members only from this reply.
    if (driver.raft.recoverTo > 0) finder.connect(reply.addresses)
    return !reply.changed
  })
  return step.pipe(
    Effect.catch((error) => reportWaiting(error.message)),
    Effect.repeat({ until: (isMember) => isMember, schedule: Schedule.spaced(joinIntervalMillis) }),
    Effect.asVoid
  )
}
