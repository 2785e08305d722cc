/**
 * Bounds the calls that a server has accepted and not ended: in number, in bytes and in time, for each connection and each
 * user. Each user has lanes of its own (`Lane.ts`), so one user's calls never queue behind another user's.
 *
 * A server may have several stores, such as partitions, and the calls for one that hangs must not use up what the others
 * need. So each store has its own lanes. A limit of calls or bytes applies to the mean of two numbers: the usage of the
 * call's store, and the usage of all stores (`shareOf`). So one store can use the whole limit, a second store half of
 * it, and all stores together never more than twice the limit.
 */
import * as Clock from "effect/Clock"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import * as Stream from "effect/Stream"
import { wholeOption } from "@weft/domain/unstable"
import { defaultMaxQueueMillis } from "@weft/domain/internal"
import { overloaded } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { wholeMillis } from "@weft/domain/internal/durations"
import { refusals } from "../../auth/refusals.ts"
import { isAnonymous } from "../../protocol/connection/userNames.ts"
import { defaultMaxCalls, tooManyCalls } from "../../protocol/calls/callLimits.ts"
import { Lane, type Policy, type Permit } from "./Lane.ts"
import { CurrentAccount } from "./Memory.ts"

/** Limits on calls in flight, which protect a server from overload. */
export interface WorkLimits {
  /** Calls, waits and streams that each connection may have in flight. The next one fails with `Overloaded`. Default 10,000. */
  readonly maxCalls?: number | undefined
  /**
   * How long a call may wait for a permit under overload. Then it fails with `Overloaded`. The calls of a burst may
   * wait 20 times as long. If it is shorter than one commit of your store, calls are refused needlessly. A longer time
   * adds latency under overload. Default: 500 ms.
   */
  readonly maxQueueTime?: Duration.Input | undefined
  /**
   * Bytes of the calls that each connection may have in flight. The next one fails with `Overloaded`. Reads, writes, waits
   * and keep-alive calls count separately. Default 64 MiB.
   */
  readonly maxQueueBytes?: number | undefined
  /** The same for all connections of a user together. Default 256 MiB. */
  readonly maxUserQueueBytes?: number | undefined
}

/**
 * Reads and writes have separate lanes, because fast reads say nothing about how many writes a store can do. A
 * keep-alive call keeps a session alive, or releases what it holds. A withdrawal must not wait behind slow functions,
 * and a burst of them must not delay keep-alive calls.
 */
export type LaneName = "read" | "write" | "wait" | "keepAlive" | "withdrawal"

const policies: Readonly<Record<LaneName, Policy>> = {
  read: { limitsRunning: true, sheds: true },
  write: { limitsRunning: true, sheds: true },
  wait: { limitsRunning: false, sheds: false },
  keepAlive: { limitsRunning: true, sheds: false },
  withdrawal: { limitsRunning: true, sheds: false }
}

/** What a call takes in memory beside its payload: its fiber, its context and its transaction. */
const callBytes = 2048

/**
 * A connection with nothing in flight may always start a call of up to this size, even if the other connections of its
 * user have used up `maxUserQueueBytes`.
 */
const smallCallBytes = 64 * 1024

/**
 * A connection with fewer calls in a lane is *quiet*. The lane lets its calls overtake a flood from other connections.
 */
const quietCalls = 4

const perLane = (): Record<LaneName, number> => ({ read: 0, write: 0, wait: 0, keepAlive: 0, withdrawal: 0 })

class Usage {
  readonly calls = perLane()
  readonly bytes = perLane()
}

const unused = new Usage()

/** What one connection has in flight. */
export class InFlight {
  readonly all = new Usage()
  readonly byStore = new Map<Work["store"], Usage>()

  of(store: Work["store"]): Usage {
    return this.byStore.get(store) ?? unused
  }
}

/** What one user has in flight. */
interface UserLanes {
  readonly bytes: Record<LaneName, number>
  readonly byStore: Map<Work["store"], Partial<Record<LaneName, Lane>>>
}

/** One call or stream, as the limits see it. */
export interface Work {
  readonly name: string
  readonly lane: LaneName
  /** Names the store that it waits for, if there may be several. */
  readonly store?: string | undefined
  readonly connection: InFlight
  /** Identifies the pipeline of the call, if it is in one. */
  readonly pipeline?: object | undefined
  /** `undefined` for an administrator. */
  readonly user: string | undefined
  /** Bytes of the payload. */
  readonly bytes: number
  /** How many calls it counts as. */
  readonly weight: number
  /** For a batch of typed calls, their number. Each counts towards `maxCalls`, and as a refusal. */
  readonly calls?: number | undefined
}

/** Throws `RangeError` if `maxQueueTime` is invalid. */
export const maxQueueMillisOf = ({ maxQueueTime = defaultMaxQueueMillis }: WorkLimits): number =>
  wholeMillis("maxQueueTime", maxQueueTime)

type AnyFiber = Fiber.Fiber<unknown, unknown>

export class Workload {
  readonly limits: Readonly<Record<Exclude<keyof WorkLimits, "maxQueueTime"> | "maxQueueMillis", number>>
  private readonly lanesByUser = new Map<string | undefined, UserLanes>()
  /** The number of (user, store) pairs that have lanes. When it reaches `sweepAt`, idle lanes are removed. */
  private pairs = 0
  private sweepAt = 1024
  private readonly refused = refusals()

  /** Throws `RangeError` if a limit is no whole number. */
  constructor(limits: WorkLimits) {
    this.limits = {
      maxCalls: wholeOption("maxCalls", limits.maxCalls ?? defaultMaxCalls),
      maxQueueMillis: maxQueueMillisOf(limits),
      maxQueueBytes: wholeOption("maxQueueBytes", limits.maxQueueBytes ?? 64 * 1024 * 1024),
      maxUserQueueBytes: wholeOption("maxUserQueueBytes", limits.maxUserQueueBytes ?? 256 * 1024 * 1024)
    }
  }

  /** The number of users that have lanes. */
  get users(): number {
    return this.lanesByUser.size
  }

  /**
   * Runs a call when it has a permit. If the call is refused, `start` is never called. A call that begins to wait for
   * data must `leave` its lane, because the call that would bring this data may be queued behind it.
   */
  call<A, E, R>(
    work: Work,
    start: (lane: Lane, permit: Permit) => Effect.Effect<A, E, R>
  ): Effect.Effect<A, E | StoreError, R> {
    return Effect.withFiber((fiber) => {
      let lane: Lane | undefined
      const { connection, pipeline, weight } = work
      const isQuiet = connection.of(work.store).calls[work.lane] < quietCalls
      const permit: Permit = {
        connection,
        pipeline,
        weight,
        isQuiet,
        sinceMillis: 0,
        state: "outside",
        resume: undefined
      }
      // The counting is inside `suspend`, so that it happens only after the finalizer below is in place. Otherwise an
      // interruption between the two would leave the call counted forever.
      const counted = Effect.suspend((): Effect.Effect<A, E | StoreError, R> => {
        const own = this.laneOf(work, fiber)
        const error = this.count(work, own, fiber)
        if (error !== undefined) return this.refuse(work.user, error, work.calls)
        lane = own
        if (own.enter(permit)) return start(own, permit)
        return Effect.flatMap(own.wait(permit, fiber), (isStarted): Effect.Effect<A, E | StoreError, R> =>
          isStarted ? start(own, permit) : this.refuse(work.user, own.backlog.tooLate(work.name), work.calls)
        )
      })
      return Effect.onExitPrimitive(counted, (exit) => {
        if (lane === undefined) return undefined
        this.add(work, lane, -1)
        lane.leave(permit, fiber, Exit.hasInterrupts(exit))
        return undefined
      })
    })
  }

  /** Whether the connection of a running call has reached `maxCalls`, or a lane of its user is overloaded. */
  isOverloaded(work: Work): boolean {
    const lanes = Object.values(this.lanesByUser.get(work.user)!.byStore.get(work.store)!)
    return this.hasMaxCalls({ ...work, lane: "wait" }) || lanes.some((lane) => lane.isOverloaded)
  }

  /** Whether `maxCalls` admits some calls of a batch, but not all. */
  fitsInPart(work: Work): boolean {
    return this.hasMaxCalls(work) && !this.hasMaxCalls({ ...work, calls: 1 })
  }

  /** Whether the connection would have `maxCalls` before the last call of `work`. */
  private hasMaxCalls(work: Work): boolean {
    const { calls = 1, connection, store } = work
    const before = shareOf(competingCalls(work, connection.of(store)), competingCalls(work, connection.all))
    return before + calls - 1 >= this.limits.maxCalls
  }

  /** Counts work that runs already, and so can't be refused, until its fiber ends. */
  countUntilEnd(work: Work, fiber: AnyFiber): void {
    const lane = this.laneOf(work, fiber)
    this.add(work, lane, 1)
    fiber.addObserver(() => this.add(work, lane, -1))
  }

  /** Counts a stream until it ends. */
  stream<A, R>(work: Work, self: Stream.Stream<A, StoreError, R>): Stream.Stream<A, StoreError, R> {
    const counted = Effect.withFiber((fiber) => {
      const lane = this.laneOf(work, fiber)
      const error = this.count(work, lane, fiber)
      return error === undefined ? Effect.succeed(lane) : this.refuse(work.user, error)
    })
    const opened = Effect.acquireRelease(counted, (lane) => Effect.sync(() => this.add(work, lane, -1)))
    return Stream.unwrap(Effect.as(opened, self))
  }

  /** Counts and logs a refusal by a limit, and fails with it. */
  refuse(user: string | undefined, error: StoreError, calls = 1): Effect.Effect<never, StoreError> {
    const { reason } = error
    const limit = "limit" in reason ? reason.limit : reason._tag
    return Effect.andThen(
      Effect.replicateEffect(this.refused({ what: "call", reason: limit, who: user, message: reason.message }), calls),
      Effect.fail(error)
    )
  }

  private laneOf({ lane, store, user }: Work, fiber: AnyFiber): Lane {
    let lanes = this.lanesByUser.get(user)?.byStore.get(store)
    if (lanes === undefined) {
      if (this.pairs >= this.sweepAt) this.evictIdleLanes()
      const ofUser = this.lanesByUser.get(user) ?? { bytes: perLane(), byStore: new Map() }
      this.lanesByUser.set(user, ofUser)
      ofUser.byStore.set(store, (lanes = {}))
      this.pairs++
    }
    return (lanes[lane] ??= new Lane(policies[lane], this.limits.maxQueueMillis, fiber.getRef(Clock.Clock)))
  }

  private evictIdleLanes(): void {
    for (const [user, { byStore }] of this.lanesByUser) {
      for (const [store, lanes] of byStore)
        if (Object.values(lanes).every(({ bytes }) => bytes === 0) && byStore.delete(store)) this.pairs--
      if (byStore.size === 0) this.lanesByUser.delete(user)
    }
    this.sweepAt = Math.max(this.sweepAt, 2 * this.pairs)
  }

  /**
   * Counts a call, or returns the error if it exceeds a limit. The limits of bytes always admit one call, however
   * large.
   */
  private count(work: Work, lane: Lane, fiber: AnyFiber): StoreError | undefined {
    const { maxCalls, maxQueueBytes, maxUserQueueBytes } = this.limits
    const { connection, name } = work
    const bytes = work.bytes + callBytes
    const [own, { all }] = [connection.of(work.store), connection]
    const held = shareOf(own.bytes[work.lane], all.bytes[work.lane])
    const ofUser = shareOf(lane.bytes, this.lanesByUser.get(work.user)!.bytes[work.lane])
    if (this.hasMaxCalls(work)) return tooManyCalls(name, "maxCalls", maxCalls, "server")
    if (held > 0 && held + bytes > maxQueueBytes)
      return tooManyBytes(name, "connection", "maxQueueBytes", maxQueueBytes)
    // All visitors without a login are one user, so one visitor could use up the limit of all visitors. They are exempt
    // here, because `Memory` bounds them, and tells them apart by their addresses.
    const isVisitor = isAnonymous(work.user) && fiber.getRef(CurrentAccount) !== undefined
    if (!isVisitor && ofUser > 0 && ofUser + bytes > maxUserQueueBytes && (held > 0 || bytes > smallCallBytes))
      return tooManyBytes(name, "user", "maxUserQueueBytes", maxUserQueueBytes)
    this.add(work, lane, 1)
    return undefined
  }

  private add(work: Work, lane: Lane, sign: 1 | -1): void {
    const { connection, store, user } = work
    const bytes = sign * (work.bytes + callBytes)
    if (!connection.byStore.has(store)) connection.byStore.set(store, new Usage())
    const own = connection.of(store)
    for (const usage of [own, connection.all]) {
      usage.calls[work.lane] += sign * (work.calls ?? 1)
      usage.bytes[work.lane] += bytes
    }
    const { read, keepAlive, wait, withdrawal, write } = own.calls
    if (read + write + wait + keepAlive + withdrawal === 0) connection.byStore.delete(store)
    lane.bytes += bytes
    this.lanesByUser.get(user)!.bytes[work.lane] += bytes
  }
}

/** What counts towards a limit for the calls of one store. With a single store, that is all that is in flight. */
const shareOf = (ofStore: number, ofAll: number): number => (ofStore + ofAll) / 2

/**
 * The number of calls that count towards `maxCalls` for this one. Keep-alive calls and withdrawals are counted
 * separately, so that other calls can't crowd them out.
 */
const competingCalls = ({ lane }: Work, { calls }: Usage): number =>
  lane === "keepAlive" || lane === "withdrawal" ? calls[lane] : calls.read + calls.write + calls.wait

const tooManyBytes = (name: string, owner: string, limit: string, max: number): StoreError =>
  overloaded(
    `${name} was not started: the calls of this ${owner} would have more than ${max} bytes in flight (${limit}). Nothing was changed. Retry later with a backoff, or raise ${limit} on the server`,
    { limit, max }
  )
