/**
 * Decides what a run does when all its coroutines are blocked. It only reads the run; `drive.ts` makes the move.
 *
 * `decide` tries these rules in order, and the first that applies gives the move:
 * - Repeat the next event of the history.
 * - Bring a cancelled wait closer to its end.
 * - Give a wait an outcome that is there.
 * - If the execution was interrupted, interrupt its function.
 * - Start work.
 * - Wait in this process, or suspend.
 *
 * The *function* is the body of the workflow. A wait is *cancelled* if its coroutine is interrupted or about to be, and
 * has *settled* once its work no longer runs. An *arrival* is a signal, the end of a sleep, or the outcome of a child.
 * A *lone* step ran while the run had no other wait, and so needs no event in the history.
 *
 * The *state* of a run is `running` at first. It is `stopping` once an interrupt of the execution has arrived, until
 * the function is interrupted. It is `collecting` if an earlier run has begun to undo the execution: the function is
 * then replayed only to register its compensations. A *plain* step is one that is no transaction. An *inner* wait is
 * one that the code of a step has asked for.
 */
import * as Latch from "effect/Latch"
import { isInterruptible } from "../../../stm/interop/fibers.ts"
import { type Entry, isFailure, isTimer, labelOf, type Path } from "../stored/entries.ts"
import type { Coroutine, OuterStep } from "./Coroutine.ts"
import { idOf, type StoredEvent } from "./History.ts"
import { type HeadStart, isCancelled, type Wait } from "./Wait.ts"
import type { WorkflowRun } from "./WorkflowRun.ts"

/**
 * What the run does next. `isLogged` says that the history may need an event for the move.
 * - `give`: ends a wait with its outcome. `drop`: ends a cancelled wait without one.
 * - `skip`: lets the function pass a step that does not run, on the way to its compensations.
 * - `start`: starts the work of some waits. `abort`: interrupts a step that runs.
 * - `release`, `releaseAll`: stop children and queued items (`OwnedWork.ts`).
 * - `revive`: discards the stored event of a wait, because that event no longer fits.
 * - `passHistory`: gives up on the stored events before a position, because today's code does not ask for them.
 * - `wait`: stays in this process until something changes. `lend`: does so without a place in the worker.
 * - `suspend`: ends the run, and a later run goes on. `leave`: does so although the run has more to do.
 * - `stall`: fails the job, because the code lacks a compensation that must run.
 */
export type Move =
  | { readonly _tag: "give"; readonly wait: Wait; readonly entry: Entry; readonly isLogged: boolean }
  | { readonly _tag: "drop"; readonly wait: Wait; readonly isLogged: boolean }
  | { readonly _tag: "skip" | "abort" | "release" | "revive"; readonly wait: Wait }
  | { readonly _tag: "interruptCoroutine"; readonly coroutine: Coroutine }
  | { readonly _tag: "passHistory"; readonly until: number }
  | { readonly _tag: "start"; readonly waits: ReadonlyArray<Wait> }
  | { readonly _tag: "wait" | "lend"; readonly untilMillis: number }
  | { readonly _tag: "readInbox" | "releaseAll" | "interruptFunction" | "stall" | "suspend" | "leave" }

/** The event in which the function gets the interrupt of its execution. */
export const stopPath: Path = [`${labelOf("interrupt", "")}#1`]
const stopId = idOf(stopPath)

/**
 * How many milliseconds a run waits for an absent coroutine, which may still ask for a signal that has come earlier
 * than the next one to give.
 */
const patienceMillis = 1_000

/**
 * A run stays for sleeps of so many milliseconds in all, because a suspension would cost four commits and a replay.
 * Without a limit on the sum, a loop of short sleeps would keep other executions from running.
 */
const maxSleepInRunMillis = 1_000

/**
 * A run whose journal has more than `minEntries` stays for each sleep of up to `maxMillis`, and lends its place. If each
 * round of a loop caused a replay, the cost would grow with the square of their number.
 */
const longJournal = { minEntries: 60, maxMillis: 60_000 }

/**
 * A parent with more than `minChildren` children does not suspend at once, but waits for the next child to end:
 * `millisEach` for each child that it has, up to `maxMillis`. If the end of each child caused a replay, the cost would
 * grow with the square of their number.
 */
const linger = { minChildren: 16, millisEach: 25, maxMillis: 60_000 }

/** Most steps that one run skips to reach its compensations (`skipNewStep`). A loop could ask for ever more of them. */
const maxSkips = 100

const waitUntil = (run: WorkflowRun, untilMillis: number): Move | undefined =>
  run.nowMillis < untilMillis ? { _tag: "wait", untilMillis } : undefined

/** Returns when the sleep of a wait ends, if it is one. */
export const dueOf = ({ journal }: WorkflowRun, { kind, name }: Wait): number | undefined =>
  kind === "signal" ? journal.get("clock", name)?.value : undefined

/**
 * Returns the journal entry that answers a wait, if there is one. For the start of a child, the entry of an earlier
 * start does not count if that child was stopped since: it must be started anew.
 */
const entryOf = (run: WorkflowRun, wait: Wait): Entry | undefined => {
  const isStopped = wait.kind === "owned" && (run.owned.stateOf(wait.name) ?? "running") !== "running"
  const startsAnew = isStopped && run.history.eventOf(wait.id) === undefined && allowsWork(run, wait)
  return startsAnew ? undefined : run.journal.get(wait.kind, wait.name)
}

/**
 * Returns the entry that answers a wait. For a sleep that is due by `millis`, makes up an entry with the time of its
 * end.
 */
const answerTo = (run: WorkflowRun, wait: Wait, millis = run.storage.knownMillis): Entry | undefined => {
  if (wait.state._tag !== "idle") return undefined
  const due = dueOf(run, wait)
  const rung = due !== undefined && due <= millis ? { at: due, value: { value: null } } : undefined
  return entryOf(run, wait) ?? rung
}

const hasAbsent = (run: WorkflowRun, step?: OuterStep): boolean =>
  run.coroutines.absent(step).some((it) => it.isAwaited)

/**
 * Whether a step is doing something now. A step that only waits for data is not. Neither is one whose inner waits are
 * all unanswered. Signals that came at or after `before` don't count as answers.
 */
const isInFlight = (run: WorkflowRun, wait: Wait, before = Infinity): boolean => {
  const { _tag } = wait.state
  if (_tag !== "running" && _tag !== "aborting") return _tag === "committing"
  if (wait.innerWaits === 0 || hasAbsent(run, wait)) return true
  const isAnswered = (inner: Wait) =>
    (answerTo(run, inner)?.at ?? Infinity) < (inner.kind === "signal" ? before : Infinity)
  const isBusy = (inner: Wait) => isInFlight(run, inner, before) || canStart(run, inner) || isAnswered(inner)
  return [...run.waits.values()].some((inner) => inner.coroutine.step === wait && isBusy(inner))
}

/**
 * Whether new work may start for a wait. An execution that is stopping starts no new step. But a step that already runs
 * may finish, so its inner waits may start work.
 */
export const allowsWork = ({ state: { _tag } }: WorkflowRun, wait: Wait): boolean =>
  _tag !== "closed" &&
  !isCancelled(wait) &&
  (wait.coroutine.step !== undefined || (_tag !== "stopping" && _tag !== "collecting"))

/**
 * Whether a plain step was running when an earlier run crashed. It may have taken effect, so it must run again to its
 * end before anything is undone.
 */
const mustSettle = ({ journal }: WorkflowRun, { interruption, kind, name }: Wait): boolean =>
  kind === "step" &&
  journal.get("begun", name)?.value === "running" &&
  interruption !== "lost" &&
  !journal.has("interrupt", "unsafe")

/**
 * Whether a child or an item can't be started now, because an earlier start of it has not stopped yet. Detaching a
 * child that runs is allowed.
 */
const isTaken = ({ owned }: WorkflowRun, { kind, name }: Wait): boolean => {
  const state = owned.stateOf(name) ?? "stopped"
  return state === "running" ? kind !== "detached" : state !== "stopped"
}

const isUnstarted = (run: WorkflowRun, wait: Wait): boolean =>
  wait.work !== undefined &&
  wait.state._tag === "idle" &&
  entryOf(run, wait) === undefined &&
  run.history.eventOf(wait.id)?.how !== "dropped" &&
  !isTaken(run, wait)

const canStart = (run: WorkflowRun, wait: Wait): boolean =>
  isUnstarted(run, wait) && (allowsWork(run, wait) || mustSettle(run, wait))

/**
 * Returns the move that starts the work of those waits that may start. Waits with one name share their work, so only
 * the first starts it.
 */
const start = (run: WorkflowRun, waits: ReadonlyArray<Wait>): Move | undefined => {
  const wanted = waits.filter((wait) => canStart(run, wait))
  if (wanted.length === 0) return undefined
  const names = new Set([...run.waits.values()].flatMap(({ name, state }) => (state._tag === "idle" ? [] : name)))
  // Keep a wait only if its name is new: adding the name makes the set grow.
  const firsts = wanted.filter(({ name }) => names.size < names.add(name).size)
  return firsts.length === 0 ? undefined : { _tag: "start", waits: firsts }
}

/**
 * Returns the move that ends a wait whose outcome is there. A coroutine whose interruption is deferred still gets a
 * success, so that Effect registers its compensation.
 */
const endOf = (wait: Wait, entry: Entry, isLogged: boolean): Move =>
  wait.interruption !== undefined || (isFailure(entry) && isCancelled(wait))
    ? { _tag: "drop", wait, isLogged }
    : { _tag: "give", wait, entry, isLogged }

/**
 * Inside `withCompensation`, the interruption of a coroutine is held back (`CompensationLog.ts`). Returns the move that
 * delivers such an interruption. That is allowed once neither the coroutine nor its descendants have a wait left, and
 * none of them is about to register the compensation for a success.
 */
const endDeferral = (run: WorkflowRun): Move | undefined => {
  if (run.coroutines.deferred.size === 0) return undefined
  const hasSuccess = (coroutine: Coroutine) =>
    run.compensationLog.around(coroutine).some(({ labels }) => labels.size > 0)
  const waiting = Array.from(run.waits.values(), ({ coroutine }) => coroutine).filter(
    (it) => it.deferred ?? it.outerCompensations[0]
  )
  const busy = new Set([...waiting, ...run.coroutines.absent().filter(hasSuccess)].flatMap(({ ancestry }) => ancestry))
  const coroutine = [...run.coroutines.deferred].find((each) => !busy.has(each) || !run.compensationLog.isInside(each))
  return coroutine && { _tag: "interruptCoroutine", coroutine }
}

/** The waits that have no stored event. */
const freshWaits = ({ history, waits }: WorkflowRun): ReadonlyArray<Wait> =>
  [...waits.values()].filter(({ id }) => history.eventOf(id) === undefined)

/** Returns the move that repeats a stored event, if its wait is ready for it. */
const repeat = (run: WorkflowRun, event: StoredEvent): Move | undefined => {
  if (event.id === stopId) {
    // The next event is the interrupt of the function. Lone steps have no events, so the function may not yet have come
    // as far as it was at that interrupt. Their stored outcomes are given first.
    const fresh = freshWaits(run).filter((wait) => entryOf(run, wait)?.unwinds !== true)
    return giveStep(run, fresh, false) ?? skipNewStep(run, fresh) ?? { _tag: "interruptFunction" }
  }
  const wait = run.waits.get(event.id)
  if (wait === undefined || event.how === "asked") return undefined
  if (event.how === "dropped") return isCancelled(wait) ? { _tag: "drop", wait, isLogged: true } : undefined
  const entry = answerTo(run, wait, Infinity)
  if (entry === undefined) return { _tag: "revive", wait }
  // In the earlier run, the coroutine was interrupted before it got this outcome, perhaps by a timer such as
  // `Effect.timeout`. In this replay it is not interrupted yet. So wait for that timer, instead of giving the outcome
  // first.
  const isEarly = event.how === "late" && !isCancelled(wait) && run.coroutines.absent().length > 0
  const latestMillis = run.lastEventMillis + (entry.took ?? 0) + run.shared.settleMillis
  return (isEarly ? waitUntil(run, latestMillis) : undefined) ?? endOf(wait, entry, true)
}

/**
 * Returns a move that waits for an absent coroutine, if there is one. Usually the run waits only `patienceMillis`. It
 * waits up to `settleTime` if it needs the coroutine: for the next event of the history, or for a compensation that is
 * still missing.
 */
const waitForAbsent = (run: WorkflowRun): Move | undefined => {
  const isExpected = (run.history.next?.how ?? "given") !== "given"
  if (isExpected ? run.coroutines.absent().length === 0 : !hasAbsent(run)) return undefined
  const isNeeded = isExpected || run.compensationLog.missing.length > 0
  return waitUntil(run, run.lastEventMillis + (isNeeded ? run.shared.settleMillis : patienceMillis))
}

/**
 * An execution that is being undone starts no new step, such as one that a deploy has added. But the replay may have to
 * get past that step to register a missing compensation. If the step returns nothing, the returned move skips it.
 */
const skipNewStep = (run: WorkflowRun, waits: ReadonlyArray<Wait>): Move | undefined => {
  const isVoid = ({ work }: Wait) => work !== undefined && work._tag !== "outside" && work.isVoid
  const wait = waits.find((it) => isVoid(it) && isUnstarted(run, it) && !canStart(run, it) && !isCancelled(it))
  return wait && run.skipped.length < maxSkips && run.compensationLog.missing.length > 0
    ? { _tag: "skip", wait }
    : undefined
}

const earliest = <A>(all: Iterable<A>, rank: (each: A) => number | undefined): A | undefined => {
  let [best, lowest]: [A | undefined, number] = [undefined, Infinity]
  for (const each of all) {
    const value = rank(each) ?? Infinity
    if (value < lowest) [best, lowest] = [each, value]
  }
  return best
}

/**
 * Gives the earliest outcome of a step. Steps go before signals that the run has not given yet, because a step has
 * already taken effect.
 */
const giveStep = (run: WorkflowRun, waits: ReadonlyArray<Wait>, isLogged: boolean): Move | undefined => {
  const wait = earliest(waits, (each) => (each.kind === "signal" ? undefined : answerTo(run, each)?.at))
  return wait && endOf(wait, answerTo(run, wait)!, isLogged)
}

/**
 * Handles a *gap* in a replay: no coroutine is ready for the next stored event. The coroutine that the event is for may
 * be absent. Or it may be waiting for a step that has no event: a lone step, or one that a deploy has added. The run
 * first waits for that coroutine, or ends that step, and holds back the later events meanwhile. If nothing of this
 * helps, it gives up on the events that nobody asks for. `fresh` are the waits without a stored event.
 */
const crossGap = (run: WorkflowRun, fresh: ReadonlyArray<Wait>): Move | undefined => {
  const { history } = run
  const stored = [...run.waits.keys(), stopId].flatMap((id) => history.eventOf(id) ?? [])
  const later = earliest(stored, (event) => repeat(run, event) && event.position)
  if (later !== undefined && later.position < (history.next?.position ?? Infinity)) return repeat(run, later)
  if (history.next === undefined) return undefined
  // If the next event is `asked`, wait for the absent coroutine before giving any step without an event. Such a step
  // must have ended after that coroutine came back. Otherwise it would not have been lone, and would have an event.
  const ready =
    (history.next.how === "asked" ? waitForAbsent(run) : undefined) ??
    settle(run, fresh, later === undefined) ??
    giveStep(run, fresh, later === undefined) ??
    waitForAbsent(run)
  if (ready !== undefined) return ready
  if (later === undefined)
    return run.coroutines.absent().length > 0 ? { _tag: "passHistory", until: Infinity } : undefined
  const isBusy = fresh.some((wait) => isInFlight(run, wait))
  // Don't restart a stopped child here. The events after the gap may stop it again, its end would wake the execution
  // for another replay, and that replay would restart it once more.
  const added = fresh.filter(({ name }) => run.owned.stateOf(name) !== "stopped")
  return (
    start(run, added) ??
    skipNewStep(run, fresh) ??
    (isBusy ? waitUntil(run, run.lastEventMillis + run.shared.settleMillis) : undefined) ?? {
      _tag: "passHistory",
      until: later.position
    }
  )
}

/** Returns how a cancelled wait comes closer to its end, or `undefined` while its work must go on. */
const settleOne = (run: WorkflowRun, wait: Wait, isLogged: boolean): Move | undefined => {
  const { interruption, name, state, work } = wait
  const drop: Move = { _tag: "drop", wait, isLogged }
  if (state._tag === "committing" || state._tag === "aborting") return undefined
  if (state._tag === "running" || state._tag === "waitsForData") {
    const goesOn = work?._tag === "plain" && interruption !== "lost" && !isTimer(name) && isInFlight(run, wait)
    return goesOn ? undefined : { _tag: "abort", wait }
  }
  // The wait has broken a rule (`fault`). Losing a race must not hide that, so only an interrupt of the execution drops
  // it. A journal entry with its name is not used either, because that may belong to another wait.
  if (state._tag === "paused" && state.fault !== undefined)
    return run.journal.has("interrupt") && !mustSettle(run, wait) ? drop : undefined
  const entry = run.journal.get(wait.kind, name)
  if (entry !== undefined) return endOf(wait, entry, isLogged)
  if (mustSettle(run, wait)) return undefined
  // A child inside `withCompensation` may still succeed before it stops, and must be undone then. So the wait stays
  // until the child has ended.
  const owned = work?._tag === "outside" && interruption === undefined ? run.owned.stateOf(name) : undefined
  if (owned === "running") return run.owned.isNeeded(name) ? drop : { _tag: "release", wait }
  return owned === "released" || owned === "stopping" ? undefined : drop
}

/**
 * Returns the next move that brings any cancelled wait closer to its end. Such a wait has *settled* once its work no
 * longer runs.
 */
const settle = (run: WorkflowRun, waits: ReadonlyArray<Wait>, isLogged: boolean): Move | undefined => {
  for (const wait of waits) {
    const move = isCancelled(wait) ? settleOne(run, wait, isLogged) : undefined
    if (move !== undefined) return move
  }
  return undefined
}

/**
 * Returns a head start (see `headStartEnd`) for a step that a crash may have cut off. The step may have been waiting
 * for a signal without the journal knowing that yet. So if a signal has come before `at`, when `timer` ended, and no
 * other coroutine has taken that signal, the step gets time to ask for it.
 */
const leadAfterCrash = (run: WorkflowRun, step: Wait, timer: Wait, at: number): HeadStart | undefined => {
  const { history, journal, startMillis } = run
  if (at > startMillis || step.work?._tag !== "plain") return undefined
  const hasBegun = step.state._tag !== "idle"
  // A replay passes the waits inside finished steps and races, so only their events tell of these.
  const given = new Set(journal.events.flatMap(([how, path]) => (how === "given" ? path.slice(-1) : [])))
  const isUsed = (label: string) => history.wasGiven(label) || given.has(`${label}#1`)
  const mayBeItsOwn = ([name, entry]: readonly [string, Entry]) =>
    entry.at < at && (hasBegun || !isUsed(labelOf("signal", name)))
  if (![...journal.all("signal")].some(mayBeItsOwn)) return undefined
  return { cameMillis: journal.get("clock", timer.name)?.at ?? at, givenMillis: startMillis }
}

/**
 * Returns until when an arrival must be held back for a step, or 0 if not at all. This is the step's *head start*.
 *
 * Suppose that a signal came in time, but the execution ran only after its time limit had passed, too. The step that
 * follows the signal could not begin before now, so the overdue limit would beat it at once. Instead the step gets
 * about as much time as it had between the signal and the limit. `at` is the time of the arrival.
 */
const headStartEnd = (run: WorkflowRun, step: Wait, arrival: Wait, at: number): number => {
  if (step.kind !== "step" || isTimer(step.name) || arrival.coroutine.step !== undefined) return 0
  const lead =
    run.resumed.get(step.name) ??
    (isTimer(arrival.name) ? (step.headStart ?? leadAfterCrash(run, step, arrival, at)) : undefined)
  if (lead === undefined || at > lead.givenMillis || !(canStart(run, step) || isInFlight(run, step, at))) return 0
  return lead.givenMillis + Math.min(Math.max(at - lead.cameMillis, patienceMillis), run.shared.settleMillis)
}

/** Whether a signal has come, or a sleep has ended, before `at`, and no coroutine has asked for it. */
const hasUnasked = ({ history, journal }: WorkflowRun, at: number): boolean => {
  const isUnasked = (name: string) => !history.wasGiven(labelOf("signal", name))
  return (
    [...journal.all("signal")].some(([name, entry]) => entry.at < at && isUnasked(name)) ||
    [...journal.all("clock")].some(([name, { value }]) => value < at && isUnasked(name))
  )
}

/**
 * Whether an arrival with the time `at` may still be given. After an interrupt of the execution, the function gets only
 * what has come before the interrupt. The end of a sleep is also given while steps still run, so that a time limit can
 * end a step that hangs.
 */
const isInTime = (run: WorkflowRun, wait: Wait, at: number): boolean => {
  const { _tag } = run.state
  if ((_tag !== "stopping" && _tag !== "collecting") || wait.coroutine.step || run.history.wasGiven(wait.label))
    return true
  if (_tag === "collecting") return false
  return at <= run.journal.get("interrupt")!.at || (isTimer(wait.name) && stepsToSettle(run).length > 0)
}

/** Gives the earliest of the signals, sleeps and children that coroutines wait for. */
const giveArrival = (run: WorkflowRun, waits: ReadonlyArray<Wait>): Move | undefined => {
  const wait = earliest(waits, (each) => {
    const at = answerTo(run, each)?.at
    return at !== undefined && isInTime(run, each, at) ? at : undefined
  })
  if (wait === undefined) return undefined
  const entry = answerTo(run, wait)!
  // Wait while a transactional step is committing. If the arrival won a race against that step now, the step would
  // write although it has lost.
  if (waits.some(({ state }) => state._tag === "committing")) return waitUntil(run, Infinity)
  const ahead = waits.filter((step) => headStartEnd(run, step, wait, entry.at) > run.nowMillis)
  if (ahead[0] !== undefined) {
    const inner = waits.filter(({ coroutine }) => coroutine.step !== undefined)
    return start(run, [...ahead, ...inner]) ?? waitUntil(run, headStartEnd(run, ahead[0], wait, entry.at))
  }
  // An absent coroutine may come back and ask for something that has arrived earlier, which must be given first.
  const mayBeOvertaken = hasAbsent(run, wait.coroutine.step) && hasUnasked(run, entry.at)
  return (
    (mayBeOvertaken ? waitUntil(run, run.storage.knownMillis + patienceMillis) : undefined) ?? endOf(wait, entry, true)
  )
}

/** The steps that an interrupt waits for. */
export const stepsToSettle = (run: WorkflowRun): ReadonlyArray<Wait> =>
  [...run.waits.values()].filter((it) => !isTimer(it.name) && (isInFlight(run, it) || canStart(run, it)))

/**
 * For an execution that is interrupted or being undone. Stops its children, and waits until its steps have ended and
 * the function has come as far as in earlier runs. Only then does it interrupt the function.
 */
const stop = (run: WorkflowRun, waits: ReadonlyArray<Wait>): Move | undefined => {
  const { _tag } = run.state
  if (_tag !== "stopping" && _tag !== "collecting") return undefined
  if (_tag === "stopping" && run.owned.namesIn("running").length > 0) return { _tag: "releaseAll" }
  if (stepsToSettle(run).length > 0) return undefined
  const last = run.compensationLog.missing.length > 0 ? "stall" : _tag === "stopping" ? "interruptFunction" : "suspend"
  return waitForAbsent(run) ?? skipNewStep(run, waits) ?? { _tag: last }
}

/**
 * Whether an absent coroutine will go on by itself, as after a timer or a promise. One that waits for a semaphore or a
 * queue may not: it may depend on another coroutine, which in turn waits days for a signal.
 */
const comesBack = ({ blockedOn }: Coroutine): boolean => blockedOn === undefined || Latch.isLatch(blockedOn)

/**
 * Whether an absent coroutine keeps the run from suspending. That is so if it will go on by itself. It is also so if it
 * is uninterruptible: a suspension would wait for its end, after having interrupted the coroutine that could wake it.
 */
const keepsRun = (coroutine: Coroutine): boolean =>
  coroutine.isAwaited && (comesBack(coroutine) || !isInterruptible(coroutine.fiber))

/** Whether the run stays for the sleep that ends at `dueMillis`. */
const staysFor = ({ journal, nowMillis, startMillis }: WorkflowRun, dueMillis: number): boolean => {
  let millis = dueMillis - nowMillis
  for (const { at, value } of journal.all("clock").values()) {
    if (at >= startMillis && value <= nowMillis) millis += value - at
    if (millis > maxSleepInRunMillis) return false
  }
  return millis <= maxSleepInRunMillis
}

/**
 * Whether the run lends its place until `dueMillis`, instead of suspending. A paused wait needs the end of the run: its
 * fault is reported then, or the next run starts it again.
 */
const lendsFor = ({ journal, mustLeave, nowMillis, waits }: WorkflowRun, dueMillis: number): boolean =>
  journal.size > longJournal.minEntries &&
  Math.floor(dueMillis - nowMillis) <= longJournal.maxMillis &&
  !mustLeave &&
  ![...waits.values()].some(({ state }) => state._tag === "paused")

/**
 * Nothing can be given or started. Decides whether the run waits in this process, or suspends. `dueMillis` is the end
 * of the next sleep.
 */
const rest = (run: WorkflowRun, waits: ReadonlyArray<Wait>, dueMillis: number): Move => {
  const absent = run.coroutines.absent()
  const isBusy = waits.some((wait) => isInFlight(run, wait)) || absent.some(keepsRun)
  if (isBusy || (absent.length > 0 && run.waits.size === 0 && hasAbsent(run)))
    return { _tag: "wait", untilMillis: dueMillis }
  // A wait is left that an earlier run has dropped, but nothing is going to interrupt it now. So the code has changed,
  // and the stored event is discarded.
  const dropped = [...run.waits.values()].find(({ id }) => run.history.eventOf(id) !== undefined)
  if (dropped !== undefined) return { _tag: "revive", wait: dropped }
  if (staysFor(run, dueMillis)) return { _tag: "wait", untilMillis: dueMillis }
  const children = run.journal.all("owned").size
  const lingers = children > linger.minChildren && run.owned.namesIn("running", "released", "stopping").length > 0
  const stayMillis = Math.max(
    lingers ? Math.min(children * linger.millisEach, linger.maxMillis) : 0,
    absent.length > 0 ? patienceMillis : 0,
    // The function may be waiting for a forked fiber through a queue, as a stream does. If that fiber sleeps and the
    // run suspended, each replay would start the sleep anew. So the run stays for up to `settleTime`.
    hasAbsent(run) && absent.some(comesBack) ? run.shared.settleMillis : 0
  )
  const stay = stayMillis > 0 ? waitUntil(run, Math.min(dueMillis, run.lastEventMillis + stayMillis)) : undefined
  return stay ?? (lendsFor(run, dueMillis) ? { _tag: "lend", untilMillis: dueMillis } : { _tag: "suspend" })
}

/** Returns when the first sleep ends that is due after `afterMillis`, or `Infinity`. */
const firstDue = (run: WorkflowRun, waits: ReadonlyArray<Wait>, afterMillis: number): number =>
  waits.reduce((first, wait) => {
    const due = dueOf(run, wait) ?? Infinity
    return due > afterMillis ? Math.min(first, due) : first
  }, Infinity)

const decide = (run: WorkflowRun): Move => {
  const { history, storage } = run
  const replayed = endDeferral(run) ?? (history.next && repeat(run, history.next))
  if (replayed !== undefined) return replayed
  const waits = freshWaits(run)
  const ended =
    crossGap(run, waits) ?? settle(run, waits, true) ?? giveStep(run, waits, true) ?? giveArrival(run, waits)
  if (ended !== undefined) return ended
  const dueMillis = firstDue(run, waits, storage.knownMillis)
  const mayHaveCome =
    storage.inbox === "unknown" && waits.some(({ name, work }) => work === undefined && !isTimer(name))
  if (dueMillis <= run.nowMillis || mayHaveCome) return { _tag: "readInbox" }
  return stop(run, waits) ?? start(run, waits) ?? rest(run, waits, dueMillis)
}

/**
 * Replaces a move when the worker is shutting down, or the run has lost its place. The steps that run may finish, and may start their inner waits. No
 * other step starts, and the run suspends as soon as it can.
 */
const leave = (run: WorkflowRun, move: Move): Move => {
  const waits = [...run.waits.values()]
  const parts = start(
    run,
    waits.filter(({ coroutine }) => coroutine.step !== undefined)
  )
  if (parts !== undefined) return parts
  const isBusy = waits.some((wait) => isInFlight(run, wait))
  if (move._tag === "wait") return isBusy || run.coroutines.absent().some(keepsRun) ? move : { _tag: "leave" }
  return isBusy ? { _tag: "wait", untilMillis: firstDue(run, waits, run.nowMillis) } : { _tag: "leave" }
}

export const nextMove = (run: WorkflowRun): Move => {
  const move = decide(run)
  const isLeaving = run.mustLeave && run.state._tag !== "collecting"
  return isLeaving && (move._tag === "start" || move._tag === "wait") ? leave(run, move) : move
}
