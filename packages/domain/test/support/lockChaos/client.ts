/**
 * One process of a test in which several processes lock random paths of a tree, and some are killed or paused. It sends
 * random requests, and commits transactions while it holds the locks.
 */
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Scope from "effect/Scope"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import * as Lock from "../../../src/data/locks/Lock.ts"
import * as Sessions from "../../../src/data/sessions/Sessions.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import type { Prng } from "../../../testing/Prng.ts"
import { commitAndLog } from "./log.ts"

/** The tree that all processes lock. */
export const tree = Lock.make("lock chaos")

/** Few paths, so that most requests conflict: a root, two sub-trees, and leaves in both. */
const paths = ["/", "/a", "/a/b", "/a/c", "/a/b/x", "/d", "/d/e", "/d/f", "/g"] as const

/** Counts the results of one process. */
export interface Tally {
  done: number
  /** Sessions that others removed while a request waited, and while it held a lock. */
  lostWaiting: number
  lostHolding: number
  timeouts: number
  /** Requests that found the lock taken, and did not want to wait. */
  busy: number
  cancelled: number
  deadlocks: number
  upgrades: number
  longestWaitMillis: number
}

export const emptyTally = (): Tally => ({
  done: 0,
  lostWaiting: 0,
  lostHolding: 0,
  timeouts: 0,
  busy: 0,
  cancelled: 0,
  deadlocks: 0,
  upgrades: 0,
  longestWaitMillis: 0
})

export interface ClientOptions {
  /** Name of the process. It must be unique among all that ever ran. */
  readonly name: string
  readonly fibers: number
  readonly prng: Prng
  readonly leaseMillis: number
  readonly shouldStop: () => boolean
  /** Called when a fiber begins a new request, with the counts so far. */
  readonly onBegin: (fiber: number, tally: Tally) => void
  /** Monotonic time in milliseconds, for the longest wait. */
  readonly nowMillis: () => number
  /** Called with each new session of this process. */
  readonly onSession: (sid: string) => void
}

type Failure = Lock.LockError | StoreError

/** Runs requests until told to stop. Fails at any unexpected error. */
export const client = (options: ClientOptions): Effect.Effect<Tally, Failure, Store> => {
  const tally = emptyTally()
  const sessions = new Set<string>()
  const runFiber = (index: number, prng: Prng) =>
    Effect.gen(function* () {
      for (let n = 0; !options.shouldStop(); n++) {
        const session = yield* Sessions.current(Store)
        if (!sessions.has(session.id)) {
          sessions.add(session.id)
          options.onSession(session.id)
        }
        options.onBegin(index, tally)
        yield* runRequest({ ...options, id: `${options.name}.${index}.${n}`, prng, tally })
        tally.done++
      }
    })
  return Effect.forEach(Array.from({ length: options.fibers }), (_, index) => runFiber(index, options.prng.fork()), {
    concurrency: "unbounded",
    discard: true
  }).pipe(Effect.as(tally), Effect.provideService(Sessions.Lease, Duration.millis(options.leaseMillis)))
}

interface RequestOptions extends ClientOptions {
  readonly id: string
  readonly tally: Tally
}

const drawClaims = (prng: Prng): Lock.Claims<string> => {
  const claims = { read: [] as Array<string>, write: [] as Array<string> }
  const count = prng.chance(0.25) ? 2 : 1
  for (let i = 0; i < count; i++) (prng.chance(0.45) ? claims.write : claims.read).push(prng.pick(paths))
  return claims
}

/** One request, from start to end. */
const runRequest = (options: RequestOptions): Effect.Effect<void, Failure, Store> => {
  const { id, prng, tally } = options
  const claims = drawClaims(prng)
  const kind = prng.below(10)
  const requestedAtMillis = options.nowMillis()
  let hasEntered = false
  const noteEntry = Effect.sync(() => {
    hasEntered = true
    tally.longestWaitMillis = Math.max(tally.longestWaitMillis, options.nowMillis() - requestedAtMillis)
  })
  const lock = tree.request(claims, { owner: id, timeout: kind === 0 ? Duration.millis(prng.below(20)) : undefined })
  const written = claims.write ?? []
  let run: Effect.Effect<unknown, Failure, Store>
  if (kind === 1) {
    run = Effect.map(lock.withLockIfFree(Effect.andThen(noteEntry, commitUnderLock(options, written))), (got) => {
      if (got._tag === "None") tally.busy++
    })
  } else if (kind <= 3) run = Effect.scoped(upgradeAndDowngrade(options, lock, noteEntry, claims))
  else run = lock.withLock(Effect.andThen(noteEntry, commitUnderLock(options, written)))
  if (kind === 4) {
    // Cancels at a random moment, before the grant or after it.
    run = Effect.timeoutOrElse(run, {
      duration: Duration.millis(prng.below(30)),
      orElse: () => Effect.sync(() => tally.cancelled++)
    })
  }
  return Effect.flatMap(Effect.exit(run), (exit) => countResult(exit, tally, () => hasEntered))
}

/** Counts expected results. All others fail. */
const countResult = (
  exit: Exit.Exit<unknown, Failure>,
  tally: Tally,
  hasEntered: () => boolean
): Effect.Effect<void, Failure> => {
  if (Exit.isSuccess(exit)) return Effect.void
  const fail = exit.cause.reasons.find((reason) => reason._tag === "Fail")
  if (fail?.error._tag !== "LockError") return Effect.failCause(exit.cause)
  const { reason } = fail.error
  if (reason._tag === "Deadlock" || reason._tag === "AlreadyHeld") tally.deadlocks++
  else if (reason._tag === "LockTimeout") tally.timeouts++
  else if (hasEntered()) tally.lostHolding++
  else tally.lostWaiting++
  return Effect.void
}

/** Makes some commits under the lock, with pauses. Sometimes requests another lock inside. */
const commitUnderLock = (
  options: RequestOptions,
  written: ReadonlyArray<string>
): Effect.Effect<void, Failure, Store> =>
  Effect.gen(function* () {
    const { id, prng, tally } = options
    yield* commitAndLog(id, "granted", written)
    // Long enough that a pause of the process sometimes falls into it.
    const pause = Effect.sleep(prng.chance(0.2) ? prng.below(40) : 0)
    if (prng.chance(0.1)) {
      const claims = drawClaims(prng)
      const nested = tree
        .request(claims, { owner: `${id}+` })
        .withLock(commitAndLog(`${id}+`, "granted", claims.write ?? []))
      yield* nested.pipe(
        Effect.asVoid,
        Effect.catchReasons("LockError", {
          AlreadyHeld: () => Effect.sync(() => void tally.deadlocks++),
          Deadlock: () => Effect.sync(() => void tally.deadlocks++)
        })
      )
    }
    const lastCommit = Effect.andThen(pause, commitAndLog(id, "granted", written))
    // Interruption cannot stop this work, so only the check of the lock can prevent its writes.
    yield* prng.chance(0.4) ? Effect.uninterruptible(lastCommit) : lastCommit
  })

/** Upgrades the lock at some moment, and downgrades it later. */
const upgradeAndDowngrade = (
  { id, prng, tally }: RequestOptions,
  lock: Lock.Lock<Lock.Path, Store>,
  noteEntry: Effect.Effect<void>,
  claims: Lock.Claims<string>
): Effect.Effect<void, Failure, Store | Scope.Scope> =>
  Effect.gen(function* () {
    const held = yield* lock.scoped
    yield* noteEntry
    yield* held.guard(commitAndLog(id, "granted", claims.write ?? []))
    const allPaths = [...(claims.read ?? []), ...(claims.write ?? [])]
    const upgrade: Effect.Effect<void, Failure, Store> = held.guard(
      Effect.andThen(held.upgrade({ write: allPaths }), commitAndLog(id, "upgraded", allPaths))
    )
    const isUpgraded = yield* Effect.as(upgrade, true).pipe(
      Effect.catchReason("LockError", "Deadlock", () => Effect.succeed(false))
    )
    if (!isUpgraded) {
      tally.deadlocks++
      return
    }
    tally.upgrades++
    if (prng.chance(0.5)) {
      yield* held.guard(Effect.andThen(held.downgrade({ read: allPaths }), commitAndLog(id, "downgraded", [])))
    }
  })
