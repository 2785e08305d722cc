/**
 * Implements the methods of Effect's `WorkflowEngine` by which a coroutine waits for a signal, a durable sleep or a
 * race. Effect makes a `DurableDeferred` of each, so the journal names all three as signals. `WeftWorkflow.ts` calls
 * these functions.
 *
 * An operator's resume of a failed execution deletes some stored failures, so that their work runs again. The
 * *repair* that is stored with a failure lists the entries to delete (`Failures.ts`).
 */
import * as Cause from "effect/Cause"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Equal from "effect/Equal"
import * as Exit from "effect/Exit"
import * as Option from "effect/Option"
import type * as DurableClock from "effect/workflow/DurableClock"
import { WorkflowInstance } from "effect/workflow/WorkflowEngine"
import { type AnyExit, countFinalizers } from "../../../stm/interop/compensations.ts"
import { isInTransaction } from "../../../stm/run/runTransaction.ts"
import { defectsOf } from "../run/defects.ts"
import { idOf } from "../run/History.ts"
import { CurrentStep, type WorkflowRun } from "../run/WorkflowRun.ts"
import { labelOf, type Outcome, prefixes } from "../stored/entries.ts"
import { now } from "../stored/Executions.ts"
import type { Schemas } from "../stored/outcomes.ts"
import { describe, isBackoff } from "../stored/timeline.ts"

type Signal = Schemas & { readonly name: string }

/**
 * Returns the name under which a signal, a race or a sleep is stored. Two compensations may have races or sleeps with
 * the same name, and each must get its own entry. So inside a compensation, the name also says which work is being
 * compensated.
 */
const storedNameOf = ({ aliasOf, state }: WorkflowRun, name: string): string =>
  (name.startsWith(prefixes.race) || name.startsWith(prefixes.clock)) && state._tag === "finalizing"
    ? `${aliasOf("signal", name)} (for ${state.compensates})`
    : aliasOf("signal", name)

/**
 * Called when a coroutine comes to a race. Returns the stored winner, or `None` if Effect must run the sides of the
 * race.
 */
const enterRace = Effect.fnUntraced(function* (run: WorkflowRun, race: Signal) {
  const { history, journal } = run
  const name = storedNameOf(run, race.name)
  const coroutine = run.coroutineOf(yield* Effect.fiber)
  const label = labelOf("signal", name)
  yield* run.patches.admit(label)
  const path = history.newPath(coroutine.path, label)
  const [id, winner] = [idOf(path), journal.get("signal", name)]
  // An earlier run may have interrupted this race before it had a winner. A stored winner then belongs to a later pass
  // of a loop or a retry, and must not be returned for this one.
  const wasInterrupted = history.hasEventsInside(id) && history.eventOf(id) === undefined
  if (run.uses.get(label) || (winner !== undefined && winner.mustReplay !== true && !wasInterrupted)) {
    history.skipInside(id)
    return Option.some(yield* run.outcome({ kind: "signal", name }, race, path))
  }
  coroutine.nextRace = {
    path,
    outer: coroutine.race,
    finalizersBefore: countFinalizers(run.instance.scope),
    mustReplay: false
  }
  return Option.none()
})

/** A race inside a step's transaction is repeated with that transaction, so it has no stored winner. */
const enterRaceInTransaction = Effect.fnUntraced(function* (label: string) {
  if ((yield* CurrentStep) !== undefined) return Option.none()
  const text = `A transaction outside a step can't store the winner of ${describe(label)}. Put the transaction into an Activity`
  return yield* Effect.die(new Error(text))
})

/**
 * Effect calls this to look up a `DurableDeferred`: to wait for it, to begin a race, or only to see whether it has a
 * value. It returns `None` only in the last two cases. A wait blocks here until the signal has come.
 */
export const deferredResult = Effect.fnUntraced(function* (run: WorkflowRun, signal: Signal) {
  const { name } = signal
  const label = labelOf("signal", name)
  const isAwaited = (yield* WorkflowInstance).awaitedDeferreds.has(name)
  const inTransaction = isInTransaction(yield* Effect.context())
  if (isAwaited && inTransaction) {
    const text = `A transaction can't wait for ${describe(label)}, because nobody sees its writes until it commits. Nothing was written. Wait before or after the transactional step`
    return yield* Effect.die(new Error(text))
  }
  if (isAwaited) {
    const offer = run.owned.offers.get(name)
    if (offer === undefined && name.startsWith(prefixes.item))
      yield* run.warnOnce(
        `can't stop or repeat ${describe(label)}, because its queue is not in the workflows' store. Provide WeftPersistedQueue.layerStore() on that store`
      )
    return Option.some(yield* run.outcome(offer ?? { kind: "signal", name: storedNameOf(run, name) }, signal))
  }
  if (name.startsWith(prefixes.race))
    return yield* inTransaction ? enterRaceInTransaction(label) : enterRace(run, signal)
  const entry = run.journal.get("signal", name)
  return entry === undefined ? Option.none() : Option.some(yield* run.decode(label, signal, entry))
})

/** Notes a signal that a run sends to its own execution, such as the winner of a race. */
export const signalItself = Effect.fnUntraced(function* (
  run: WorkflowRun,
  given: string,
  exit: AnyExit,
  outcome: Outcome
) {
  const [name, coroutine] = [storedNameOf(run, given), run.coroutineOf(yield* Effect.fiber)]
  const label = labelOf("signal", name)
  const race = name.startsWith(prefixes.race) ? coroutine.race : undefined
  if (race !== undefined && run.unclaimed.holdsWinner({ kind: "signal", name, coroutine }))
    yield* run.ask({ kind: "signal", name }, race.path)
  const [at, stored] = [yield* run.guard(now), run.journal.get("signal", name)]
  const cause = Exit.isFailure(exit) ? exit.cause : undefined
  // Take the failures inside the race out of the run's list. If the race has a winner, they are dropped: the winner is
  // final, so no resume may repeat them. If the race has failed, they are stored with its failure.
  const repair = race && run.failures.take(cause, race.path)
  if (cause !== undefined) {
    // A failed signal that is not a race only forwards the coroutine's latest failure. A resume that deletes that
    // failure must delete the signal, too. A defect of the coroutine's own code forwards nothing.
    if (race !== undefined) run.failures.add(label, coroutine.parent ?? coroutine, cause, repair)
    else if (defectsOf(cause).every((defect) => run.failures.isOfOutcome(defect)))
      run.failures.before(coroutine).at(-1)?.labels.push(label)
  }
  // A replay normally skips a race that has a stored winner. With `mustReplay` it runs the race again, to register the
  // compensations inside. The flag is also set if compensations are missing now: a broken deploy may have skipped one
  // inside the race, and a replay after the rollback must find it.
  const mustReplay =
    race === undefined
      ? coroutine.race === undefined && coroutine.step === undefined && run.state._tag === "running"
      : race.mustReplay ||
        (stored === undefined && run.compensationLog.missing.length > 0) ||
        countFinalizers(run.instance.scope) > race.finalizersBefore
  // Each replay compares such a winner with its own as a whole, so it has no `members`.
  const value = race && mustReplay && "value" in outcome ? { value: outcome.value } : outcome
  if (stored === undefined)
    run.journal.put("signal", name, { at, value, ...(cause && repair && { repair }), mustReplay }, "beforeWork")
  run.changed()
  if (race === undefined) return
  run.uses.set(label, 1)
  run.values.noteOutcome(coroutine.parent!, label, stored?.at ?? at)
  run.noteCompensationWork(label)
  run.history.noteDelivered(label)
  if (stored === undefined && !mustReplay) run.noteEvent("delivered", race.path, "beforeWork")
  // This replay has run the race again, although a winner is stored. It must have come to the same result.
  if (
    stored?.mustReplay !== true ||
    ("cause" in value ? "cause" in stored.value : Equal.equals(stored.value, { value: value.value }))
  )
    return
  const text = `${run.label} has stalled, because ${describe(label)} has a different result than before. Its branches have compensations, so each replay runs them. Nothing is lost. Roll back, or compute that result in a step`
  return yield* run.abandon(Cause.fail(new Error(text)))
})

/** The latest time that a `Date` can have, in milliseconds. */
const endOfTime = 8.64e15

/** Notes when a durable sleep ends, unless the journal has that time already. It is stored once the sleep may begin. */
export const scheduleClock = Effect.fnUntraced(function* (run: WorkflowRun, clock: DurableClock.DurableClock) {
  const name = storedNameOf(run, clock.deferred.name)
  // A transaction can't sleep durably. `deferredResult`, which Effect calls next, refuses that.
  if (isInTransaction(yield* Effect.context())) return
  yield* run.patches.admit(labelOf("signal", name))
  const at = yield* run.guard(now)
  const value = Math.min(Math.ceil(at + Duration.toMillis(clock.duration)), endOfTime)
  if (run.journal.has("clock", name)) return
  const failed = isBackoff(labelOf("signal", name)) && run.failures.latestOf(run.coroutineOf(yield* Effect.fiber))
  run.unclaimed.newClocks.set(name, { at, value, ...(failed && { failed }) })
})
