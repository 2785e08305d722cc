/**
 * Locks that processes on different machines share. A Raft cluster stores them, and releases them if their holder is
 * gone.
 *
 * ```ts
 * const { objects } = yield* Replicated.make({ ...nodeOptions, objects: { locks: Locks.table } })
 * const locks = yield* Locks.make(objects.locks, { lease: "10 seconds" })
 * yield* Effect.acquireUseRelease(
 *   locks.tryAcquire("report"),
 *   (token) => (Option.isSome(token) ? writeReport : Effect.void),
 *   (token) => (Option.isSome(token) ? Effect.ignore(locks.release("report")) : Effect.void)
 * )
 * ```
 *
 * A lease is the time for which a holder may rely on its locks without renewing them. Each process renews its own locks
 * four times per lease. Just as often, it checks the renewals of the other holders. If it sees the same renewal of a
 * holder six times in a row, it releases that holder's locks. For a holder with a longer lease, it waits proportionally
 * longer.
 *
 * So the clocks of the machines are never compared. And because a process counts its own checks instead of elapsed
 * time, it does not think that others are gone after it was paused itself. A holder counts its lease from the moment
 * before it asked for the renewal, so it stops relying on its locks before others release them.
 */
import * as Clock from "effect/Clock"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import { checkOptionNames } from "./core/knownOptions.ts"
import { systemClock } from "./driver/Clock.ts"
import { millisOption } from "./node/durations.ts"
import type { RaftError } from "./RaftError.ts"
import { byteCodec } from "./replicated/Definition.ts"
import { PersistentMap } from "./replicated/PersistentMap.ts"
import { encodeChunks } from "./replicated/snapshots.ts"
import { define, type Handle } from "./Replicated.ts"

const Lock = Schema.Struct({
  holder: Schema.String,
  /** The fencing token of this grant. */
  token: Schema.Number
})

/** The state of `table`. */
export interface Table {
  /** The locks that are held, by name. */
  readonly locks: PersistentMap<string, typeof Lock.Type>
  /** Each holder with the number of its last renewal. */
  readonly holders: PersistentMap<string, number>
}

const codec = byteCodec(
  Schema.Struct({
    locks: Schema.Array(Schema.Tuple([Schema.String, Lock])),
    holders: Schema.Array(Schema.Tuple([Schema.String, Schema.Number]))
  })
)

const request = Schema.Struct({ lock: Schema.String, holder: Schema.String })

/** Returns the table's locks without those of `holder`, except for the locks named in `kept`. */
const releaseExcept = (table: Table, holder: string, kept: ReadonlyArray<string>): Table["locks"] => {
  const keeps = new Set(kept)
  const released = [...table.locks].filter(([lock, owned]) => owned.holder === holder && !keeps.has(lock))
  return released.reduce((locks, [lock]) => locks.without(lock), table.locks)
}

/** The replicated object. Processes use it through `make`. */
export const table = define({
  state: {
    encode: function* ({ holders, locks }: Table) {
      yield* encodeChunks(holders, (holders) => codec.encode({ locks: [], holders }))
      yield* encodeChunks(locks, (locks) => codec.encode({ locks, holders: [] }))
    },
    decode: (before: Table, chunk) => {
      const { holders, locks } = codec.decode(chunk)
      return { locks: before.locks.withAll(locks), holders: before.holders.withAll(holders) }
    }
  },
  initial: { locks: PersistentMap.empty, holders: PersistentMap.empty },
  trusted: true,
  commands: {
    /** Returns a fencing token, or nothing if another holder has the lock. */
    acquire: { payload: request, success: Schema.Option(Schema.Number) },
    /** Returns false if the holder did not have the lock. */
    release: { payload: request, success: Schema.Boolean },
    /** Says that a holder is alive, and which locks it has. */
    renew: { payload: Schema.Struct({ holder: Schema.String, locks: Schema.Array(Schema.String) }) },
    /** Releases all locks of a holder, unless it has renewed them after the renewal with this number. */
    expire: { payload: Schema.Struct({ holder: Schema.String, renewal: Schema.Number }) }
  },
  apply: {
    acquire: (self, { holder, lock }) => {
      const { holders, locks } = self.state
      const owned = locks.get(lock) ?? { holder, token: self.number }
      if (owned.holder !== holder) return Option.none()
      self.state = { locks: locks.with(lock, owned), holders: holders.with(holder, self.number) }
      return Option.some(owned.token)
    },
    release: (self, { holder, lock }) => {
      const { holders, locks } = self.state
      if (locks.get(lock)?.holder !== holder) return false
      self.state = { locks: locks.without(lock), holders }
      return true
    },
    renew: (self, { holder, locks }) => {
      const { holders } = self.state
      if (!holders.has(holder)) return
      self.state = { locks: releaseExcept(self.state, holder, locks), holders: holders.with(holder, self.number) }
    },
    expire: (self, { holder, renewal }) => {
      const { holders } = self.state
      if (holders.get(holder) !== renewal) return
      self.state = { locks: releaseExcept(self.state, holder, []), holders: holders.without(holder) }
    }
  }
})

/**
 * The locks of one process. All its fibers count as one holder.
 *
 * - Errors: `RaftError`, as for any command of a replicated object.
 */
export interface Locks {
  /**
   * Acquires a lock, or returns `None` if another process holds it. Returns a fencing token: each later holder gets a
   * higher one. A process that already holds the lock gets the same token again.
   *
   * - Errors: `RaftError` with the reason `Refused` (no effect), `OutcomeUnknown` (it may have taken effect) or
   *   `Stopped`.
   * - Conflicts: another process that has the lock. It does not wait for that one.
   * - Cost: 1 command, and renewals of the lease while the process has a lock.
   */
  readonly tryAcquire: (lock: string) => Effect.Effect<Option.Option<number>, RaftError>
  /**
   * Releases a lock. Returns `false` if this process did not have it.
   *
   * - Errors: `RaftError` with the reason `Refused` (no effect), `OutcomeUnknown` (it may have taken effect) or
   *   `Stopped`.
   * - Conflicts: none.
   * - Cost: 1 command.
   */
  readonly release: (lock: string) => Effect.Effect<boolean, RaftError>
  /**
   * True if this process holds the lock, and no other can have acquired it yet.
   *
   * - Conflicts: none.
   * - Cost: 1 local read.
   */
  readonly isAcquired: (lock: string) => Effect.Effect<boolean>
}

/** The settings of a lock holder. */
export interface MakeOptions {
  /** The locks of a process are released when it has been gone for this long. At least 1 ms. Default 10 seconds. */
  readonly lease?: Duration.Input | undefined
}

/** How often a process renews its locks in the time of one lease. */
const RENEWALS_PER_LEASE = 4

/** The name of a holder. It contains the lease, because processes may have different ones. */
const newHolder = (leaseMillis: number): string => `${globalThis.crypto.randomUUID()}/${leaseMillis}`

const leaseOf = (holder: string): number | undefined => {
  const [, lease] = holder.split("/")
  return lease === undefined ? undefined : Number(lease)
}

/** The last renewal of each holder, and how often a process has seen it. */
type SeenRenewals = ReadonlyMap<string, { readonly renewal: number; readonly times: number }>

const observeRenewals = (before: SeenRenewals, holders: Table["holders"]): SeenRenewals =>
  new Map(
    Array.from(holders, ([holder, renewal]) => {
      const last = before.get(holder)
      return [holder, { renewal, times: last?.renewal === renewal ? last.times + 1 : 1 }]
    })
  )

/** The requests of one process that may release a lock when they take effect. */
class OpenReleases {
  /**
   * The fiber of each pending request, with the lock that it releases. `undefined` stands for a renewal, which releases
   * all locks that it does not name.
   */
  private readonly open = new Map<Fiber.Fiber<unknown, unknown>, string | undefined>()

  /**
   * Runs a request in a fiber of its own, and tracks it until it ends. The request may take effect even if its caller
   * is interrupted, so the fiber continues then.
   */
  run<A>(request: Effect.Effect<A, RaftError>, lock?: string): Effect.Effect<A, RaftError> {
    return Effect.uninterruptibleMask((restore) =>
      Effect.flatMap(Effect.forkDetach(request), (fiber) => {
        this.open.set(fiber, lock)
        fiber.addObserver(() => this.open.delete(fiber))
        return restore(Fiber.join(fiber))
      })
    )
  }

  /** Waits for the requests that have begun and may release this lock. */
  awaitAll(lock: string): Effect.Effect<void> {
    return Effect.suspend(() => {
      const ofLock = [...this.open].filter(([, released]) => released === undefined || released === lock)
      return Effect.asVoid(Fiber.awaitAll(ofLock.map(([fiber]) => fiber)))
    })
  }
}

/**
 * Returns the holders that have not renewed for longer than their own lease. `leaseMillis` is the lease of this
 * process, which determines how often it checks.
 */
const expiredHolders = (seen: SeenRenewals, leaseMillis: number) =>
  [...seen].filter(([holder, { times }]) => {
    const leases = (leaseOf(holder) ?? leaseMillis) / leaseMillis
    return times - 1 >= (RENEWALS_PER_LEASE + 1) * leases
  })

/** Returns the time in milliseconds. It advances while the machine is suspended, because leases end then, too. */
const makeClock = Clock.clockWith((clock) =>
  Effect.sync(() => {
    const monotonic = (): number => Number(clock.monotonicTimeNanosUnsafe()) / 1e6
    return systemClock(1, { monotonic, wall: () => clock.currentTimeMillisUnsafe() }).ticks
  })
)

/**
 * Creates a lock holder, and releases its locks at the end of the scope.
 *
 * - Conflicts: none.
 * - Cost: a fiber that renews the lease, and releases the locks of holders that are gone.
 */
export const make = Effect.fnUntraced(function* (
  { acquire, expire, read, release, renew }: Handle<typeof table>,
  options: MakeOptions = {}
): Effect.fn.Return<Locks, never, Scope.Scope> {
  checkOptionNames("Locks.make", options, { lease: true })
  const { lease = "10 seconds" } = options
  const leaseMillis = millisOption("The lease of Locks", lease, 1)
  const now = yield* makeClock
  const holder = newHolder(leaseMillis)
  /** The locks that this process has. */
  const held = new Set<string>()
  /** The calls of `tryAcquire` that wait for their response. Several may ask for the same lock. */
  const pendingAcquires = new Set<{ readonly lock: string }>()
  const releases = new OpenReleases()
  /** Until this time, no other process releases the locks of this one. */
  let safeUntil = 0
  let seen: SeenRenewals = new Map()

  /** Sends a request that also renews the lease, if `renews` returns `true` for its response. */
  const countAsRenewal = Effect.fnUntraced(function* <A>(
    request: Effect.Effect<A, RaftError>,
    renews: (response: A) => boolean = () => true
  ) {
    const sent = now()
    const response = yield* request
    if (renews(response)) safeUntil = Math.max(safeUntil, sent + leaseMillis)
    return response
  })

  const isAcquired = Effect.fnUntraced(function* (lock: string) {
    const { locks } = yield* read("local")
    return locks.get(lock)?.holder === holder && now() < safeUntil
  })

  const releaseOwn = (lock: string) =>
    Effect.suspend(() => {
      held.delete(lock)
      return releases.run(release({ holder, lock }), lock)
    })

  const tryAcquire = Effect.fnUntraced(function* (lock: string) {
    // The process may have lost this lock without noticing. Remove it from `held` then. If the response to the new
    // request is lost, too, the next renewal does not name the lock, and so releases it.
    if ((yield* read("local")).locks.get(lock)?.holder !== holder) held.delete(lock)
    const call = { lock }
    // From now on, renewals name this lock, and so don't release it. A renewal or a release that was sent earlier could
    // still release it, so the request waits for these first.
    pendingAcquires.add(call)
    const token = yield* releases.awaitAll(lock).pipe(
      Effect.andThen(countAsRenewal(acquire({ holder, lock }), Option.isSome)),
      Effect.tap((token) => Effect.sync(() => Option.isSome(token) && held.add(lock))),
      // If the response is lost, the process may have the lock nevertheless. Then its next renewal releases it.
      Effect.ensuring(Effect.sync(() => pendingAcquires.delete(call)))
    )
    if (Option.isNone(token) || (yield* isAcquired(lock))) return token
    // The response took longer than a lease, so another process may have the lock soon.
    yield* releaseOwn(lock)
    return Option.none()
  })

  const expireOtherHolders = Effect.gen(function* () {
    seen = observeRenewals(seen, (yield* read("local")).holders)
    const gone = expiredHolders(seen, leaseMillis).filter(([other]) => other !== holder)
    yield* Effect.forEach(gone, ([other, { renewal }]) => Effect.ignore(expire({ holder: other, renewal })), {
      concurrency: "unbounded"
    })
  })

  const renewOwn = Effect.suspend(() => {
    const locks = new Set([...held, ...Array.from(pendingAcquires, ({ lock }) => lock)])
    return locks.size === 0 ? Effect.void : releases.run(countAsRenewal(renew({ holder, locks: [...locks] })))
  })
  // Each step runs in a fiber of its own. Noticing a lost response may take longer than a short lease, so the next
  // renewal must not wait for the last one.
  const renewAndRelease = Effect.forEach([renewOwn, expireOtherHolders], (step) =>
    Effect.forkChild(Effect.ignore(step))
  )
  yield* Effect.forkScoped(Effect.forever(Effect.delay(renewAndRelease, leaseMillis / RENEWALS_PER_LEASE)))
  // At the end of the scope, try to release all locks, but only for the time of one lease. After that, the other
  // processes release them anyway.
  const releaseAll = Effect.timeout(Effect.forEach(held, releaseOwn, { concurrency: "unbounded" }), leaseMillis)
  yield* Effect.addFinalizer(() => Effect.ignore(releaseAll))
  return { tryAcquire, release: releaseOwn, isAcquired }
})
