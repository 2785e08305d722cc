/**
 * Decides which children and queued items to stop, because no coroutine of a run needs them any more. A *child* is a
 * workflow that the execution has started, and an *item* is what it has put into a `DurableQueue`. This file only marks
 * such work as *released* in the journal. The run's next commit stops it (`RunStorage.ts`).
 */
import type { Entry, Halt, Owned, Ref } from "../stored/entries.ts"
import { resultOf } from "../stored/timeline.ts"
import type { Coroutine, Interruption } from "./Coroutine.ts"
import type { RunState } from "./RunState.ts"
import { isCancelled, type Request } from "./Wait.ts"

/** The maximum number of children whose stored payloads one resume keeps. It writes an entry for each. */
const maxKeptPayloads = 200

export class OwnedWork {
  private readonly run: RunState
  /** For each child, how many living coroutines have started it without waiting. */
  private readonly holders = new Map<string, number>()
  /** The work whose waits a defect has interrupted. It runs on, because a child that stops undoes its steps. */
  private readonly spared = new Set<string>()
  private readonly releasedByFailure = new Set<string>()
  /**
   * The items that coroutines have offered to a `DurableQueue`, keyed by the name of the signal that brings each item's
   * outcome.
   */
  readonly offers = new Map<string, Request>()
  /**
   * The children that this run has refused to restart, because their stored payloads differ. `text` is the error
   * message.
   */
  readonly refusals: Array<{ readonly child: Ref; readonly difference: string; readonly text: string }> = []
  /** Whether the function or a finalizer has just succeeded. That interrupts its forks, but they have lost no race. */
  hasReturned = false

  constructor(run: RunState) {
    this.run = run
  }

  /**
   * Returns the state of a child workflow or a queued item that this execution has started, unless it has an outcome:
   * - `running`: the work has been started.
   * - `released`: nothing needs the work any more. The run's next commit stops it (`RunStorage.ts`).
   * - `stopping`: the work has been told to stop, and the run waits for its end.
   * - `stopped`: the work has ended without an outcome, and can be started anew.
   */
  stateOf(name: string): Owned["state"] | undefined {
    const { journal } = this.run
    return journal.has("signal", name) ? undefined : journal.get("owned", name)?.value.state
  }

  namesIn(...states: ReadonlyArray<Owned["state"] | undefined>): Array<string> {
    return [...this.run.journal.all("owned").keys()].filter((name) => states.includes(this.stateOf(name)))
  }

  private set(name: string, state: Owned["state"]): void {
    const { journal } = this.run
    const entry = journal.get("owned", name)!
    journal.put("owned", name, { ...entry, value: { ...entry.value, state } }, "beforeWork")
  }

  /**
   * Records that a coroutine has started a child without waiting for it. The child is needed while that coroutine runs.
   * If the coroutine ends without being interrupted, its parent coroutine takes over the child.
   */
  hold(coroutine: Coroutine, name: string): void {
    this.holders.set(name, (this.holders.get(name) ?? 0) + 1)
    coroutine.children.push(name)
    coroutine.replayRaces()
    // A wait for the child may have started it first.
    const entry = this.run.journal.get("owned", name)
    if (entry?.value.outlives === false)
      this.run.journal.put("owned", name, { ...entry, value: { ...entry.value, outlives: true } }, "beforeWork")
  }

  /**
   * Called when a step has ended. Removes the children from the step's coroutine, and returns their names. The children
   * keep running.
   */
  takeFrom(coroutine: Coroutine): ReadonlyArray<string> {
    for (const name of coroutine.children) this.holders.set(name, this.holders.get(name)! - 1)
    return coroutine.children.splice(0)
  }

  /** Called with the children that an interrupted fiber had started. Releases those that nothing else needs. */
  orphan(names: ReadonlyArray<string>): void {
    const { coroutines, history, journal, state } = this.run
    for (const name of names) {
      if (this.hasReturned && journal.get("owned", name)?.value.outlives) continue
      this.holders.set(name, this.holders.get(name)! - 1)
      // Nothing is released while the history is still being replayed, because a later part of it may have started the
      // child anew.
      if (state._tag !== "closed" && history.next === undefined) this.release(name, coroutines.reason)
    }
  }

  isNeeded(name: string): boolean {
    if ((this.holders.get(name) ?? 0) > 0) return true
    for (const wait of this.run.waits.values()) if (wait.name === name && !isCancelled(wait)) return true
    return false
  }

  release(name: string, reason?: Interruption): void {
    if (this.stateOf(name) !== "running" || this.isNeeded(name)) return
    if (reason === "died") return void this.spared.add(name)
    this.set(name, "released")
    if (reason === "failed") this.releasedByFailure.add(name)
  }

  /** Releases the spared work. Called once it is clear that the defect was caught. */
  releaseSpared(): void {
    for (const name of this.spared) this.release(name)
    this.spared.clear()
  }

  releaseAll(names: ReadonlyArray<string> = this.namesIn("running")): void {
    for (const name of names) this.set(name, "released")
  }

  /** Returns the running work that the end of the execution stops. */
  stoppedByEnd(hasSucceeded: boolean): Array<string> {
    return this.namesIn("running").filter(
      (name) => !(hasSucceeded && this.run.journal.get("owned", name)!.value.outlives)
    )
  }

  /**
   * Sets the work that a failure has released back to `running`. Called if the execution halts until an operator
   * resumes it, because it will need that work again then.
   */
  keepDespiteFailure(): void {
    for (const name of this.releasedByFailure) if (this.stateOf(name) === "released") this.set(name, "running")
  }

  /**
   * If `text` is the message of a refused child, returns all refused children of that child's workflow whose payloads
   * differ in the same fields.
   */
  refusedBy(text: string): Halt["refused"] {
    const named = this.refusals.find((it) => it.text === text)
    const alike = this.refusals.filter((it) => it.child[0] === named?.child[0] && it.difference === named.difference)
    return (
      named && { difference: named.difference, children: alike.slice(0, maxKeptPayloads).map(({ child }) => child) }
    )
  }

  /**
   * Called for a signal from the inbox. Returns `true` if it only confirms that a child has stopped as it was told to.
   * Such a signal is not stored as the child's outcome, so that the child can be started anew.
   */
  endsStop(name: string, { value }: Entry): boolean {
    if (this.stateOf(name) === "stopping" && resultOf(value).outcome === "interrupted") this.set(name, "stopped")
    return this.stateOf(name) === "stopped"
  }
}
