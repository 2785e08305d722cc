/**
 * The main loop of a run. Whenever all fibers of the workflow are blocked, it asks `decide.ts` for a *decision*, such
 * as starting a step or passing on a result, and carries it out. `phases.ts` calls it for the workflow's function, and
 * for each compensation.
 *
 * The loop also decides when to store the journal. Each change of the journal has an urgency: `now` is stored before
 * the next decision, `beforeWork` before any work starts or the run waits, and `later` with some later commit. So
 * nothing outside the process can depend on a change that a crash would lose.
 */
import { Clock } from "effect/Clock"
import * as Effect from "effect/Effect"
import type * as Scope from "effect/Scope"
import { knownStoreMillis } from "../../../backend/time/storeTime.ts"
import type { AnyFiber } from "../../../stm/interop/fibers.ts"
import { Store } from "../../../stm/store/Store.ts"
import { Slot } from "../../jobs/worker/LentSlots.ts"
import { tracked } from "../../../data/leases/LocalWork.ts"
import { isTimer, labelIn, labelOf } from "../stored/entries.ts"
import { now, WorkflowFailed } from "../stored/Executions.ts"
import { describe } from "../stored/timeline.ts"
import { wakesByItself } from "./Coroutine.ts"
import type { Decision } from "./decisions/Decision.ts"
import { decide } from "./decisions/decide.ts"
import { interruptPath, replayNextEvent } from "./decisions/replay.ts"
import { isPinned, mayBeBehind } from "./decisions/waitOrSuspend.ts"
import { awaitedLabels, unfinishedSteps } from "./decisions/waitStatus.ts"
import { lacksCompensations, stallAt } from "./stalls.ts"
import { isInCleanup } from "./UnclaimedWork.ts"
import { hasFault, isCancelled, isPlainStep, type Wait } from "./Wait.ts"
import { asEngine, reportWait, type WorkflowRun } from "./WorkflowRun.ts"

type Action = Effect.Effect<unknown, unknown, Store | Scope.Scope>

/**
 * A run that only waits for steps begins to watch its inbox for an interrupt after this many milliseconds. Most steps
 * end sooner, and so save the cost of that watch.
 */
const watchAfterMillis = 1_000

/** A dry run waits this many milliseconds for a promise in the function. */
const maxDryWaitMillis = 5_000

/** The decisions that a dry run carries out, because they neither start work nor use the store. */
const dryDecisions = new Set<Decision["_tag"]>([
  "deliver",
  "drop",
  "skip",
  "pass",
  "discardEvent",
  "skipEvents",
  "interruptCoroutine",
  "interruptFunction",
  "release",
  "releaseAll",
  "stallAtNew"
])

/**
 * Returns a failure if the journal would exceed its limits with `added` more entries. The limits apply only in the
 * state `running`, so that an `interrupt` can still run handlers and compensations, and end the execution.
 */
const checkJournalLimits = ({ journal, label, shared, state }: WorkflowRun, added: number): Action | undefined => {
  const hasTooMany = journal.size + added > shared.maxJournalEntries
  if (state._tag !== "running" || (!hasTooMany && journal.bytes <= shared.maxJournalBytes)) return undefined
  const [what, limit] = hasTooMany
    ? (["too many steps, sleeps, signals and children", "maxJournalEntries"] as const)
    : ([`a journal of ${journal.bytes} bytes`, "maxJournalBytes"] as const)
  const message = `${label} has ${what} (${limit} is ${shared[limit]}). It has stopped, and keeps what it has done. Raise ${limit} and resume it, or interrupt it. Let a long loop continue in a new execution, and keep large results in a collection`
  return Effect.fail(new WorkflowFailed({ message }))
}

/**
 * Whether the journal must be stored before the run starts work or waits. If there are several waits, even changes that
 * are not urgent must be stored. One of them may be the start of a sleep. If the process crashed during a long step,
 * that sleep would otherwise begin anew.
 */
const mustSave = ({ hasRivals, journal, owned }: WorkflowRun): boolean =>
  journal.hasUnsaved(hasRivals ? "later" : "beforeWork") || owned.namesIn("released").length > 0

/**
 * Starts the work of some waits. If something must be stored first, this only makes that commit, and the loop then
 * decides again. Children and queued items are started by that commit itself.
 */
const start = (run: WorkflowRun, waits: ReadonlyArray<Wait>): Action | undefined => {
  const { compensationLog, journal, storage } = run
  for (const wait of waits) {
    compensationLog.open(wait)
    run.unclaimed.noteStart(wait.kind, wait.name, wait.coroutine)
    // The entry `started` lets a later run know that a plain step may have taken effect before a crash. It costs an
    // extra commit, so it is written only if the execution has something to compensate.
    const mustMark = isPlainStep(wait) && run.state._tag !== "finalizing" && compensationLog.hasWork
    if (mustMark && journal.get("started", wait.name)?.value !== "running")
      journal.put("started", wait.name, { at: run.nowMillis, value: "running" }, "beforeWork")
  }
  const commands = waits.flatMap(({ work }) => (work?._tag === "outside" ? [work.start] : []))
  if (storage.isShownAsleep) commands.push(...storage.announceAwake())
  // The commit of a transactional step may also store the unsaved changes, but only if they are few and small.
  const fitsStepCommit = waits[0]!.work?._tag !== "transactional" || storage.fitsAnyCommit
  if (commands.length > 0 || mustSave(run) || !fitsStepCommit) return storage.save(commands)
  for (const wait of waits) {
    if (wait.work === undefined || wait.work._tag === "outside") continue
    wait.state = { _tag: "running" }
    wait.fiber = wait.work.start(wait)
  }
  return undefined
}

/**
 * Updates the journal entry `overdue`, which names work that should stop but still runs. `weft problems` reports it
 * after `settleTime`.
 */
const noteOverdueWork = (run: WorkflowRun): void => {
  const { journal, owned, state } = run
  const [wait] = state._tag === "stopping" ? unfinishedSteps(run) : [...run.waits.values()].filter(isCancelled)
  const [name] = owned.namesIn("released", "stopping")
  const label = wait?.label ?? (name && labelOf("signal", name))
  if (label === undefined) journal.remove("overdue", "", "later")
  else if (journal.get("overdue")?.value !== label)
    journal.put("overdue", "", { at: run.nowMillis + run.shared.settleMillis, value: label }, "later")
}

/**
 * Stores which signals, races and waits for data have begun. After a later deploy, `patched` may need to know
 * (`Patches.ts`).
 */
export const noteAwaited = ({ journal, nowMillis: at, unclaimed, waits }: WorkflowRun): void => {
  for (const wait of waits.values()) {
    if (unclaimed.held.has(wait)) continue
    const { label, name, path, state, work } = wait
    const own = (work === undefined && !isTimer(name)) || state._tag === "waitsForData" ? [label] : []
    for (const each of [...path.slice(0, -1).map(labelIn), ...own])
      if (!journal.has("awaited", each)) journal.put("awaited", each, { at, value: null }, "later")
  }
}

const watchInbox = ({ storage }: WorkflowRun): Action => {
  storage.inbox = "watched"
  return Effect.forkScoped(storage.watchInbox)
}

/**
 * Waits in this process until something changes, but at most until `untilMillis`. Once the wait has lasted
 * `watchAfterMillis`, this first stores all changes, and starts to watch the inbox.
 */
const wait = (run: WorkflowRun, fiber: AnyFiber, untilMillis: number): Action => {
  const { journal, nowMillis, storage } = run
  if (mustSave(run)) return storage.save()
  const watchFromMillis = run.lastEventMillis + watchAfterMillis
  const isLongWait = nowMillis >= watchFromMillis
  if (isLongWait) noteOverdueWork(run)
  if (isLongWait && journal.hasUnsaved("later")) return storage.save()
  if (isLongWait && storage.isShownAsleep) return storage.save(storage.announceAwake())
  const expectsSignal =
    run.waits.size === 0
      ? run.owned.namesIn("stopping").length > 0
      : [...run.waits.values()].some(({ kind, name }) => kind === "signal" && !isTimer(name))
  if ((isLongWait || expectsSignal) && storage.inbox !== "watched") return watchInbox(run)
  if (storage.inbox === "read") storage.inbox = "unknown"
  return run.nextChange(fiber, Math.min(untilMillis, isLongWait ? Infinity : watchFromMillis) - nowMillis)
}

/** An execution that goes on to wait has caught its defect, unless a cleanup or a cancelled wait holds that up. */
const releaseSparedIfCaught = ({ owned, waits }: WorkflowRun): void => {
  if (!waits.values().some((it) => isCancelled(it) || isInCleanup(it.coroutine))) owned.releaseSpared()
}

/**
 * Like `wait`, but another execution may use the run's slot in the worker meanwhile. This replaces a suspension, so it
 * first stores what a suspension would, and shows in the job's progress what the run waits for.
 */
const lend = (run: WorkflowRun, fiber: AnyFiber, untilMillis: number): Action => {
  const { journal, nowMillis, storage } = run
  releaseSparedIfCaught(run)
  noteOverdueWork(run)
  noteAwaited(run)
  const announcement = storage.announceSleep({ untilMillis, waitsFor: awaitedLabels(run) })
  if (announcement.length > 0 || mustSave(run) || journal.hasUnsaved("later")) return storage.save(announcement)
  if (storage.inbox !== "watched") return watchInbox(run)
  const pinnedUntil = isPinned(run) ? asEngine(storage.untilInterrupted, run.shared) : undefined
  const returned = run.slot.lend(run.nextChange(fiber, untilMillis - nowMillis), pinnedUntil)
  return Effect.map(tracked(Store, "sleeping", returned), (hasSlot) => void (run.hasSlot = hasSlot))
}

/** Like `wait`, for a signal or a child that is expected soon. It commits nothing that a wait for a step would not. */
const keep = (run: WorkflowRun, fiber: AnyFiber, untilMillis: number): Action => {
  const { nowMillis, promptWaits, storage } = run
  if (mustSave(run)) return storage.save()
  if (storage.inbox !== "watched") return watchInbox(run)
  const change = Effect.map(run.nextChange(fiber, untilMillis - nowMillis), (hasCome) => {
    if (!hasCome) promptWaits.noteVainStay()
    else if (storage.inbox === "hasNews") promptWaits.notePrompt()
    return hasCome
  })
  return Effect.map(
    run.slot.keep(change, () => run.changed()),
    (mayGoOn) => {
      run.hasSlot = mayGoOn
      if (storage.inbox !== "hasNews") return
      if (mayGoOn) reportWait(run, Math.max(0, run.shared.store.engine.nowMillis() - run.lastEventMillis))
      // The news stays in the inbox, as it would for a suspended execution. The suspension finds it there.
      else storage.inbox = "read"
    }
  )
}

const interruptFunction = (run: WorkflowRun): void => {
  run.noteEvent("delivered", interruptPath, "beforeWork")
  if (run.state._tag === "finalizing") return
  if (mayBeBehind(run)) run.noteUnknownStep()
  if (run.state._tag !== "collecting") run.state = { _tag: "unwinding" }
  run.coroutines.reason = "failed"
  for (const { fiber, step } of run.coroutines.roots) if (step === undefined) fiber.interruptUnsafe()
}

const stopsEarly = (run: WorkflowRun) => {
  const [first] = run.waits.values()
  return Effect.fail(lacksCompensations(run, `It stops at ${first ? describe(first.label) : "a wait of its own"}`))
}

const decideNow = (run: WorkflowRun): Decision => {
  run.unclaimed.review(replayNextEvent(run) !== undefined)
  return decide(run)
}

const applyDecision = (run: WorkflowRun, fiber: AnyFiber, decision: Decision): Action | void => {
  switch (decision._tag) {
    case "deliver":
      return run.deliver(decision.wait, decision.entry, decision.isLogged)
    case "drop":
      return run.drop(decision.wait, decision.isLogged)
    case "skip":
      return run.skip(decision.wait)
    case "pass":
      return run.pass(decision.wait)
    case "abort":
      decision.wait.state = { _tag: "aborting" }
      run.giveUp(decision.wait)
      run.coroutines.reason = "lost"
      return decision.wait.fiber!.interruptUnsafe()
    case "release":
      return run.owned.release(decision.wait.name)
    case "releaseAll":
      return run.owned.releaseAll()
    case "discardEvent":
      return run.history.discard(decision.wait.id)
    case "skipEvents":
      return run.history.skipUntil(decision.until)
    case "interruptCoroutine":
      return run.coroutines.interrupt(decision.coroutine)
    case "interruptFunction":
      return interruptFunction(run)
    case "readInbox":
      return checkJournalLimits(run, 0) ?? run.storage.readInbox
    case "start":
      return checkJournalLimits(run, decision.waits.length) ?? start(run, decision.waits)
    case "wait":
      return wait(run, fiber, decision.untilMillis)
    case "keep":
      return keep(run, fiber, decision.untilMillis)
    case "lend":
      return checkJournalLimits(run, 0) ?? lend(run, fiber, decision.untilMillis)
    case "stall":
      return Effect.andThen(run.storage.save(), stopsEarly(run))
    case "stallAtNew":
      return stallAt(run, run.unclaimed.holding(decision.wait), decision.wait)
    case "suspend":
    case "handOver":
      // Stop the released children and items first. Only that commit tells whether they end immediately, or the
      // execution must wait for their outcomes.
      if (decision._tag === "suspend") releaseSparedIfCaught(run)
      if (run.owned.namesIn("released").length > 0) return run.storage.save()
      run.hasLeftEarly = decision._tag === "handOver"
      return checkJournalLimits(run, 0) ?? suspend(run)
  }
}

const suspend = (run: WorkflowRun): Action => {
  noteOverdueWork(run)
  run.state = { _tag: "closed" }
  return warnOfRepeatedStep(run)
}

/** Warns if the run suspends because of a wait inside a step. */
const warnOfRepeatedStep = (run: WorkflowRun): Action => {
  const waits = [...run.waits.values()]
  const nested = waits.findLast(({ coroutine }) => coroutine.step !== undefined)
  if (nested === undefined || run.stopped.isOpen() || waits.some(hasFault)) return Effect.void
  return run.warnOnce(
    `suspends inside ${describe(nested.coroutine.step!.label)}, to wait for ${describe(nested.label)}. That step will start again, and repeat its calls. End the step before a signal, a child or a sleep of more than an hour`,
    "suspends inside a step"
  )
}

/**
 * Like `drive`, for a dry run. It repeats the stored outcomes, and returns `false` at the first decision that would do
 * more. The run stays open then, so that the caller can see how far it has got.
 */
const driveDry = Effect.fnUntraced(function* (run: WorkflowRun, isDone: () => boolean) {
  const fiber = yield* Effect.fiber
  while (true) {
    run.storage.knownMillis = run.nowMillis = Math.max(run.nowMillis, yield* now)
    const { coroutines, instance, state } = run
    if (state._tag === "closed") return state.broken === undefined ? false : yield* Effect.failCause(state.broken)
    let untilMillis = Infinity
    if (coroutines.isQuiet) {
      if (instance.suspended || isDone()) return !instance.suspended
      const decision = decideNow(run)
      if (decision._tag === "stall") return yield* stopsEarly(run)
      if (dryDecisions.has(decision._tag)) {
        yield* applyDecision(run, fiber, decision) ?? Effect.void
        continue
      }
      if (coroutines.absent().length === 0) return false
      if (decision._tag === "wait") untilMillis = decision.untilMillis
      else if (!coroutines.absent().some(wakesByItself)) return false
    }
    const lastMillis = run.lastEventMillis + maxDryWaitMillis
    if (run.nowMillis >= lastMillis) return false
    yield* run.nextChange(fiber, Math.min(untilMillis, lastMillis) - run.nowMillis)
  }
})

/**
 * Carries out decisions until `isDone`, and returns `true`. Returns `false` if the run can only wait, and has closed.
 */
export const drive = Effect.fnUntraced(function* (run: WorkflowRun, isDone: () => boolean) {
  if (run.isDry) return yield* driveDry(run, isDone)
  const fiber = yield* Effect.fiber
  run.slot = fiber.getRef(Slot)
  const [{ capabilities }, clock] = [run.shared.store.engine.backend, fiber.getRef(Clock)]
  while (true) {
    run.nowMillis = Math.max(run.nowMillis, knownStoreMillis(capabilities, clock) ?? (yield* now))
    const { instance, journal, state, storage } = run
    if (state._tag === "closed") return state.broken === undefined ? false : yield* Effect.failCause(state.broken)
    if (journal.hasUnsaved("now")) yield* storage.saveOrPostpone()
    else if (!run.coroutines.isQuiet) yield* run.nextChange(fiber)
    else if (storage.inbox === "hasNews") yield* storage.readInbox
    // The workflow's own code has called `Workflow.suspend`.
    else if (instance.suspended && state._tag !== "stopping" && state._tag !== "collecting") yield* suspend(run)
    else if (isDone()) return true
    else if (storage.isAhead) yield* storage.savePostponed()
    else {
      const action = applyDecision(run, fiber, decideNow(run))
      if (action !== undefined) yield* action
    }
  }
})
