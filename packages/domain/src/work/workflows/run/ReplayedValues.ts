/**
 * The time and the random numbers that code outside steps gets. Each replay gets the same at the same place. Pure.
 *
 * A *stretch* is the code that one coroutine runs between two outcomes. It is named after the outcome before it, or
 * after its fork. So no parallel branch, skipped race or edit elsewhere changes what a stretch gets.
 *
 * - A random number is a hash of the execution's seed, the stretch, and the number of draws in that stretch.
 * - The time is the store's when a run first comes to that place, and the journal keeps it. An older time would make a
 *   sleep until a date too long. If the execution is past a place that has no time, as after a deploy or a run of
 *   2f76a096e, it gets that of the latest outcome before.
 */
import { murmur3 } from "../../../core/keys/murmur3.ts"
import { InWorkflow } from "../../../stm/context/inWorkflow.ts"
import { isTimer, prefixes, splitLabel } from "../stored/entries.ts"
import type { Coroutine } from "./Coroutine.ts"
import type { RunState } from "./RunState.ts"
import type { UnclaimedWork } from "./UnclaimedWork.ts"

interface Stretch {
  readonly name: string
  /** The label of the latest outcome that the coroutine, or one that has forked it, has received. */
  readonly after: string | undefined
  /**
   * The time of that outcome, or of a later one in a branch that the coroutine has waited for. A stored time before it
   * is from an earlier pass: a resume has repeated that work since.
   */
  notBefore: number
  draws: number
  forks: number
  /** How often the time was read since the last fork. */
  reads: number
}

/** The times that were read in a row, each with the number of its read. Only changes and the last read are listed. */
type Readings = ReadonlyArray<readonly [read: number, millis: number]>

const newStretch = (name: string, after: string | undefined, notBefore: number): Stretch => ({
  name,
  after,
  notBefore,
  draws: 0,
  forks: 0,
  reads: 0
})

/** Returns a whole number below 2 ** 53. Open executions depend on it, so it must never change. */
const hashOf = (text: string): number => (murmur3(`a${text}`) >>> 11) * 2 ** 32 + (murmur3(`b${text}`) >>> 0)

export class ReplayedValues {
  private readonly run: Pick<RunState, "journal" | "nowMillis" | "ref" | "state"> & {
    readonly unclaimed: UnclaimedWork
  }
  private readonly branches = new WeakMap<Coroutine, { readonly name: string; stretch: Stretch }>()
  private readonly counts = new Map<string, number>()
  /** Fibers that callbacks start have no known origin, so they share one stretch. */
  private readonly ofCallbacks = newStretch("callbacks", undefined, 0)
  private latestMillis = 0

  constructor(run: ReplayedValues["run"]) {
    this.run = run
  }

  private stretchOf(coroutine: Coroutine | undefined): Stretch {
    return (coroutine && this.branches.get(coroutine)?.stretch) ?? this.ofCallbacks
  }

  private numbered(name: string): string {
    const count = (this.counts.get(name) ?? 0) + 1
    this.counts.set(name, count)
    return `${name}#${count}`
  }

  /** Returns the label of the latest outcome before the current code of a coroutine. */
  labelBefore(coroutine: Coroutine): string | undefined {
    return this.stretchOf(coroutine).after
  }

  noteStart(coroutine: Coroutine): void {
    // The engine forks for work that a replay skips, so its fibers must not count.
    if (coroutine.step !== undefined || coroutine.fiber.getRef(InWorkflow) === undefined) return
    const { journal, state } = this.run
    const outer = coroutine.parent && this.stretchOf(coroutine.parent)
    if (outer !== undefined) outer.reads = 0
    const stretch = outer
      ? newStretch(`${outer.name}/${++outer.forks}`, outer.after, outer.notBefore)
      : state._tag === "finalizing"
        ? newStretch(this.numbered(`undo ${state.compensates}`), undefined, journal.get("compensating")?.at ?? 0)
        : newStretch("start", undefined, 0)
    this.branches.set(coroutine, { name: stretch.name, stretch })
  }

  noteEnd(coroutine: Coroutine): void {
    if (!coroutine.isJoined || !this.branches.has(coroutine)) return
    const outer = this.stretchOf(coroutine.parent)
    outer.notBefore = Math.max(outer.notBefore, this.stretchOf(coroutine).notBefore)
  }

  /** Begins a new stretch, because a coroutine receives an outcome from the time `at`. */
  noteOutcome(coroutine: Coroutine, label: string, at: number): void {
    const branch = this.branches.get(coroutine)
    this.latestMillis = Math.max(this.latestMillis, at)
    if (branch === undefined) return
    const [kind, name] = splitLabel(label)
    // Several branches may wait for one signal or child, and more than once.
    const isOnce = kind === "step" || isTimer(name) || name.startsWith(prefixes.race)
    // The start of a child gets a new time if the child is started again.
    const notBefore = kind === "owned" ? branch.stretch.notBefore : at
    branch.stretch = newStretch(isOnce ? label : this.numbered(`${branch.name} ${label}`), label, notBefore)
  }

  /** Returns a number from 0 up to 1. */
  draw(coroutine: Coroutine | undefined): number {
    const [{ journal, ref }, stretch] = [this.run, this.stretchOf(coroutine)]
    return hashOf(`${stretch.draws++} ${journal.get("start")!.seed} ${ref.join(" ")} ${stretch.name}`) / 2 ** 53
  }

  /** Returns the time in milliseconds. */
  read(coroutine: Coroutine): number {
    const [{ journal, nowMillis, unclaimed }, stretch] = [this.run, this.stretchOf(coroutine)]
    const [name, read] = [`time ${hashOf(`${stretch.forks} ${stretch.name}`).toString(36)}`, stretch.reads++]
    // The cast is right, because only this method writes entries with such a name.
    const stored = (journal.get("sent", name)?.value ?? []) as Readings
    const known = read <= (stored.at(-1)?.[0] ?? -1) ? stored.findLast(([first]) => first <= read) : undefined
    if (known !== undefined && known[1] >= Math.floor(stretch.notBefore)) return known[1]
    const isPast = unclaimed.passedOver(coroutine).length > 0
    const at = Math.floor(Math.max(this.latestMillis, ...this.phaseTimes(), isPast ? 0 : nowMillis))
    const earlier = stored.filter(([first, millis], i) => first < read && millis !== stored[i - 1]?.[1])
    journal.put("sent", name, { at, value: [...earlier, [read, at]] }, "beforeWork")
    return at
  }

  /** Returns the times of what has led to the current phase of the run, besides outcomes. */
  private phaseTimes(): ReadonlyArray<number> {
    const { journal, state } = this.run
    const { admitted = 0, at } = journal.get("start")!
    // A replay skips the compensations that are done, with their outcomes.
    const done = state._tag === "finalizing" ? [...journal.all("compensation").values()] : []
    const cause = state._tag === "unwinding" ? "interrupt" : state._tag === "finalizing" ? "compensating" : "start"
    return [at, admitted, journal.get(cause)?.at ?? 0, ...done.flatMap((it) => (it.value === "done" ? it.at : []))]
  }
}
