/** Reports are long readers that stop in the middle, so that a test can do something to the store meanwhile. */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import * as Result from "effect/Result"
import type * as Scope from "effect/Scope"
import { StoreError } from "../../../src/index.ts"
import { plainMap } from "./keyedSubjects.ts"
import type { Subject } from "./Subject.ts"
import { subjects } from "./subjects.ts"
import { all, check, everything, manyKeys, type Mode, modes, pausing } from "./Reader.ts"
import { playRounds } from "./rounds.ts"
import type { World } from "./World.ts"

export interface Report {
  readonly mode: Mode
  /** What it reads before its stop, beside the plain map, and after it. */
  readonly before: ReadonlyArray<Subject>
  readonly after: ReadonlyArray<Subject>
  /** How often the body may run more than that of an undisturbed reader. Default 0. */
  readonly restarts?: number
}

/** A write of the other process that always changes the plain map. */
const refill = (world: World): Effect.Effect<void> =>
  world.alone(Effect.suspend(() => world.commit([{ ...plainMap.fill(world.random), subject: plainMap }], {})))

/**
 * Starts a report, and returns when it has stopped. A write overtakes each run of its body before that, so the report reads
 * the past by then. The result lets it continue, and waits for its end.
 */
export const startReport = Effect.fnUntraced(function* (world: World, { after, before, mode, restarts = 0 }: Report) {
  const { random } = world
  const [hasStopped, mayContinue] = [Latch.makeUnsafe(), Latch.makeUnsafe()]
  const overtake = Effect.suspend(() => {
    if (mayContinue.isOpen()) return Effect.void
    return Effect.flatMap(world.fork(Effect.andThen(world.pass(100), refill(world))), Fiber.join)
  })
  const body = all([
    manyKeys,
    pausing(overtake),
    everything([plainMap, ...before], random),
    pausing(Effect.andThen(hasStopped.open, mayContinue.await)),
    everything(after, random)
  ])
  const maxRuns = (mode.isReadOnly === true ? 1 : 2) + restarts
  const fiber = yield* Effect.forkScoped(check(world, { mode, body, maxRuns }))
  yield* Effect.raceFirst(hasStopped.await, Fiber.join(fiber))
  return Effect.andThen(mayContinue.open, Fiber.join(fiber))
})

export interface Fault {
  /**
   * What the reports read before the fault, and after it. Writers change both, before and after it. Default: all
   * subjects.
   */
  readonly before?: ReadonlyArray<Subject>
  readonly after?: ReadonlyArray<Subject>
  /** Must return only when the store takes writes again. */
  readonly fault: Effect.Effect<unknown, unknown, Scope.Scope>
  /** Whether a report may end with this error. Default: `isLostByReadOnly`. */
  readonly mayFail?: (error: StoreError, mode: Mode) => boolean
}

export const isLost = ({ reason }: StoreError): boolean =>
  reason._tag === "Unavailable" && reason.code === "SnapshotLost"

/** Only a transaction with `readOnly` may lose its snapshot, because the others start over. */
export const isLostByReadOnly = (error: StoreError, mode: Mode): boolean => mode.isReadOnly === true && isLost(error)

/**
 * Stops a report of each mode, and has a fault happen. Each result must be right. Returns the names of the modes that have
 * failed.
 */
export const throughFault = Effect.fnUntraced(function* (
  world: World,
  { after = subjects, before = subjects, fault, mayFail = isLostByReadOnly }: Fault
) {
  const ends = yield* Effect.forEach(modes, (mode) =>
    startReport(world, { mode, before, after, restarts: mode.isReadOnly === true ? 0 : 2 })
  )
  // Each report may read the plain map. So its stream of changes passes the other writes, even those that it may not see.
  const writeEach = Effect.andThen(
    Effect.forEach(new Set([...before, ...after]), (subject) => world.writeMany(1, [subject])),
    refill(world)
  )
  yield* Effect.all([writeEach, fault, writeEach])
  const results = yield* Effect.forEach(ends, Effect.result)
  return modes.flatMap((mode, i) => {
    const result = results[i]!
    if (Result.isSuccess(result)) return []
    assert.ok(
      result.failure instanceof StoreError && mayFail(result.failure, mode),
      `A report (${mode.name}) has failed with ${String(result.failure)}. Replay: WEFT_SEED=${world.random.seed}`
    )
    return [mode.name]
  })
})

/**
 * Like `throughFault`, for a failover that loses commits. `detach` ends the replication, and `promote` replaces the
 * primary by the replica. The replica is detached before the reports start, so they have read commits that it lacks.
 * New readers must be right, too.
 */
export const throughLoss = Effect.fnUntraced(function* (
  world: World,
  detach: Effect.Effect<unknown, unknown>,
  promote: Effect.Effect<unknown, unknown>
) {
  yield* detach
  const kept = world.timeline.newest
  yield* world.writeMany(subjects.length, subjects)
  const fault = Effect.map(promote, () => world.timeline.goBackTo(kept))
  const failed = yield* throughFault(world, { fault })
  yield* playRounds(world, subjects, 4)
  return failed
})
