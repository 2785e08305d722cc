/**
 * Finds the work that a deploy may have renamed. A replay finds a step by its name, so it would run a renamed step
 * again, under a new idempotency key. `decisions/stallAtRename.ts` prevents that.
 *
 * Work is *unclaimed* if an earlier run has begun it, and this run has not asked for it. Unchanged code claims all
 * work before it comes to anything new. So new work beside unclaimed work may be the same under another name. It may
 * also follow a removal, an insertion or a reordering, which a replay can't tell from a rename. The code then says so
 * with a *marker*: `patched`, `added` or `removed`. The last two store nothing.
 *
 * Even unchanged code does not claim:
 * - The work inside a finished step or race, and that of other compensations. An entry `awaited` records where nested
 *   work has begun. In a journal without it, the history does.
 * - The work of a branch that a step has interrupted, such as the loser of a race. The step may restart, and end that
 *   branch earlier.
 * - The work that followed an outcome which a resume has reset, because the function may now take another path. That
 *   holds once the run has come to that outcome, and also for the failures that `--step none` keeps.
 * - The step of a taken patch, once the run has come to what follows the patch.
 * - The cleanup after a failure that does not recur, such as a bug that was rolled back. So work in `ensuring` or
 *   `onError` after a failure counts only in such a finalizer.
 * - The work inside a step that restarts, and takes another path. The code of a step need not be deterministic, so this
 *   looks like a rename, unless this process's code has asked for it there (`NestedWork.ts`), or the step is past its
 *   place. Once that holds for all coroutines of the step, `isOffPath` in its entry `awaited` records it.
 */
import * as Exit from "effect/Exit"
import { isCleaningUp } from "../../../stm/interop/compensations.ts"
import { type Entry, isFailure, isTimer, isWork, type Kind, labelIn, labelOf, splitLabel } from "../stored/entries.ts"
import { unknownStep } from "../stored/progress.ts"
import { isBackoff } from "../stored/timeline.ts"
import { givenNamesOf } from "../stored/WaitNames.ts"
import type { Coroutine } from "./Coroutine.ts"
import type { NestedWork } from "./NestedWork.ts"
import type { OwnedWork } from "./OwnedWork.ts"
import { type Patches, startedBy } from "./Patches.ts"
import type { RunState } from "./RunState.ts"
import type { Wait } from "./Wait.ts"

interface Run extends RunState {
  readonly patches: Patches
  readonly owned: OwnedWork
  readonly uses: ReadonlyMap<string, number>
  readonly waits: ReadonlyMap<string, Wait>
}

/** Only a wait of the same sort can be a rename. `work` is a step, a race, a child or an item. */
type Sort = "work" | "sleep" | "signal"

interface Unclaimed {
  readonly label: string
  readonly kind: Kind
  readonly entry: Entry
  readonly sort: Sort
  /** The part of the execution that has begun it: the function, its cleanup after a failure, a handler of its interrupt, or a compensation. */
  readonly phase: string
  /** The labels of the steps and races around it, the outermost first. */
  readonly around: ReadonlyArray<string>
}

const [inFunction, inCleanup, afterInterrupt] = ["", "cleanup", labelOf("interrupt", "")]

const isInCleanup = ({ fiber, parent, step }: Coroutine): boolean => {
  const outer = parent ?? step?.coroutine
  return isCleaningUp(fiber) || (outer !== undefined && isInCleanup(outer))
}

const sortOf = (label: string): Sort | undefined => {
  const [kind, name] = splitLabel(label)
  if (isTimer(name)) return kind === "signal" && !isBackoff(label) ? "sleep" : undefined
  return isWork(label) ? "work" : "signal"
}

const isStep = (label: string): boolean => splitLabel(label)[0] === "step"

/** A child has several entries, and may be asked for in three ways. All stand for its outcome. */
const labelOfWork = (kind: Kind, name: string): string =>
  labelOf(kind === "step" || kind === "started" ? "step" : "signal", name)

export class Renames {
  private readonly run: Run
  private readonly known: NestedWork
  /** The names that the code has passed to the markers. */
  readonly markers = { added: new Set<string>(), removed: new Set<string>() }
  private cachedUnclaimed: ReadonlyArray<Unclaimed> | undefined
  private cachedBegun: ReadonlySet<string> | undefined
  /** For each reset of a resume, its label and the times between which other work may have followed that outcome. */
  private resets: ReadonlyArray<readonly [label: string, fromMillis: number, untilMillis: number]> = []

  constructor(run: Run, known: NestedWork) {
    this.run = run
    this.known = known
  }

  private phaseOf(coroutine: Coroutine): string | undefined {
    const { state } = this.run
    if (state._tag === "finalizing") return state.compensates
    if (state._tag === "running") return isInCleanup(coroutine) ? inCleanup : inFunction
    return state._tag === "unwinding" ? afterInterrupt : undefined
  }

  /**
   * Records where work begins, unless that is the function's own code. The history says so only after the work has
   * ended, and a crash may lose that event.
   */
  noteStart(kind: Kind, name: string, coroutine: Coroutine): void {
    const { journal, nowMillis } = this.run
    const [{ path }, phase] = [coroutine, this.phaseOf(coroutine) ?? inFunction]
    // The entry of a step shows the other phases.
    const isPhaseKnown = phase === inFunction || (kind === "step" && phase !== inCleanup)
    if (isTimer(name) || (path.length === 0 && isPhaseKnown)) return
    const label = labelOfWork(kind, name)
    const earlier = journal.get("awaited", label)
    const value = { phase, around: path.map(labelIn) }
    if (!earlier?.value) journal.put("awaited", label, { at: earlier?.at ?? nowMillis, value }, "later")
    if (coroutine.step === undefined) return
    for (const { fiber, parent } of coroutine.ancestry)
      if (parent !== undefined) fiber.addObserver((exit) => Exit.hasInterrupts(exit) && this.noteLoss(label, coroutine))
  }

  /** Records that the branch which began some work was interrupted, unless its whole step was. */
  private noteLoss(label: string, { step }: Coroutine): void {
    const { journal, state, waits } = this.run
    const entry = journal.get("awaited", label)
    const goesOn = [...waits.values()].some((wait) => wait === step && wait.state._tag === "running")
    if (goesOn && state._tag !== "closed" && entry !== undefined)
      journal.put("awaited", label, { ...entry, value: { ...entry.value, hasLost: true } }, "later")
  }

  /** Called when the code of a step comes to a wait or a race. */
  noteNested(step: string, label: string): void {
    const { journal } = this.run
    this.known.add(step, label)
    const entry = journal.get("awaited", label)
    if (entry?.value?.isOffPath)
      journal.put("awaited", label, { ...entry, value: { ...entry.value, isOffPath: false } }, "later")
  }

  /** Called when a wait inside a step gets its outcome. Updates how far the step has got on its earlier path. */
  notePassed({ coroutine, fiber, kind, label }: Wait): void {
    // Forks and parallel branches may end in another order than before, so they don't count.
    const { ancestry } = coroutine
    if (!ancestry.every((it) => it.isSideOfRace || it.parent === undefined || it.parent.blockedOn === it.fiber)) return
    // An added step has ended later than the work that it precedes.
    if (this.isMarked("added", label)) return
    const wasPending = (kind === "signal" || fiber !== undefined) && this.begun.has(label)
    const position = this.run.history.positionOf(label) ?? (wasPending ? Infinity : -1)
    for (const each of ancestry) each.passed = Math.max(each.passed, position)
  }

  /**
   * Records the work that a wait leaves behind when it starts. The next run may be in a process that can't tell. All
   * coroutines of its step must have left it behind, because any of them may yet ask for it under a new name.
   */
  noteOffPath(wait: Wait): void {
    const { coroutines, journal } = this.run
    const isLeftBehind = (old: Unclaimed) =>
      [wait.coroutine, ...coroutines.inside(old.around.findLast(isStep) ?? "")].every((it) => this.isOffPath(old, it))
    for (const { entry, label } of this.lookalikesOf(wait).filter(isLeftBehind)) {
      const { at, value } = journal.get("awaited", label) ?? { at: entry.at, value: null }
      journal.put("awaited", label, { at, value: { ...value, isOffPath: true } }, "later")
    }
  }

  /**
   * Whether work is unclaimed because the step around it has taken another path. Either this code has asked for it in
   * that step before. Or the coroutine is past its place, where it would have asked for it under a new name.
   */
  private isOffPath({ around, label }: Unclaimed, coroutine: Coroutine): boolean {
    const { history, uses } = this.run
    const step = around.findLast(isStep)
    // An earlier release may have crashed before it recorded that the work is nested.
    if (step === undefined) return [...uses.keys()].some((outer) => this.known.has(outer, label))
    return this.known.has(step, label) || coroutine.passed > (history.positionOf(label) ?? Infinity)
  }

  /** Returns the labels of the unclaimed work that a pending wait may be under a new name, the earliest first. */
  oldNamesOf(wait: Wait): ReadonlyArray<string> {
    return this.lookalikesOf(wait).flatMap((old) => (this.isOffPath(old, wait.coroutine) ? [] : old.label))
  }

  private lookalikesOf(wait: Wait): ReadonlyArray<Unclaimed> {
    const unclaimed = this.unclaimed
    if (unclaimed.length === 0) return []
    const [label, sort] = [labelOfWork(wait.kind, wait.name), sortOf(wait.label)]
    if (this.isMarked("added", label) || (sort === "work" && this.begun.has(label))) return []
    const [around, phase] = [wait.path.slice(0, -1).map(labelIn), this.phaseOf(wait.coroutine)]
    const isElsewhere = (outer: string) => !around.includes(outer) && this.run.patches.reached.hasLabel(outer)
    const mayBeSame = (old: Unclaimed) =>
      old.sort === sort &&
      (old.phase === phase || (old.phase === inFunction && phase === inCleanup)) &&
      !old.around.some(isElsewhere) &&
      (sort === "work" || this.isInPlaceOf(wait, old))
    return unclaimed.filter(mayBeSame)
  }

  /**
   * A sleep or a signal has no effect that could be repeated. So it counts as renamed only if a later wait stands in its
   * very place, with no work in between.
   */
  private isInPlaceOf({ coroutine, label, name }: Wait, { entry: { at } }: Unclaimed): boolean {
    const { journal, uses } = this.run
    const since = (journal.get("clock", name) ?? journal.get("awaited", label))?.at ?? Infinity
    const isPassed = ([step, entry]: readonly [string, Entry]) => entry.at > at && uses.has(labelOf("step", step))
    return coroutine.step === undefined && since > at && ![...journal.all("step")].some(isPassed)
  }

  get hasUnclaimed(): boolean {
    return this.unclaimed.length > 0
  }

  /** The labels of all that earlier runs have begun. */
  private get begun(): ReadonlySet<string> {
    const { journal } = this.run
    return (this.cachedBegun ??= new Set([
      ...startedBy(journal.loaded),
      ...[...journal.all("awaited").values()].flatMap(({ value }) => value?.around ?? [])
    ]))
  }

  private get unclaimed(): ReadonlyArray<Unclaimed> {
    const all = this.cachedUnclaimed ?? this.find()
    return (this.cachedUnclaimed = all.length === 0 ? all : all.filter((it) => !this.isExplained(it)))
  }

  private isMarked(marker: "added" | "removed", label: string): boolean {
    return givenNamesOf(label).some((name) => this.markers[marker].has(name))
  }

  private isClaimed(kind: Kind, label: string, entry: Entry): boolean {
    const { patches, uses } = this.run
    // Each attempt that has succeeded must be claimed. New code may give up before an attempt that has failed.
    return uses.has(label) || ((kind !== "step" || isFailure(entry)) && patches.reached.hasLabel(label))
  }

  /** Whether this run has claimed the work by now, or has a reason not to. */
  private isExplained({ around, entry, kind, label, phase }: Unclaimed): boolean {
    const { journal, patches } = this.run
    const isLeft = (it: string) => {
      const place = journal.get("awaited", it)?.value
      return this.isMarked("removed", it) || place?.hasLost || place?.isOffPath
    }
    if (this.isClaimed(kind, label, entry) || [label, ...around].some(isLeft)) return true
    // Code without a patch has passed the place of its step.
    const patch = givenNamesOf(label).flatMap((name) => journal.get("patch", name)?.value || [])[0]
    if (patch !== undefined && patches.reached.mayHaveAny(patch.next)) return true
    const beganMillis = entry.at - (entry.took ?? 0)
    return this.resets.some(([reset, fromMillis, untilMillis]) => {
      if (beganMillis > untilMillis) return false
      // Only the entry of a step says whether a handler of the interrupt has begun it.
      if (reset === afterInterrupt) return kind !== "step" || phase === afterInterrupt
      // The code of a step that has failed may do anything the next time.
      const isInside = reset.startsWith("step ") && around.includes(reset)
      return isInside || (entry.at >= fromMillis && patches.reached.hasLabel(reset))
    })
  }

  /** Whether an entry shows that a wait has had an effect, or may have. */
  private counts(kind: Kind, name: string, { at, value }: Entry): boolean {
    const { history, journal, owned } = this.run
    if (kind === "started") return value !== "failed" && name !== unknownStep && !journal.has("step", name)
    if (kind === "owned") return owned.stateOf(name) === "running"
    // A child that starts again may have another payload.
    if (kind === "detached") return at >= journal.get("start")!.at
    if (kind !== "signal") return kind === "step" || kind === "clock"
    const label = labelOf(kind, name)
    return isWork(label) || history.wasDelivered(label) || journal.has("awaited", label)
  }

  private find(): ReadonlyArray<Unclaimed> {
    const { journal } = this.run
    const found = (["step", "started", "signal", "owned", "detached", "clock"] as const).flatMap((kind) => {
      const ofKind: Array<Pick<Unclaimed, "entry" | "kind" | "label" | "sort">> = []
      for (const [name, entry] of journal.all(kind)) {
        const label = labelOfWork(kind, name)
        const sort = this.isClaimed(kind, label, entry) ? undefined : sortOf(label)
        if (sort !== undefined && this.counts(kind, name, entry)) ofKind.push({ label, kind, entry, sort })
      }
      return ofKind
    })
    if (found.length === 0) return []
    this.resets = this.findResets()
    // A race that each replay repeats has no event of its own, and is only in the paths of its waits.
    const paths = new Map(
      journal.paths.flatMap((path) => path.map((it, depth) => [labelOfWork(...splitLabel(it)), path.slice(0, depth)]))
    )
    const steps = [...journal.all("step").values()]
    const startedBySteps = new Set(steps.flatMap(({ children = [] }) => children.map((it) => labelOf("signal", it))))
    return found
      .flatMap((each) => {
        const { entry, kind, label } = each
        const place = journal.get("awaited", label)?.value
        const around = place?.around ?? paths.get(label)
        // A child that a transactional step has started may have no place on record.
        const isDuring = ({ at, took = 0 }: Entry) => at - took <= entry.at && entry.at <= at
        if (around === undefined && (startedBySteps.has(label) || (kind === "detached" && steps.some(isDuring))))
          return []
        // Nor has a race without waits. If each replay runs it anyway, a rename repeats nothing more.
        if (around === undefined && entry.mustReplay === true && isWork(label)) return []
        const phase = entry.compensates ?? (entry.isAfterInterrupt ? afterInterrupt : (place?.phase ?? inFunction))
        return around?.some((outer) => this.isSkipped(outer)) ? [] : { ...each, phase, around: around ?? [] }
      })
      .sort((a, b) => a.entry.at - b.entry.at)
  }

  /** Whether a replay takes the stored outcome of a step or a race, and does not run the code inside. */
  private isSkipped(label: string): boolean {
    const entry = this.run.journal.get(...splitLabel(label))
    return entry !== undefined && entry.mustReplay !== true
  }

  private findResets(): Renames["resets"] {
    const { journal } = this.run
    return [...journal.resetTimes, ...journal.keptFailureTimes].flatMap(([label, untilMillis]) => {
      if (label === afterInterrupt && !journal.paths.some(([first]) => first === label)) return []
      const at = journal.get("awaited", label)?.at ?? Infinity
      return [[label, at <= untilMillis ? at : -Infinity, untilMillis] as const]
    })
  }
}
