/** Gives a run what comes from outside: signals, the ends of durable sleeps, and the outcomes of children. */
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import type * as Schema from "effect/Schema"
import type * as DurableClock from "effect/workflow/DurableClock"
import * as Workflow from "effect/workflow/Workflow"
import { WorkflowInstance } from "effect/workflow/WorkflowEngine"
import { isInTransaction } from "../transaction/run/runTransaction.ts"
import { outsideTransactions } from "../transaction/run/outsideTransactions.ts"
import * as Tx from "../transaction/Tx.ts"
import { quietTurns } from "./ArrivalOrder.ts"
import { childSignal, type Entry, labelOf, now, type Outcome, type Ref } from "./Executions.ts"
import { type Schemas } from "./outcomes.ts"
import type { WorkflowRun } from "./WorkflowRun.ts"
import { decodeOrStall, suspended } from "./steps.ts"
import { despiteOutages } from "../transaction/run/patiently.ts"
import { isOutage } from "../backend/errors.ts"
import { Store } from "../transaction/Store.ts"

/** Returns when the clock with this name ends, if there is one. */
export const dueOf = (run: WorkflowRun, name: string): number | undefined => run.entry("clock", name)?.value as number

/**
 * Returns a signal that the run has read, or the end of a clock that was due by then.
 *
 * A compensation may suspend, so an interrupted execution may be replayed many times. If its body got what has arrived
 * since the interrupt, a later replay could go further, and even succeed. So only the compensations get these.
 */
const known = (run: WorkflowRun, name: string): Entry | undefined => {
  const due = dueOf(run, name)
  const signal = run.entry("signal", name)
  if (signal !== undefined && !(run.refusesWork && signal.isLate === true)) return signal
  const hasRung = due !== undefined && due <= (run.refusesWork ? run.stopMillis : run.knownMillis)
  return hasRung ? { at: due, value: { value: null } } : undefined
}

/**
 * Reads all signals again. If it read only one, that one could pass an earlier one. It reads the control, too. Otherwise
 * the run could pass an interrupt, and make a step whose compensation no replay reaches.
 */
const readSignals = Effect.fnUntraced(function* (run: WorkflowRun) {
  const millis = yield* now
  // The kinds are in alphabetical order, so one range has both.
  const range = { from: [...run.ref, "control", ""], until: [...run.ref, "start", ""] } as const
  run.learn(yield* run.shared.executions.journal.entries(range), millis)
})

const hasSignal = (run: WorkflowRun, name: string) => run.shared.executions.journal.has([...run.ref, "signal", name])

const untilSignal = (run: WorkflowRun, name: string) =>
  run.guard(
    despiteOutages(
      Store,
      Tx.transact(Effect.flatMap(hasSignal(run, name), Tx.check)),
      (error) => isOutage(error) && run.broken === undefined
    )
  )

/** Waits until the store's time has reached `dueMillis`. */
const untilDue = (run: WorkflowRun, dueMillis: number): Effect.Effect<void> =>
  Effect.flatMap(run.guard(now), (millis) =>
    millis >= dueMillis ? Effect.void : Effect.andThen(Effect.sleep(dueMillis - millis), untilDue(run, dueMillis))
  )

const untilArrival = Effect.fnUntraced(function* (run: WorkflowRun, name: string) {
  yield* run.saveClocks
  const due = dueOf(run, name)
  yield* due === undefined ? untilSignal(run, name) : Effect.raceFirst(untilDue(run, due), untilSignal(run, name))
})

/** A sleep that ends within so many milliseconds stays in its run. A suspension would cost four commits and a replay. */
const maxSleepInRunMillis = 1_000

/** Waits for an arrival as long as the run should stay for it. Returns whether it has come. */
const waitInRun = Effect.fnUntraced(function* (run: WorkflowRun, name: string) {
  const due = dueOf(run, name)
  if (due !== undefined && due - (yield* run.guard(now)) <= maxSleepInRunMillis)
    return yield* Effect.as(run.asStepInFlight(untilDue(run, due)), true)
  if (due === undefined && run.isLive && (yield* run.guard(hasSignal(run, name)))) return true
  // A step that waited for the end of all steps would wait for itself.
  return !run.isInsideStep(yield* WorkflowInstance) && (yield* run.whileStepsRun(untilArrival(run, name)))
})

/** Returns an arrival when it is its turn, or `undefined` if the branch must suspend. */
const receive = (run: WorkflowRun, name: string) =>
  run.order.asking(
    labelOf("signal", name),
    Effect.gen(function* () {
      const mustWait = known(run, name) === undefined && !run.refusesWork
      if (mustWait && (yield* waitInRun(run, name))) yield* run.guard(readSignals(run))
      const entry = known(run, name)
      if (entry !== undefined) yield* run.order.turn(labelOf("signal", name), entry.at)
      return entry
    })
  )

/**
 * A branch that has suspended can't go on. If another branch keeps the run alive, the arrival ends the run, as in Effect's
 * engines, and the next run delivers it.
 */
const preemptOnArrival = Effect.fnUntraced(function* (run: WorkflowRun, name: string) {
  // Most runs suspend within these turns, and so never ask the store.
  yield* quietTurns
  yield* quietTurns
  yield* untilArrival(run, name)
  yield* run.preemption.deferredDone(run.ref[1], name)
})

export const deferredResult = Effect.fnUntraced(function* (
  run: WorkflowRun,
  deferred: Schemas & { readonly name: string }
) {
  const { name } = deferred
  const { awaitedDeferreds } = yield* WorkflowInstance
  // `DurableDeferred.raceAll` only looks whether its winner is stored, and a transaction may run many times.
  const isAwaited = awaitedDeferreds.has(name)
  const isOrdered = isAwaited && !isInTransaction(yield* Effect.context())
  run.order.touch()
  if (isAwaited) run.failures.asks(name)
  const entry = isOrdered ? yield* receive(run, name) : known(run, name)
  if (entry !== undefined) {
    run.order.markDelivered(labelOf("signal", name))
    return Option.some(yield* decodeOrStall(run, `the signal "${name}"`, deferred, entry))
  }
  if (!isAwaited || run.refusesWork) return Option.none()
  const before = run.missed.get(name)
  run.missed.set(name, () => awaitedDeferreds.has(name) || before?.() === true)
  if (before === undefined) yield* Effect.forkIn(outsideTransactions(preemptOnArrival(run, name)), run.scope)
  return Option.none()
})

/** Stores a signal that a run sends to its own execution, such as the winner of a race. */
export const signalItself = (run: WorkflowRun, name: string, outcome: Outcome) =>
  run.checkpoint(
    Effect.flatMap(run.shared.executions.journal.get([...run.ref, "signal", name]), (found) =>
      Option.isSome(found) ? Effect.void : run.recordNow("signal", name, outcome)
    )
  )

/** The latest time that a `Date` can have, in milliseconds. */
const endOfTime = 8.64e15

export const scheduleClock = Effect.fnUntraced(function* (run: WorkflowRun, clock: DurableClock.DurableClock) {
  const { name } = clock.deferred
  if (!isInTransaction(yield* Effect.context())) yield* run.noteName("clock", name, clock.name)
  if (run.entry("clock", name) !== undefined) return
  yield* run.checkRoom
  const at = yield* run.guard(now)
  run.setClock(name, at, Math.min(Math.ceil(at + Duration.toMillis(clock.duration)), endOfTime))
})

/**
 * Starts a child, unless the journal says that this was done. A child's last commit stores its outcome as a signal of its
 * parents. So a replay reads no children, and they may expire first.
 */
const startChild = Effect.fnUntraced(function* (
  run: WorkflowRun,
  child: Ref,
  payload: Schema.Json,
  isAwaited: boolean
) {
  const mark = `${child.join("/")}${isAwaited ? "" : " (not awaited)"}`
  run.order.touch()
  run.failures.asks(mark)
  if (run.entry("child", mark) !== undefined) return true
  if (run.refusesWork || run.isCompensationWaiting) return false
  yield* run.checkRoom
  yield* run.checkpoint(
    Effect.gen(function* () {
      const result = yield* run.shared.executions.start(child, payload, isAwaited ? run.ref : undefined)
      yield* run.recordNow("child", mark, child)
      if (isAwaited && result !== undefined) yield* run.recordNow("signal", childSignal(child), result.value)
    })
  )
  return true
})

export const detachChild = Effect.fnUntraced(function* (run: WorkflowRun, child: Ref, payload: Schema.Json) {
  if (!(yield* startChild(run, child, payload, false))) return yield* Workflow.suspend(yield* WorkflowInstance)
})

export const awaitChild = Effect.fnUntraced(function* (
  run: WorkflowRun,
  schemas: Schemas,
  child: Ref,
  payload: Schema.Json
) {
  if (!(yield* startChild(run, child, payload, true))) return suspended
  const name = childSignal(child)
  const entry = yield* receive(run, name)
  if (entry === undefined && !run.refusesWork) run.missed.set(name, () => true)
  if (entry === undefined) return suspended
  return new Workflow.Complete({ exit: yield* decodeOrStall(run, `the child ${child.join(" ")}`, schemas, entry) })
})
