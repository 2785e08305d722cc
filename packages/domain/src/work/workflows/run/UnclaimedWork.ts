/**
 * The rule for changed code: nothing new begins while the journal has work that this run has passed over. A replay finds
 * work by its name, so it would otherwise repeat a renamed step, or run an added step in an execution that is past it.
 *
 * Work is *unclaimed* if an earlier run has begun it (`begunWork.ts`), and this run has not asked for it. Unchanged code
 * claims all work before it comes to anything new. So unclaimed work *holds back* new work in its own step, race or
 * phase, and `decisions/holdBack.ts` stalls the execution if it stays unclaimed.
 *
 * Work need not be claimed if the code says so, by a *marker* (`removed`) or by `Nondeterministic` on the step around
 * it, or if the journal records one of these facts:
 * - Its branch has lost, inside a step. The step may restart, and end that branch earlier.
 * - An operator has released it (`stored/release.ts`).
 * - It followed an outcome which a resume has reset or kept, and the run has come to that outcome.
 * - It is the cleanup after a defect, and this run has no such defect.
 * - It is the step of a taken patch, and the run has come to what follows the patch.
 */
import * as Context from "effect/Context"
import * as Exit from "effect/Exit"
import { SuspendOnFailure } from "effect/workflow/Workflow"
import { type AnyExit, isCleaningUp } from "../../../stm/interop/compensations.ts"
import {
  afterInterrupt,
  type Begun,
  begunWork,
  inCleanup,
  inFunction,
  isPartOfRetry,
  knownLabels,
  labelOfWork
} from "../stored/begunWork.ts"
import { type Entry, isFailure, isTimer, type Kind, labelIn, prefixes, splitLabel } from "../stored/entries.ts"
import { givenNamesOf, waitNameOf } from "../stored/givenNames.ts"
import type { Coroutine } from "./Coroutine.ts"
import type { Patches } from "./Patches.ts"
import type { RunState } from "./RunState.ts"
import type { Wait } from "./Wait.ts"

interface Run extends RunState {
  readonly patches: Patches
  readonly uses: ReadonlyMap<string, number>
}

type ExitTest = (exit: AnyExit, coroutine: Coroutine) => boolean

export const isInCleanup = (coroutine: Coroutine, counts: ExitTest = Exit.isFailure): boolean => {
  const outer = coroutine.parent ?? coroutine.step?.coroutine
  const isOwn = isCleaningUp(coroutine.fiber, (exit) => counts(exit, coroutine))
  return isOwn || (outer !== undefined && isInCleanup(outer, counts))
}

/** What the guard needs of a wait or a race. */
type Asked = Pick<Wait, "coroutine" | "kind" | "name">

/** A sleep is stored as a step or as a signal, depending on `InMemoryThreshold`. */
const keyOf = (label: string): string => (isTimer(splitLabel(label)[1]) ? waitNameOf(label) : label)

export class UnclaimedWork {
  private readonly run: Run
  /** The names that the code has passed to the markers. */
  readonly markers = { added: new Set<string>(), removed: new Set<string>() }
  /** The labels of the steps with the annotation `Nondeterministic`. */
  readonly nondeterministic = new Set<string>()
  /** The entries `clock` of the sleeps that have not begun. */
  readonly newClocks = new Map<string, Entry<"clock">>()
  /** The waits for sleeps and signals that have not begun. They get no outcome, and leave nothing in the journal. */
  readonly held = new Set<Wait>()
  /** What holds back each place, for one decision. Thousands of parallel waits may share a place. */
  private readonly holdings = new Map<string, ReadonlyArray<string>>()
  private known: ReadonlySet<string> | undefined
  private unclaimed: ReadonlyArray<Begun> | undefined
  /** For each outcome that a resume has reset or kept, the times between which other work may have followed it. */
  private resets: ReadonlyArray<readonly [label: string, fromMillis: number, untilMillis: number]> | undefined

  constructor(run: Run) {
    this.run = run
  }

  /** Whether a deploy may remove the cause of a cleanup. A typed error is no bug, unless it may wait for a resume. */
  private readonly isDefect: ExitTest = (exit, { hasMetDefect }) =>
    Exit.hasDies(exit) ||
    (Exit.hasFails(exit)
      ? Context.get(this.run.instance.workflow.annotations, SuspendOnFailure)
      : Exit.isFailure(exit) && hasMetDefect)

  private phaseOf(coroutine: Coroutine | undefined, counts?: ExitTest): string | undefined {
    const { state } = this.run
    if (state._tag === "finalizing") return state.compensates
    if (state._tag === "running") return coroutine && isInCleanup(coroutine, counts) ? inCleanup : inFunction
    return state._tag === "unwinding" ? afterInterrupt : undefined
  }

  /** Records where work begins, unless that is the function's own code. A crash may lose the event that also says so. */
  noteStart(kind: Kind, name: string, coroutine: Coroutine): void {
    const [{ journal, nowMillis }, { path }, label] = [this.run, coroutine, labelOfWork(kind, name)]
    const followsDefect = isInCleanup(coroutine, this.isDefect)
    // Each replay comes to the cleanup after a typed error, so that counts as the function's own code.
    const phase =
      this.phaseOf(coroutine, (exit) => Exit.isFailure(exit) && (followsDefect || !Exit.hasFails(exit))) ?? inFunction
    // The entry of a step shows the other phases.
    const isPhaseKnown = phase === inFunction || (kind === "step" && phase !== inCleanup && !followsDefect)
    if (isPartOfRetry(label) || (path.length === 0 && isPhaseKnown)) return
    const { at, value } = journal.get("awaited", label) ?? { at: nowMillis, value: null }
    const place = { phase, around: path.map(labelIn), ...(followsDefect && { followsDefect }) }
    if (value?.around === undefined) journal.put("awaited", label, { at, value: { ...value, ...place } }, "later")
    // After a kill, nothing else shows that the steps around it have begun.
    for (const outer of path.map(labelIn))
      if (!journal.has("awaited", outer)) journal.put("awaited", outer, { at: nowMillis, value: null }, "later")
    if (coroutine.step === undefined) return
    for (const { fiber } of coroutine.ancestry)
      fiber.addObserver((exit) => Exit.hasInterrupts(exit) && this.noteLoss(label, coroutine))
  }

  /** Records that the branch which began some work was interrupted, unless its whole step was. */
  noteLoss(label: string, { step }: Coroutine): void {
    const { journal, waits } = this.run
    const entry = journal.get("awaited", label)
    const goesOn = [...waits.values()].some((wait) => wait === step && wait.state._tag === "running")
    if (goesOn && entry !== undefined)
      journal.put("awaited", label, { ...entry, value: { ...entry.value, hasLost: true } }, "later")
  }

  /** Called when the code comes to a wait or a race. If that was released, it counts again for later deploys. */
  noteReached(label: string): void {
    const entry = this.run.journal.get("awaited", label)
    if (entry?.value?.isOffPath)
      this.run.journal.put("awaited", label, { ...entry, value: { ...entry.value, isOffPath: false } }, "later")
  }

  /** Called for a sleep, a signal or the end of a race. If it may be held back, `review` decides later. */
  noteAsked(wait: Wait): void {
    if (this.isNew(wait) && (this.unclaimed ?? this.all).length > 0) this.held.add(wait)
    else this.begin(wait)
  }

  /** Called before each decision, because code has run since the last. `isReplaying`: it only repeats an event. */
  review(isReplaying: boolean): void {
    this.holdings.clear()
    if (!isReplaying) for (const wait of this.held) if (this.holding(wait).length === 0) this.begin(wait)
  }

  private begin(wait: Wait): void {
    const clock = this.newClocks.get(wait.name)
    if (clock !== undefined) this.run.journal.put("clock", wait.name, clock, "later")
    this.newClocks.delete(wait.name)
    this.held.delete(wait)
    if (!wait.name.startsWith(prefixes.race)) this.noteStart(wait.kind, wait.name, wait.coroutine)
  }

  /** A new race may have old work inside, so only its end is held back. */
  holdsWinner(race: Asked): boolean {
    return this.isNew(race) && this.passedOver(race.coroutine).length > 0
  }

  private isNew({ kind, name }: Asked): boolean {
    const label = labelOfWork(kind, name)
    if (this.unclaimed?.length === 0 || isPartOfRetry(label) || this.isMarked("added", label)) return false
    if (name.startsWith(prefixes.race)) return !this.run.journal.has("signal", name)
    return !(this.known ??= new Set(knownLabels(this.run.journal).map(keyOf))).has(keyOf(label))
  }

  /** Returns the labels of the unclaimed work that holds back a wait, the earliest first. */
  holding(wait: Wait): ReadonlyArray<string> {
    if (!this.isNew(wait)) return []
    const place = `${this.phaseOf(wait.coroutine)} ${isInCleanup(wait.coroutine, this.isDefect)} ${wait.coroutine.path}`
    if (!this.holdings.has(place)) this.holdings.set(place, this.passedOver(wait.coroutine))
    return this.holdings.get(place)!
  }

  /** Returns the labels of the unclaimed work that holds back a coroutine. Default: the function itself. */
  passedOver(coroutine?: Coroutine, counts: (work: Begun) => boolean = () => true): ReadonlyArray<string> {
    if (this.unclaimed?.some((it) => counts(it) && !this.isClaimed(it)) === false) return []
    const [here, phase] = [coroutine?.path.map(labelIn) ?? [], this.phaseOf(coroutine)]
    // The work inside another step or race that the run has come to is the business of that one.
    const isElsewhere = (outer: string) => !here.includes(outer) && this.run.patches.reached.hasLabel(outer)
    const hasDefect = coroutine !== undefined && isInCleanup(coroutine, this.isDefect)
    const holds = ({ around, followsDefect, phase: began }: Begun) =>
      (hasDefect || !followsDefect) &&
      (began === phase || (began === inFunction && phase === inCleanup)) &&
      !around.some(isElsewhere) &&
      !this.nondeterministic.has(around.findLast((it) => here.includes(it) && it.startsWith("step ")) ?? "")
    return [...new Set(this.all.flatMap((it) => (counts(it) && holds(it) ? it.label : [])))]
  }

  get all(): ReadonlyArray<Begun> {
    const all = this.unclaimed ?? begunWork(this.run.journal, (it) => !this.isClaimed(it))
    return (this.unclaimed = all.length === 0 ? all : all.filter((it) => !this.isClaimed(it) && !this.isExempt(it)))
  }

  isMarked(marker: "added" | "removed", label: string): boolean {
    const names = this.markers[marker]
    return names.size > 0 && givenNamesOf(label).some((name) => names.has(name))
  }

  private isClaimed({ entry, kind, label }: Pick<Begun, "entry" | "kind" | "label">): boolean {
    const { patches, uses } = this.run
    // Each attempt that has succeeded must be claimed. New code may give up before an attempt that has failed.
    const isSuccess = kind === "step" && !isFailure(entry) && keyOf(label) === label
    return uses.has(label) || (!isSuccess && patches.reached.hasLabel(label))
  }

  /** Whether some work is marked as removed, is released as gone, or has lost inside a step. */
  isLeft(label: string): boolean {
    const { hasLost, isOffPath, renamedTo = label } = this.run.journal.get("awaited", label)?.value ?? {}
    return this.isMarked("removed", renamedTo) || hasLost === true || isOffPath === true
  }

  private isExempt({ around, entry, kind, label, phase }: Begun): boolean {
    const { journal, patches } = this.run
    if ([label, ...around].some((it) => this.isLeft(it))) return true
    const patch = givenNamesOf(label).flatMap((name) => journal.get("patch", name)?.value || [])[0]
    if (patch !== undefined && patches.reached.mayHaveAny(patch.next)) return true
    return (this.resets ??= this.findResets()).some(([reset, fromMillis, untilMillis]) => {
      if (entry.at - (entry.took ?? 0) > untilMillis) return false
      // Only the entry of a step says whether a handler of the interrupt has begun it.
      if (reset === afterInterrupt) return kind !== "step" || phase === afterInterrupt
      // The code of a step that has failed may do anything the next time.
      const isInside = reset.startsWith("step ") && around.includes(reset)
      return isInside || (entry.at >= fromMillis && patches.reached.hasLabel(reset))
    })
  }

  private findResets(): NonNullable<UnclaimedWork["resets"]> {
    const { journal } = this.run
    return [...journal.resetTimes, ...journal.keptFailureTimes].flatMap(([label, untilMillis]) => {
      if (label === afterInterrupt && !journal.paths.some(([first]) => first === label)) return []
      const at = journal.get("awaited", label)?.at ?? Infinity
      return [[label, at <= untilMillis ? at : -Infinity, untilMillis] as const]
    })
  }
}
