/**
 * Starts the work that other workers do for an execution: its *children*, which are workflows that it calls, and the
 * *items* that it puts into a `DurableQueue`. The execution *owns* such work, and can stop it, unless a child is
 * *detached*.
 *
 * The last commit of a child or an item sends its outcome as a signal. So a replay of the owner need not read the child
 * or the item, which may have expired by then.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Random from "effect/Random"
import * as Activity from "effect/workflow/Activity"
import * as DurableDeferred from "effect/workflow/DurableDeferred"
import { isInTransaction } from "../../../stm/run/runTransaction.ts"
import * as Tx from "../../../stm/Tx.ts"
import { WorkflowSkipped } from "../results.ts"
import { interruptedChild } from "../run/defects.ts"
import type { Work } from "../run/Wait.ts"
import { asEngine, CurrentStep, beforeCommand, type WorkflowRun } from "../run/WorkflowRun.ts"
import { startEagerly } from "../start.ts"
import { childSignal, labelOf, prefixes, type Ref } from "../stored/entries.ts"
import { now, type OtherPayload, together } from "../stored/Executions.ts"
import type { Item } from "../stored/items.ts"
import type { Schemas } from "../stored/outcomes.ts"
import type { Payload } from "../stored/Payload.ts"
import { commandOf } from "../stored/resume.ts"
import type { InvalidScheduling } from "../stored/scheduling.ts"
import { describe, listOf } from "../stored/timeline.ts"
import { refuseCompensation } from "./insideTransaction.ts"

/**
 * The part of a commit that starts a child which this execution owns, and records that in the journal. `outlives` is as
 * in `Owned`.
 */
const startOwned = Effect.fnUntraced(function* (
  { journal, ref, shared, storage }: WorkflowRun,
  child: Ref,
  payload: Payload,
  outlives: boolean | undefined
) {
  const [name, at] = [childSignal(child), yield* now]
  const started = startEagerly(shared.executions, child, { payload, isChild: true }, (addJob) =>
    shared.executions.startChild(
      child,
      payload,
      { ref, isAwaited: !outlives },
      journal.get("owned", name)?.value,
      addJob
    )
  )
  const isGuessed = !journal.has("owned", name) && (yield* shared.executions.assumeNo(ref, "owned", name))
  const [{ result: value }] = yield* Effect.all([started, storage.prefetch("owned", name)], isGuessed ? {} : together)
  yield* storage.record("owned", name, {
    at,
    value: { state: "running", child, ...(outlives !== undefined && { outlives }) }
  })
  if (value !== undefined) yield* storage.record("signal", name, { at, value })
})

const startDetached = Effect.fnUntraced(function* (run: WorkflowRun, child: Ref, payload: Payload) {
  const { journal, owned, ref, shared, storage } = run
  // This execution has stopped the child earlier. Only an owner can start a stopped child again, so it first restarts
  // the child as its owner, and gives up the ownership below.
  const starter = { ref, isAwaited: false }
  if (owned.stateOf(childSignal(child)) === "stopped")
    yield* shared.executions.startChild(child, payload, starter, journal.get("owned", childSignal(child))?.value)
  if (!(yield* shared.executions.start(child, payload, starter))) yield* shared.executions.disown(child)
  yield* storage.record("detached", childSignal(child), { at: yield* now, value: child })
})

type Refusal = OtherPayload | InvalidScheduling
const refusals = ["OtherPayload", "InvalidScheduling"] as const

/**
 * Returns why a child was refused, and records it if the child ran with another payload. A job truncates a long error
 * message in the middle, so the advice comes last.
 */
const noteRefusal = ({ owned, shared }: WorkflowRun, child: Ref, refusal: Refusal): string => {
  if (refusal._tag === "InvalidScheduling") return refusal.message
  const { difference, work } = refusal
  const text = `Its child ${JSON.stringify(child[0])} ran with a different payload: ${difference}. First check ${listOf(work)}. Nothing ran again. To keep that payload, resume with --keep-payload (keepPayload). To replace it, run ${commandOf(shared.executions, "remove", child)}, and resume. That repeats its steps with the old idempotency keys`
  owned.refusals.push({ child, difference, text })
  return text
}

/**
 * Wraps the start of a child as the `Work` of a wait. If the start is refused, only the waits for that child pause. So
 * steps in flight finish before the execution stops, and no handler of errors or compensation runs.
 */
const workOf = (run: WorkflowRun, child: Ref, start: ReturnType<typeof startOwned>): Work => {
  const pause = (error: Refusal) => {
    const fault = noteRefusal(run, child, error)
    for (const wait of run.waits.values()) if (wait.name === childSignal(child)) wait.state = { _tag: "paused", fault }
  }
  return {
    _tag: "outside",
    start: Effect.catchTag(start, refusals, (error) => Tx.onCommit(Effect.sync(() => pause(error))))
  }
}

/** Starts a child, and does not wait for its end. Inside a transaction, the start joins that transaction. */
export const startChild = Effect.fnUntraced(function* (
  run: WorkflowRun,
  child: Ref,
  payload: Payload,
  isDetached: boolean,
  mayOutlive: boolean
) {
  const [kind, name] = [isDetached ? "detached" : "owned", childSignal(child)] as const
  yield* run.patches.admit(labelOf("signal", name))
  const start = isDetached
    ? startDetached(run, child, payload)
    : startOwned(run, child, payload, mayOutlive || undefined)
  if (isInTransaction(yield* Effect.context())) {
    yield* refuseCompensation(run)
    const state = run.owned.stateOf(name)
    if (state === "released" || state === "stopping") {
      const text = `${run.label} has stalled, because a transaction starts ${describe(labelOf("signal", name))}, which is still stopping. It continues automatically after that`
      return yield* run.abandon(Cause.fail(new Error(text)))
    }
    if (!isDetached) (yield* CurrentStep)?.children.add(name)
    run.unclaimed.noteStart(kind, name, run.coroutineOf(yield* Effect.fiber))
    if (!run.journal.has(kind, name) || (!isDetached && state === "stopped"))
      yield* Effect.andThen(beforeCommand, asEngine(Tx.transact(start), run.shared)).pipe(
        Effect.catchTag(refusals, (error) => Effect.die(new Error(run.halt(noteRefusal(run, child, error))))),
        Effect.orDie
      )
    return
  }
  yield* run.ask({ kind, name, work: workOf(run, child, start) })
  if (!isDetached) run.owned.hold(run.coroutineOf(yield* Effect.fiber), name)
})

export const awaitChild = Effect.fnUntraced(function* (
  run: WorkflowRun,
  schemas: Schemas,
  child: Ref,
  payload: Payload,
  mayOutlive: boolean
) {
  const work = workOf(run, child, startOwned(run, child, payload, mayOutlive ? false : undefined))
  const exit = yield* run.outcome({ kind: "signal", name: childSignal(child), work }, schemas)
  const fullKey = run.journal.get("signal", childSignal(child))?.value.fullKey
  if (fullKey !== undefined) return yield* run.failures.received(Exit.die(new WorkflowSkipped(child, fullKey)))
  const isInterrupted = Exit.isFailure(exit) && Cause.hasInterruptsOnly(exit.cause)
  return yield* isInterrupted ? Effect.die(interruptedChild(child)) : exit
})

/**
 * Takes over an item that the workflow puts into a `DurableQueue`. Returns `false` if the queue is not in the store of
 * the workflows.
 *
 * Effect offers the item again at each replay, and then waits for the item's signal. Here the offer is only remembered.
 * The item is really added when the run starts the work of that wait. So a coroutine that has lost a race adds nothing,
 * and each attempt and each resume gets an item of its own.
 */
export const takeOverItem = Effect.fnUntraced(function* (run: WorkflowRun, item: Item) {
  if (!item.name.startsWith(prefixes.item) || item.store.engine !== run.shared.store.engine) return false
  const [awaited, attempt] = [`${item.name}/${item.id}`, yield* Activity.CurrentAttempt]
  const name = run.aliasOf("signal", awaited) + (attempt === 1 ? "" : `-${attempt}`)
  const start = Effect.gen(function* () {
    const [workflowName, executionId] = run.ref
    const token = new DurableDeferred.TokenParsed({ workflowName, executionId, deferredName: name }).asToken
    // A resume may start an item again while the job of its first start has not ended. So each job gets a random id.
    const id = `${item.id}-${(yield* Random.nextIntBetween(0, 2 ** 48)).toString(36)}`
    yield* item.add(id, Object.assign({}, item.element, { token }))
    yield* run.storage.record("owned", name, { at: yield* now, value: { state: "running", item: [item.queue, id] } })
  })
  run.owned.offers.set(awaited, { kind: "signal", name, work: { _tag: "outside", start } })
  return true
})
