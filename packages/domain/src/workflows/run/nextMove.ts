/**
 * Decides what a run does when all its coroutines are blocked. It only reads the run; `drive.ts` makes the move.
 *
 * The first rule that applies counts: repeat the history, settle what is cancelled, give what has come, stop if the
 * execution is interrupted, start work, and else wait or suspend. `decide` has that order.
 *
 * The *function* is the body of the workflow. A wait is *cancelled* if its coroutine is interrupted or about to be, and
 * has *settled* once its work no longer runs. An *arrival* is a signal, the end of a sleep, or the outcome of a child.
 * A *lone* step ran while the run had no other wait, and so needs no event in the history.
 */
import * as Latch from "effect/Latch"
import { isInterruptible } from "../../interop/fibers.ts"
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
 * - `wait`: stays in this process until something changes. `suspend`: ends the run, and a later run goes on.
 * - `stall`: fails the job, because the code lacks a compensation that must run.
 */
export type Move =
  | { readonly _tag: "give"; readonly wait: Wait; readonly entry: Entry; readonly isLogged: boolean }
  | { readonly _tag: "drop"; readonly wait: Wait; readonly isLogged: boolean }
  | { readonly _tag: "skip" | "abort" | "release" | "revive"; readonly wait: Wait }
  | { readonly _tag: "interruptCoroutine"; readonly coroutine: Coroutine }
  | { readonly _tag: "passHistory"; readonly until: number }
  | { readonly _tag: "start"; readonly waits: ReadonlyArray<Wait> }
  | { readonly _tag: "wait"; readonly untilMillis: number }
  | { readonly _tag: "readInbox" | "releaseAll" | "interruptFunction" | "stall" | "suspend" }

/** The event in which the function gets the interrupt of its execution. */
export const stopPath: Path = [`${labelOf("interrupt", "")}#1`]
const stopId = idOf(stopPath)

/** How long a run waits for an absent coroutine that may ask for something earlier, in milliseconds. */
const patienceMillis = 1_000

/** A sleep that ends within so many milliseconds stays in its run. A suspension would cost four commits and a replay. */
const maxSleepInRunMillis = 1_000

/**
 * A parent with more than `minChildren` children does not suspend at once, but waits for the next child to end:
 * `millisEach` for each child that it has, up to `maxMillis`. If the end of each child caused a replay, the cost would
 * grow with the square of their number.
 */
const linger = { minChildren: 16, millisEach: 25, maxMillis: 60_000 }

/** Most new steps that one run passes on the way to its compensations. A loop could ask for ever more. */
const maxSkips = 100

const waitUntil = (run: WorkflowRun, untilMillis: number): Move | undefined =>
  run.nowMillis < untilMillis ? { _tag: "wait", untilMillis } : undefined

/** Returns when the sleep of a wait ends, if it is one. */
export const dueOf = ({ journal }: WorkflowRun, { kind, name }: Wait): number | undefined =>
  kind === "signal" ? journal.get("clock", name)?.value : undefined

/** Returns the entry of a wait. The start of a child that was stopped since does not answer a new start. */
const entryOf = (run: WorkflowRun, wait: Wait): Entry | undefined => {
  const isStopped = wait.kind === "owned" && (run.owned.stateOf(wait.name) ?? "running") !== "running"
  const startsAnew = isStopped && run.history.eventOf(wait.id) === undefined && allowsWork(run, wait)
  return startsAnew ? undefined : run.journal.get(wait.kind, wait.name)
}

/** Returns the entry that answers a wait, or the end of its sleep if that is due by `millis`. */
const answerTo = (run: WorkflowRun, wait: Wait, millis = run.storage.knownMillis): Entry | undefined => {
  if (wait.state._tag !== "idle") return undefined
  const due = dueOf(run, wait)
  const rung = due !== undefined && due <= millis ? { at: due, value: { value: null } } : undefined
  return entryOf(run, wait) ?? rung
}

const hasAbsent = (run: WorkflowRun, step?: OuterStep): boolean =>
  run.coroutines.absent(step).some((it) => it.isAwaited)

/** Whether a step does something now. One that only waits for data, or for signals that came after `before`, does not. */
const isInFlight = (run: WorkflowRun, wait: Wait, before = Infinity): boolean => {
  const { _tag } = wait.state
  if (_tag !== "running" && _tag !== "aborting") return _tag === "committing"
  if (wait.innerWaits === 0 || hasAbsent(run, wait)) return true
  const isAnswered = (inner: Wait) =>
    (answerTo(run, inner)?.at ?? Infinity) < (inner.kind === "signal" ? before : Infinity)
  const isBusy = (inner: Wait) => isInFlight(run, inner, before) || canStart(run, inner) || isAnswered(inner)
  return [...run.waits.values()].some((inner) => inner.coroutine.step === wait && isBusy(inner))
}

/** Whether the state of the run allows new work for a wait. A step that runs may finish with all its parts. */
export const allowsWork = ({ state: { _tag } }: WorkflowRun, wait: Wait): boolean =>
  _tag !== "closed" &&
  !isCancelled(wait) &&
  (wait.coroutine.step !== undefined || (_tag !== "stopping" && _tag !== "collecting"))

/** Whether a crash has cut off a plain step that must end before anything is undone. */
const mustSettle = ({ journal }: WorkflowRun, { interruption, kind, name }: Wait): boolean =>
  kind === "step" &&
  journal.get("begun", name)?.value === "running" &&
  interruption !== "lost" &&
  !journal.has("interrupt", "unsafe")

/** Whether an earlier start of a child or an item is in the way. A child that runs can still be detached. */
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
 * Inside `withCompensation`, the interruption of a coroutine is deferred (`CompensationLog.ts`). Returns the move that
 * lets it through, once no wait is left below that coroutine, and no success is on its way to a compensation.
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
    // Lone steps have no events, so the function may not have come as far as it was at the interrupt.
    const fresh = freshWaits(run).filter((wait) => entryOf(run, wait)?.unwinds !== true)
    return giveStep(run, fresh, false) ?? skipNewStep(run, fresh) ?? { _tag: "interruptFunction" }
  }
  const wait = run.waits.get(event.id)
  if (wait === undefined || event.how === "asked") return undefined
  if (event.how === "dropped") return isCancelled(wait) ? { _tag: "drop", wait, isLogged: true } : undefined
  const entry = answerTo(run, wait, Infinity)
  if (entry === undefined) return { _tag: "revive", wait }
  // A timer may have interrupted the coroutine while its step ran. The stored outcome must not overtake that timer.
  const isEarly = event.how === "late" && !isCancelled(wait) && run.coroutines.absent().length > 0
  const latestMillis = run.lastEventMillis + (entry.took ?? 0) + run.shared.settleMillis
  return (isEarly ? waitUntil(run, latestMillis) : undefined) ?? endOf(wait, entry, true)
}

/**
 * Waits for an absent coroutine. The run has much more patience if the history or the compensation log says that it
 * will come back.
 */
const waitForAbsent = (run: WorkflowRun): Move | undefined => {
  const isExpected = (run.history.next?.how ?? "given") !== "given"
  if (isExpected ? run.coroutines.absent().length === 0 : !hasAbsent(run)) return undefined
  const isNeeded = isExpected || run.compensationLog.missing.length > 0
  return waitUntil(run, run.lastEventMillis + (isNeeded ? run.shared.settleMillis : patienceMillis))
}

/** An execution that stops runs no step that a deploy has added. But its compensations may lie behind one. */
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

/** Gives the outcome of a step. It goes before a signal that the run has not given yet, because the step has taken effect. */
const giveStep = (run: WorkflowRun, waits: ReadonlyArray<Wait>, isLogged: boolean): Move | undefined => {
  const wait = earliest(waits, (each) => (each.kind === "signal" ? undefined : answerTo(run, each)?.at))
  return wait && endOf(wait, answerTo(run, wait)!, isLogged)
}

/**
 * Handles a *gap* in a replay: no coroutine is ready for the next stored event. The coroutine that the event is for may
 * be absent, or behind a step that has no event: a lone one, or one that a deploy has added. Later events wait for
 * these, and else the run passes the gap.
 */
const crossGap = (run: WorkflowRun, fresh: ReadonlyArray<Wait>): Move | undefined => {
  const { history } = run
  const stored = [...run.waits.keys(), stopId].flatMap((id) => history.eventOf(id) ?? [])
  const later = earliest(stored, (event) => repeat(run, event) && event.position)
  if (later !== undefined && later.position < (history.next?.position ?? Infinity)) return repeat(run, later)
  if (history.next === undefined) return undefined
  // A step without an event has ended after the absent coroutine came back, or else it would have an event.
  const ready =
    (history.next.how === "asked" ? waitForAbsent(run) : undefined) ??
    settle(run, fresh, later === undefined) ??
    giveStep(run, fresh, later === undefined) ??
    waitForAbsent(run)
  if (ready !== undefined) return ready
  if (later === undefined)
    return run.coroutines.absent().length > 0 ? { _tag: "passHistory", until: Infinity } : undefined
  const isBusy = fresh.some((wait) => isInFlight(run, wait))
  // The events after the gap may stop the same child again, and its end would cause the next replay.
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
  // The end of a race must not hide a fault. The entry with its name may be that of another wait.
  if (state._tag === "paused" && state.fault !== undefined)
    return run.journal.has("interrupt") && !mustSettle(run, wait) ? drop : undefined
  const entry = run.journal.get(wait.kind, name)
  if (entry !== undefined) return endOf(wait, entry, isLogged)
  if (mustSettle(run, wait)) return undefined
  // A child inside `withCompensation` may succeed before it stops.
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
 * A crash may have cut off a step before the journal knew that it waits for a signal. So if a signal has come before a
 * timer, and no other coroutine has taken it, the step may ask for it first.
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

/** Returns until when a step holds back an arrival that was overdue before the step could begin. */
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

/** After an interrupt, the function gets only what has come before. A time limit may still end a step that hangs. */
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
  // If the arrival won against a step whose commit is on its way, that step would write after it has lost.
  if (waits.some(({ state }) => state._tag === "committing")) return waitUntil(run, Infinity)
  const ahead = waits.filter((step) => headStartEnd(run, step, wait, entry.at) > run.nowMillis)
  if (ahead[0] !== undefined) {
    const inner = waits.filter(({ coroutine }) => coroutine.step !== undefined)
    return start(run, [...ahead, ...inner]) ?? waitUntil(run, headStartEnd(run, ahead[0], wait, entry.at))
  }
  const mayBeOvertaken = hasAbsent(run, wait.coroutine.step) && hasUnasked(run, entry.at)
  return (
    (mayBeOvertaken ? waitUntil(run, run.storage.knownMillis + patienceMillis) : undefined) ?? endOf(wait, entry, true)
  )
}

/** The steps that an interrupt waits for. */
export const stepsToSettle = (run: WorkflowRun): ReadonlyArray<Wait> =>
  [...run.waits.values()].filter((it) => !isTimer(it.name) && (isInFlight(run, it) || canStart(run, it)))

/** Once the function has come as far as before, and its steps have ended, it gets its interrupt. */
const stop = (run: WorkflowRun, waits: ReadonlyArray<Wait>): Move | undefined => {
  const { _tag } = run.state
  if (_tag !== "stopping" && _tag !== "collecting") return undefined
  if (_tag === "stopping" && run.owned.namesIn("running").length > 0) return { _tag: "releaseAll" }
  if (stepsToSettle(run).length > 0) return undefined
  const last = run.compensationLog.missing.length > 0 ? "stall" : _tag === "stopping" ? "interruptFunction" : "suspend"
  return waitForAbsent(run) ?? skipNewStep(run, waits) ?? { _tag: last }
}

/**
 * Whether an absent coroutine will go on by itself, as after a timer or a promise. A semaphore or a queue may wait for
 * a coroutine that waits for days.
 */
const comesBack = ({ blockedOn }: Coroutine): boolean => blockedOn === undefined || Latch.isLatch(blockedOn)

/**
 * Whether an absent coroutine keeps the run from suspending. One that goes on by itself does. So does an
 * uninterruptible one: a suspension would wait for it, after interrupting the coroutine that could wake it.
 */
const keepsRun = (coroutine: Coroutine): boolean =>
  coroutine.isAwaited && (comesBack(coroutine) || !isInterruptible(coroutine.fiber))

/**
 * Nothing can be given or started. Decides whether the run waits in this process, or suspends. `dueMillis` is the end
 * of the next sleep.
 */
const rest = (run: WorkflowRun, waits: ReadonlyArray<Wait>, dueMillis: number): Move => {
  const absent = run.coroutines.absent()
  const isBusy = waits.some((wait) => isInFlight(run, wait)) || absent.some(keepsRun)
  if (isBusy || (absent.length > 0 && run.waits.size === 0 && hasAbsent(run)))
    return { _tag: "wait", untilMillis: dueMillis }
  // Nothing will interrupt a wait that an earlier run has dropped, so the code has changed.
  const dropped = [...run.waits.values()].find(({ id }) => run.history.eventOf(id) !== undefined)
  if (dropped !== undefined) return { _tag: "revive", wait: dropped }
  if (dueMillis - run.nowMillis <= maxSleepInRunMillis) return { _tag: "wait", untilMillis: dueMillis }
  const children = run.journal.all("owned").size
  const lingers = children > linger.minChildren && run.owned.namesIn("running", "released", "stopping").length > 0
  const stayMillis = Math.max(
    lingers ? Math.min(children * linger.millisEach, linger.maxMillis) : 0,
    absent.length > 0 ? patienceMillis : 0,
    // The function may wait for a fork through a queue, as a stream does. Each replay would start its timer again.
    hasAbsent(run) && absent.some(comesBack) ? run.shared.settleMillis : 0
  )
  const stay = stayMillis > 0 ? waitUntil(run, Math.min(dueMillis, run.lastEventMillis + stayMillis)) : undefined
  return stay ?? { _tag: "suspend" }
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

/** A worker that stops lets its steps end, with all their parts. It begins no other, and suspends as soon as it can. */
const leave = (run: WorkflowRun, move: Move & { _tag: "start" | "wait" }): Move => {
  const waits = [...run.waits.values()]
  const parts = start(
    run,
    waits.filter(({ coroutine }) => coroutine.step !== undefined)
  )
  if (parts !== undefined) return parts
  const isBusy = waits.some((wait) => isInFlight(run, wait))
  if (move._tag === "wait") return isBusy || run.coroutines.absent().some(keepsRun) ? move : { _tag: "suspend" }
  return isBusy ? { _tag: "wait", untilMillis: firstDue(run, waits, run.nowMillis) } : { _tag: "suspend" }
}

export const nextMove = (run: WorkflowRun): Move => {
  const move = decide(run)
  const isLeaving = run.stopped.isOpen() && run.state._tag !== "collecting"
  return isLeaving && (move._tag === "start" || move._tag === "wait") ? leave(run, move) : move
}
