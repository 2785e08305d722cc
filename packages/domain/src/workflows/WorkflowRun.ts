/** One run of an execution, in the process that has its job: a replay of its journal, and then new steps. */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import type * as Schema from "effect/Schema"
import * as Scope from "effect/Scope"
import type * as Workflow from "effect/workflow/Workflow"
import * as WorkflowEngine from "effect/workflow/WorkflowEngine"
import { StoreError } from "../backend/StoreError.ts"
import type * as DJobs from "../jobs/DJobs.ts"
import { Store } from "../transaction/Store.ts"
import * as Tx from "../transaction/Tx.ts"
import { ArrivalOrder, quietTurns } from "./ArrivalOrder.ts"
import type { DataWaits, Probe } from "./DataWaits.ts"
import {
  type Control,
  type Entry,
  type Executions,
  type Halt,
  type Kind,
  labelOf,
  now,
  type Ref,
  together,
  WorkflowFailed
} from "./Executions.ts"
import { stalls } from "./outcomes.ts"
import { UnhandledFailures } from "./UnhandledFailures.ts"
import { makeInstance } from "./effectInternals.ts"
import { isOutage } from "../backend/errors.ts"

export type Instance = WorkflowEngine.WorkflowInstance["Service"]

/** What all runs of an engine share. */
export interface Shared {
  readonly store: Store.Shape
  readonly executions: Executions
  readonly dataWaits: DataWaits
  readonly maxJournalEntries: number
  /** The repeated names that this process has reported. */
  readonly reported: Set<string>
}

type Stored = ReadonlyArray<readonly [readonly [string, string, Kind, string], Entry]>

export const CurrentRun = Context.Reference<WorkflowRun | undefined>("@weft/domain/WeftWorkflow/CurrentRun", {
  defaultValue: () => undefined
})

/** Most repeated names that a process remembers. Names may contain data, so there may be any number of them. */
const maxReported = 1_000

export class WorkflowRun {
  readonly shared: Shared
  readonly ref: Ref
  readonly job: DJobs.Run<unknown, Store, number>
  readonly instance: Instance
  /** Has the fibers that watch for arrivals. It closes when the workflow's fiber has ended. */
  readonly scope = Scope.makeUnsafe()
  readonly preemption = WorkflowEngine.makeDeferredState()
  readonly order: ArrivalOrder
  readonly failures = new UnhandledFailures()
  /** The step whose failure has stopped a workflow with `SuspendOnFailure`. Such a failure has no entry. */
  haltedStep: string | undefined
  readonly failedCompensations: Array<{ readonly cause: Cause.Cause<never>; readonly forget: Halt["forget"] }> = []
  /** The names of the signals that a branch has asked for in vain. Each tells whether a branch still waits for it. */
  readonly missed = new Map<string, () => boolean>()
  /** The steps that wait for data, by the names of their entries. */
  readonly probes = new Map<string, Probe>()
  control: Control = {}
  /** Whether the workflow's function has returned, failed or suspended. Only its finalizers run from then on. */
  hasBodyEnded = false
  /** Whether the function has an outcome, so that its compensations and other finalizers run. */
  isEnding = false
  /** The store's time just before the signals were read. A clock that is due later might pass an unread signal. */
  knownMillis = 0
  /** Whether the run has waited for anything since it has read the journal, so that new signals are likely. */
  isLive = false
  /** Why this run can't go on. Nothing that the workflow does from then on is its outcome. */
  broken: Cause.Cause<unknown> | undefined
  fiber: Fiber.Fiber<unknown, unknown> | undefined
  /** The first outcome of each new step. Steps with one name may run side by side, and a replay finds only one entry. */
  readonly outcomes = new Map<string, Entry>()
  readonly #entries = new Map<string, Entry>()
  readonly #asked = new Set<string>()
  /** The names of clocks that are not stored yet. The next commit takes them along. */
  readonly #newClocks = new Set<string>()
  #hasAdvanced = false
  #stepsInFlight = 0
  readonly #noSteps = Latch.makeUnsafe(true)

  constructor(shared: Shared, workflow: Workflow.Any, job: WorkflowRun["job"], expected: ReadonlyArray<string>) {
    this.shared = shared
    this.ref = [workflow._tag, job.id]
    this.job = job
    this.order = new ArrivalOrder(expected)
    // Effect skips the compensations of an abandoned instance. A broken run needs that. So does a compensation that
    // suspends: Effect goes on closing the scope, and the next compensation would overtake it.
    this.instance = makeInstance(workflow, job.id, () => this.broken !== undefined || this.isCompensationWaiting)
  }

  get isCompensationWaiting(): boolean {
    return this.instance.suspended && this.instance.scope.state._tag === "Closed"
  }

  /** When the execution was interrupted, or its compensations began. `Infinity` if neither has happened. */
  get stopMillis(): number {
    return Math.min(this.control.interrupt?.at ?? Infinity, this.control.undo?.at ?? Infinity)
  }

  /** An execution that has stopped is replayed only to collect its compensations. Until these begin, it starts nothing. */
  get refusesWork(): boolean {
    return this.stopMillis < Infinity && !this.hasBodyEnded
  }

  /** Whether an instance is that of an activity. The copies that races make share the scope of their original. */
  isInsideStep(instance: Instance): boolean {
    return instance.scope !== this.instance.scope
  }

  get label(): string {
    return `Execution ${this.ref[1]} of workflow ${JSON.stringify(this.ref[0])}`
  }

  entry(kind: Kind, name = ""): Entry | undefined {
    return this.#entries.get(labelOf(kind, name))
  }

  /** Takes entries of the journal that were read after the store's time `millis`. */
  learn(stored: Stored, millis: number): void {
    for (const [[, , kind, name], entry] of stored) this.#entries.set(labelOf(kind, name), entry)
    // The cast is right, because the kind of an entry says what it has. A checkpoint may have read a newer one.
    this.control = { ...(this.entry("control")?.value as Control | undefined), ...this.control }
    this.knownMillis = Math.max(this.knownMillis, millis)
    const arrivals = [...this.#entries].flatMap(([label, { at, value }]) => {
      if (label.startsWith("clock ")) return [{ label: `signal ${label.slice("clock ".length)}`, at: Number(value) }]
      return label.startsWith("signal ") || label.startsWith("step ") ? [{ label, at }] : []
    })
    this.order.know(arrivals)
  }

  /** Ends the run, so that its job fails with this cause. */
  abandon(cause: Cause.Cause<unknown>): Effect.Effect<never> {
    return Effect.suspend(() => {
      this.broken ??= cause
      this.fiber?.interruptUnsafe()
      return Effect.interrupt
    })
  }

  /** Runs a part of the engine, whose interface has no errors. So an error ends the run. */
  guard<A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<A, never, Exclude<R, Store>> {
    return Effect.catch(Effect.provideService(self, Store, this.shared.store), (error) => {
      // The store would refuse this write again, and each retry would repeat the step before it.
      const isRefused = StoreError.is(error) && !stalls(Cause.fail(error))
      const message =
        isRefused && `${this.label} can't store what it has done. Resume or interrupt it. ${error.message}`
      return this.abandon(Cause.fail(message === false ? error : new WorkflowFailed({ message })))
    })
  }

  /** Ends the run if the journal is full. Compensations may go on, so that `interrupt` can still end the execution. */
  get checkRoom(): Effect.Effect<void> {
    const max = this.shared.maxJournalEntries
    if (this.#entries.size < max || this.stopMillis < Infinity || this.hasBodyEnded) return Effect.void
    const message = `${this.label} has too many steps, sleeps, signals and children (maxJournalEntries is ${max}). It has stopped, and keeps what it has done. Raise maxJournalEntries and resume it, or interrupt it. Let a long loop go on in a new execution`
    return this.abandon(Cause.fail(new WorkflowFailed({ message })))
  }

  /** Logs a warning if the run has used this name before. */
  noteName(kind: "step" | "clock", name: string, shown: string): Effect.Effect<void> {
    const label = labelOf(kind, name)
    this.order.touch()
    if (!this.#asked.has(label)) {
      this.#asked.add(label)
      return Effect.void
    }
    const { reported } = this.shared
    const key = `${this.ref[0]} ${label}`
    if (reported.has(key)) return Effect.void
    if (reported.size >= maxReported) reported.clear()
    reported.add(key)
    return Effect.logWarning(
      `${this.label} uses the name ${JSON.stringify(shown)} twice. The second ${kind === "step" ? "step gets the result of the first, and does not run" : "sleep ends with the first"}. Give each its own name, such as one with the index of the loop`
    )
  }

  /** Lets the current transaction commit only while this run has the job, and adds the new clocks to it. */
  readonly fence = Effect.gen({ self: this }, function* () {
    const { executions } = this.shared
    const checked = Effect.catchTag(this.job.check, "JobLost", (lost) => this.abandon(Cause.fail(lost)))
    const [, control] = yield* Effect.all([checked, executions.control(this.ref)], together)
    this.control = control
    for (const name of this.#newClocks) {
      yield* executions.journal.set([...this.ref, "clock", name], this.entry("clock", name)!)
      yield* Tx.onCommit(Effect.sync(() => this.#newClocks.delete(name)))
    }
  })

  /** Commits an idempotent `body` while this run has the job. It waits for the end of an outage, to keep finished work. */
  checkpoint<A, E, R>(body: Effect.Effect<A, E, R>) {
    const retries = (error: unknown) => isOutage(error) && this.broken === undefined
    return this.guard(this.shared.store.engine.outages.retry(Tx.transact(Effect.andThen(this.fence, body)), retries))
  }

  /** Adds an entry to the journal, in the current transaction. */
  readonly record = Effect.fnUntraced({ self: this }, function* (kind: Kind, name: string, entry: Entry) {
    yield* this.shared.executions.journal.set([...this.ref, kind, name], entry)
    // A job with many crashes backs off for hours, and is dead in the end. A new checkpoint resets that count.
    if (this.job.attempts > 1 && !this.#hasAdvanced) yield* this.job.saveCheckpoint(this.#entries.size)
    const remember = () => {
      this.#entries.set(labelOf(kind, name), entry)
      this.#hasAdvanced = this.isLive = true
    }
    yield* Tx.onCommit(Effect.sync(remember))
  })

  /** Like `record`, with the present time. */
  recordNow(kind: Kind, name: string, value: Schema.Json) {
    return Effect.flatMap(now, (at) => this.record(kind, name, { at, value }))
  }

  setClock(name: string, at: number, dueMillis: number): void {
    this.#entries.set(labelOf("clock", name), { at, value: dueMillis })
    this.#newClocks.add(name)
  }

  /** Stores the new clocks now. Otherwise a crash during a long step would start them again. */
  get saveClocks(): Effect.Effect<void> {
    return Effect.suspend(() => (this.#newClocks.size === 0 ? Effect.void : this.checkpoint(Effect.void)))
  }

  asStepInFlight<A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> {
    return Effect.acquireUseRelease(
      Effect.sync(() => {
        this.#stepsInFlight++
        this.#noSteps.closeUnsafe()
      }),
      () => self,
      () => Effect.sync(() => --this.#stepsInFlight === 0 && this.#noSteps.openUnsafe())
    )
  }

  /**
   * Waits for `arrival` as long as other steps keep the run alive, and returns whether it has come. A branch that suspended
   * at once would lose each race against such a step.
   */
  whileStepsRun(arrival: Effect.Effect<unknown, unknown>): Effect.Effect<boolean> {
    const untilIdle = Effect.repeat(Effect.andThen(this.#noSteps.await, quietTurns), {
      until: () => this.#stepsInFlight === 0
    })
    return Effect.flatMap(quietTurns, () =>
      this.#stepsInFlight === 0
        ? Effect.succeed(false)
        : Effect.raceFirst(Effect.isSuccess(arrival), Effect.as(untilIdle, false))
    )
  }
}
