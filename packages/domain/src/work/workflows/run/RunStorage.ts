/**
 * The reads and the commits of a run. Each commit checks that the run still has its job.
 *
 * The generators below are methods instead of closures. V8 makes a new prototype for each generator function, so
 * creating them for each run would be slow.
 *
 * `drive.ts` calls `save` to store the changes of the journal. The *inbox* of an execution has the signals and
 * interrupts that have arrived from outside. `receive` moves them into the journal.
 *
 * The outcome of the last step commits together with the result. Only the function knows whether a step is its last. So
 * the run *postpones* the commit of an outcome, and lets the function continue until it blocks or ends. Unless it has
 * succeeded by then, the run stores that outcome before it does anything else. A crash in between is like one before the
 * commit: the step runs again, and nothing in the store depends on its first outcome.
 */
import * as Cause from "effect/Cause"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Equal from "effect/Equal"
import { constVoid } from "effect/Function"
import { isOutage, isTooLarge } from "../../../backend/errors.ts"
import { StoreError } from "../../../backend/StoreError.ts"
import type { LeaseLost } from "../../jobs/DJobs.ts"
import * as Operation from "../../../stm/operations/Operation.ts"
import { releaseInBackground } from "../../../stm/run/eventually.ts"
import { transact } from "../../../stm/run/runTransaction.ts"
import { StepLimit } from "../../../stm/store/StepLimit.ts"
import { Store } from "../../../stm/store/Store.ts"
import { retryEachTransaction } from "../../../stm/context/outageRetries.ts"
import * as Tx from "../../../stm/Tx.ts"
import { transactEagerly } from "../start.ts"
import type { Entry, Kind, Stored } from "../stored/entries.ts"
import { now, type Sleep, together, WorkflowFailed } from "../stored/Executions.ts"
import type { Change } from "../stored/Journal.ts"
import { stalls } from "../stored/outcomes.ts"
import type { CompensationLog } from "./CompensationLog.ts"
import type { OwnedWork } from "./OwnedWork.ts"
import type { RunState } from "./RunState.ts"
import type { Command, Wait } from "./Wait.ts"

interface Run extends RunState {
  readonly compensationLog: CompensationLog
  readonly owned: OwnedWork
  readonly hasRivals: boolean
  pauseUnstorable(name: string, why: string): void
}

/** The outcome of a step whose commit is postponed. */
interface Postponed {
  readonly change: Change
  readonly wait: Wait
}

/** The maximum number of journal changes, starts and stops of children in one commit. */
const maxChanges = 200

/** Like `Tx.onCommit`, which copies its caller's context three times. */
const afterCommit = (f: () => void): Command =>
  Operation.make(Store, "workflow.afterCommit", (tx) => tx.onCommit({ effect: Effect.sync(f) }))

/** Like `Tx.transact`, for a body that only stores what is encoded already. */
export const transactUnguarded = <A, E>(
  body: Effect.Effect<A, E, Store | Tx.Transaction>
): Effect.Effect<A, E | StoreError, Store> => transact(body, Store, { isUnguarded: true })

export class RunStorage {
  private readonly run: Run
  private readonly limit = new StepLimit(maxChanges)
  private hasCheckpointed = false
  private announcedSleep: Sleep | undefined
  private postponed: Postponed | undefined
  /** Done when the latest postponed outcome is stored, and interrupted if it can't be. */
  private stored: Deferred.Deferred<void> | undefined
  /**
   * What the run knows of its inbox:
   * - `read`: the run has read the inbox, and has not waited or committed since.
   * - `unknown`: an entry may have arrived since.
   * - `watched`: a fiber waits for the next entry (`watchInbox`).
   * - `hasNews`: an entry has arrived, and the run must read the inbox before its next decision.
   */
  inbox: "read" | "unknown" | "watched" | "hasNews" = "read"
  /**
   * The store's time just before the inbox was last read. The run knows all signals up to this time. A sleep that is
   * due later must not end yet, because it might overtake a signal that the run has not read.
   */
  knownMillis = 0
  /** Set in an eager run (`start.ts`). It has read nothing, so the read cache lacks what its commits check. */
  guesses = false

  constructor(run: Run) {
    this.run = run
  }

  /**
   * Turns a permanent refusal of the store into `WorkflowFailed`, which waits for an operator. Otherwise the job would
   * be retried, and each retry would repeat the step and be refused again. Returns other errors unchanged.
   */
  explain<E>(error: E): E | WorkflowFailed {
    if (!StoreError.is(error) || stalls(Cause.fail(error))) return error
    const message = `${this.run.label} can't store what it has done. Fix that step, and resume it. ${error.message}`
    return new WorkflowFailed({ message })
  }

  /** Moves entries of the inbox into the journal. `millis` is the store's time just before they were read. */
  receive(entries: Stored, millis: number): void {
    const run = this.run
    this.knownMillis = Math.max(this.knownMillis, millis)
    for (const [[, , kind, name], entry] of entries) {
      if (run.journal.isTakenFromInbox(kind, name)) continue
      run.journal.takeFromInbox(kind, name, kind === "signal" && run.owned.endsStop(name, entry) ? undefined : entry)
      if (kind === "interrupt" && run.state._tag === "running") run.state = { _tag: "stopping" }
    }
  }

  readonly readInbox = Effect.gen(() => this.readInboxSteps());

  private *readInboxSteps() {
    const { executions, store } = this.run.shared
    if (this.inbox !== "watched") this.inbox = "read"
    const millis = yield* now
    this.receive(yield* store.engine.outages.retry(Tx.transact(executions.arrivals(this.run.ref)), isOutage), millis)
  }

  /**
   * Waits until the inbox has a new entry, and notifies the run. An error is ignored here: the run then reads the inbox
   * itself, and gets the error there.
   */
  readonly watchInbox = Effect.gen(() => this.watchInboxSteps());

  private *watchInboxSteps() {
    const { journal, ref, shared } = this.run
    const hasNews = Effect.flatMap(shared.executions.inbox.keys({ prefix: ref }), (keys) =>
      Tx.check(keys.some(([, , kind, name]) => !journal.isTakenFromInbox(kind, name)))
    )
    yield* Effect.ignore(retryEachTransaction(Store, Tx.transact(hasNews)))
    this.inbox = "hasNews"
    this.run.changed()
  }

  /** Waits until the inbox has an interrupt. Ignores errors, as `watchInbox` does. */
  get untilInterrupted(): Effect.Effect<void, never, Store> {
    const { ref, shared } = this.run
    const hasInterrupt = Effect.flatMap(shared.executions.inbox.has([...ref, "interrupt", ""]), Tx.check)
    return Effect.ignore(retryEachTransaction(Store, Tx.transact(hasInterrupt)))
  }

  /** Lets the current transaction commit only while this run has the job. Returns whether there is a new interrupt. */
  readonly fence = Effect.gen(() => this.fenceSteps());

  private *fenceSteps() {
    const { job, journal, ref, shared } = this.run
    // The two reads are made one after the other. Both are usually in the cache, so making them concurrent would gain
    // nothing.
    yield* job.check
    const isNew = !journal.has("interrupt") && (yield* shared.executions.inbox.has([...ref, "interrupt", ""]))
    if (isNew) this.inbox = "hasNews"
    return isNew
  }

  /** Reads an entry along with other reads, so that a later `record` needs no round trip. */
  prefetch(kind: Kind, name: string) {
    return this.run.shared.executions.entry(this.run.ref, kind, name)
  }

  /** Adds an entry to the journal, in the current transaction. */
  record<K extends Kind>(kind: K, name: string, entry: Entry<K>): Command {
    const { journal, ref, shared } = this.run
    const learn = afterCommit(() => journal.learn(kind, name, entry))
    return Effect.andThen(shared.executions.journal.set([...ref, kind, name], entry), learn)
  }

  /**
   * Saves a checkpoint of the job when a step is stored, at most once in a run, and only if the job has been tried
   * before. The reason is that a job which crashes often backs off for hours, and is dead in the end. A long execution
   * that still completes steps should not die that way, and a checkpoint resets the count of its crashes.
   */
  readonly noteProgress = Effect.gen(() => this.noteProgressSteps());

  private *noteProgressSteps() {
    const { job, journal } = this.run
    if (job.attempts === 1 || this.hasCheckpointed) return
    yield* job.saveCheckpoint(journal.size)
    yield* afterCommit(() => (this.hasCheckpointed = true))
  }

  /** Returns the command that shows a sleep in the job's progress, unless it is shown already. */
  announceSleep(sleep: Sleep): ReadonlyArray<Command> {
    if (Equal.equals(sleep, this.announcedSleep)) return []
    this.announcedSleep = sleep
    return [this.run.job.progress(sleep)]
  }

  /**
   * Whether the job's progress shows a sleep that is not over. Only a run that wakes early must update the progress.
   */
  get isShownAsleep(): boolean {
    return this.run.nowMillis < (this.announcedSleep?.untilMillis ?? 0)
  }

  announceAwake(): ReadonlyArray<Command> {
    return this.announceSleep({ untilMillis: this.run.nowMillis, waitsFor: [] })
  }

  get unsaved(): ReadonlyArray<Change> {
    this.run.compensationLog.countUnnamed()
    return this.run.journal.unsaved(this.run.nowMillis)
  }

  /** The commands that stop the children and items which the run has released. They go into the next commit. */
  private get stops(): ReadonlyArray<Command> {
    const { journal, owned, ref, shared } = this.run
    return owned.namesIn("released").map((name) => {
      const entry = journal.get("owned", name)!
      return Effect.flatMap(shared.executions.release(ref, name, entry.value), (state) =>
        this.record("owned", name, { ...entry, value: { ...entry.value, state } })
      )
    })
  }

  /** Whether the changes are few and small enough to join a commit that can't be divided. */
  get fitsAnyCommit(): boolean {
    const { unsaved } = this
    return unsaved.length <= 16 && JSON.stringify(unsaved).length <= 4_096 && this.stops.length === 0
  }

  /** Writes changes in the current transaction. */
  write(changes: ReadonlyArray<Change>): Command {
    const { journal, ref, shared } = this.run
    if (changes.length === 0) return Effect.void
    const saved = afterCommit(() => {
      journal.saved(changes)
      if (this.postponed && changes.includes(this.postponed.change)) this.endPostponement(Effect.void)
    })
    return Effect.andThen(shared.executions.write(ref, changes), saved)
  }

  /**
   * Commits changes and commands. During an outage it waits instead of failing, so that the outcomes of finished steps
   * are not lost. A lost reply does not make it commit twice.
   */
  private commit(changes: ReadonlyArray<Change>, commands: ReadonlyArray<Command>) {
    if (this.inbox === "read") this.inbox = "unknown"
    const body = Effect.gen(() => this.commitBody(changes, commands))
    return retryEachTransaction(Store, commands.length === 0 ? transactUnguarded(body) : transactEagerly(body))
  }

  private *commitBody(changes: ReadonlyArray<Change>, commands: ReadonlyArray<Command>) {
    if (this.guesses) yield* this.run.shared.executions.assumeNo(this.run.ref, "interrupt")
    yield* this.fence
    yield* this.write(changes)
    if (commands.length > 0) yield* Effect.all(commands, together)
    if (changes.some(({ entry, kind }) => kind === "step" && entry)) yield* this.noteProgress
  }

  /** Stores all changes, stops what the run has released, and then runs `starts`. That is one commit unless it is too large. */
  save(starts: ReadonlyArray<Command> = []): Effect.Effect<void, LeaseLost | StoreError | WorkflowFailed, Store> {
    const [changes, commands] = [[...this.unsaved], [...this.stops, ...starts]]
    const saveSome = (limit: number) => {
      const some = changes.slice(0, limit)
      const next = commands.slice(0, limit - some.length)
      return Effect.map(this.commit(some, next), () => {
        changes.splice(0, some.length)
        commands.splice(0, next.length)
      })
    }
    const saveAll = Effect.whileLoop({
      while: () => changes.length + commands.length > 0,
      body: () => this.limit.run(saveSome),
      step: constVoid
    })
    return Effect.catch(saveAll, (error) => {
      // A commit that is too large is divided, until the change that is too large by itself comes first.
      const [first] = changes
      if (!StoreError.is(error) || !isTooLarge(error) || first?.kind !== "step" || first.entry === undefined)
        return Effect.fail(this.explain(error))
      this.run.pauseUnstorable(first.name, error.message)
      return this.save(starts)
    })
  }

  /**
   * Like `save`, but postpones the outcome of a step that may be the last. That outcome must be small, because the run
   * can't take it back from the function if the store refuses it.
   */
  saveOrPostpone(): ReturnType<RunStorage["save"]> {
    const { hasRivals, journal, state, waits } = this.run
    const [wait] = waits.values()
    const isAlone = wait !== undefined && wait.coroutine.step === undefined && !hasRivals && state._tag === "running"
    const change = isAlone && this.fitsAnyCommit ? journal.onlyChange : undefined
    if (change?.kind !== "step" || change.entry === undefined) return this.save()
    this.postponed = { change: journal.postpone(change), wait: wait! }
    this.stored = Deferred.makeUnsafe()
    return Effect.void
  }

  /** Whether the function has received an outcome that is not stored. */
  get isAhead(): boolean {
    return this.postponed !== undefined && !this.run.waits.has(this.postponed.wait.id)
  }

  /** Waits until the run has stored all outcomes that the function has received. */
  get untilCaughtUp(): Effect.Effect<void> {
    return this.stored === undefined ? Effect.void : Deferred.await(this.stored)
  }

  private endPostponement(how: Effect.Effect<void>): void {
    this.postponed = undefined
    Deferred.doneUnsafe(this.stored!, how)
  }

  /** Stores the postponed outcome, and none of the later changes, which may be the work of a broken deploy. */
  savePostponed(): ReturnType<RunStorage["save"]> {
    if (this.postponed === undefined) return Effect.void
    return Effect.mapError(this.commit([this.postponed.change], []), (error) => {
      this.endPostponement(Effect.interrupt)
      return this.explain(error)
    })
  }

  /** Stores the postponed outcome if `self` fails or is interrupted, so that the next run does not repeat its step. */
  keepingOutcome<A, E, R>(self: Effect.Effect<A, E, R>) {
    const saveInBackground = () => {
      const { postponed } = this
      if (postponed === undefined) return Effect.void
      this.endPostponement(Effect.interrupt)
      const commit = Tx.transact(Effect.andThen(this.fence, this.write([postponed.change])))
      const onlyOutages = (error: unknown) => (StoreError.is(error) && isOutage(error) ? error : Effect.void)
      return releaseInBackground(Store, Effect.catch(commit, onlyOutages))
    }
    return self.pipe(
      Effect.catchCause((cause) => Effect.andThen(this.savePostponed(), Effect.failCause(cause))),
      Effect.onInterrupt(saveInBackground)
    )
  }

  /**
   * Runs `last`, which makes the last commit of the run. If the unsaved changes are few, `last` gets a command that
   * writes them in its own transaction. Otherwise they are stored first.
   */
  finish<A, E>(last: (changes: Command) => Effect.Effect<A, E, Store>) {
    return Effect.flatMap(this.fitsAnyCommit ? Effect.void : this.save(), () => last(this.write(this.unsaved)))
  }
}
