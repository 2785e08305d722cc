/**
 * Makes one call of a swarm plan in its form (such as `alone` or `transact`, see `Plan.ts`), and records its results in
 * the history.
 */
import { Cause, Effect, Exit, Schedule } from "effect"
import { Store, StoreError, Tx } from "@weft/domain"
import { attemptOf } from "../../../packages/domain/src/stm/context/currentAttempt.ts"
import { type Outcome, type History, type Instant, type Observation, type Results } from "../check/History.ts"
import { isTake } from "../check/requeue.ts"
import type { Work } from "../kinds/Kind.ts"
import { timerErrorMillis } from "../kinds/Witness.ts"
import {
  type Call,
  hasEvent,
  hasOutages,
  kindsIn,
  mayWait,
  mayWrite,
  needsLock,
  operationsOf,
  rowOf,
  type Steps
} from "../plan/Plan.ts"
import { type Actor, reportError } from "./Actor.ts"
import { transactOnServer } from "./api.ts"
import { catchPlanned, OnHook, tagOf } from "./Application.ts"

export type CallBody = Pick<Call, "form" | "modifiers" | "limitMillis" | "steps">

interface Attempt {
  readonly start: Instant
  readonly results: Results
  /** How many of the call's steps it has finished. */
  finished: number
  hasWrites: boolean
  /** When it has finished all steps. */
  endMillis?: number
}

/** The errors that a call's own options may cause. */
const modifiersByError: Readonly<Record<string, Call["modifiers"][number]>> = {
  TransactionTimeout: "timeout",
  RetriesExhausted: "schedule",
  TimeoutError: "interrupt"
}

/**
 * A waiting call runs again whenever an entry that it has seen expires, even one that it has written itself. With a
 * short TTL that makes thousands of equal attempts, which would use up the steps of the search.
 */
const maxCheckedAttempts = 100

const maxRequeueMillis = 1_000

/** This polls, because a callback of the store would run the fibers of a paused process. */
const failAtNextCommit = Effect.fnUntraced(function* ({ commits }: History) {
  const { length } = commits
  while (commits.length === length) yield* Effect.sleep(0.5)
  return yield* new Cause.TimeoutError()
})

export class RunningCall {
  readonly who: string
  readonly call: CallBody
  readonly start: Instant
  /** Set once the call is in the history. */
  observation: Observation | undefined
  private readonly actor: Actor
  /** All calls that the process has begun. */
  private readonly siblings: ReadonlyArray<RunningCall>
  /** When the call has acquired its lock, if it needs one. It can't take effect earlier. */
  private admitted: Instant
  private attempt: Attempt
  private mayHaveCommitted = false
  private version: number | undefined
  private commitHooks = 0
  /** The ids of the `hook` steps whose effects have run. */
  private readonly hooks: Array<number> = []
  private checkedAttempts = 0
  /** Its wait in the last lull. It can't have taken effect before. */
  private lastWait: Observation | undefined

  constructor(actor: Actor, call: CallBody, siblings: ReadonlyArray<RunningCall> = []) {
    this.who = [actor.application.name, call.form, ...call.modifiers].join(" ")
    this.actor = actor
    this.call = call
    this.siblings = siblings
    this.start = actor.history.now()
    this.admitted = this.start
    this.attempt = { start: this.start, results: {}, finished: 0, hasWrites: false }
  }

  run(): Work {
    const { application, history } = this.actor
    const { form, limitMillis, modifiers, steps } = this.call
    for (const each of [form, ...modifiers]) history.situations.add(`form ${each}`)
    history.lulls.noteActivity()
    let work = Effect.suspend(() => this.inForm())
    if (modifiers.includes("underLock")) {
      const admit = Effect.sync(() => (this.admitted = history.now()))
      work = application.locks[mayWrite(steps) ? "write" : "read"]("/calls").withLock(Effect.andThen(admit, work))
    }
    if (modifiers.includes("interrupt")) {
      if (modifiers.includes("atCommit")) work = Effect.raceFirst(work, failAtNextCommit(history))
      work = Effect.timeout(work, limitMillis)
    }
    return Effect.exit(Effect.onExit(work, (exit) => Effect.sync(() => this.end(exit))))
  }

  /** Records that the outcome will never be known, as after the death of the process. */
  abandon(
    isInterrupted = this.call.modifiers.includes("interrupt") || this.call.modifiers.includes("underLock")
  ): void {
    if (this.observation !== undefined) return
    const { unknownTakes } = this.actor.history
    const [first] = operationsOf(this.call.steps)
    const takes = first && rowOf(first).takes
    if (first && takes) unknownTakes.set(first.on, (unknownTakes.get(first.on) ?? 0) + takes.max)
    this.record({
      outcome: this.mayHaveCommitted && takes === undefined ? "unknown" : "refused",
      isInterrupted,
      requeuesByMillis: this.mustRequeue() ? this.actor.history.millis() + maxRequeueMillis : undefined
    })
  }

  /**
   * Whether the call only takes, and its process lives on. A hook may already rely on the commit, and an interruption
   * during the release of a lock comes after the take has returned.
   */
  private mustRequeue(): boolean {
    const { plan, remote } = this.actor
    const { form, modifiers, steps } = this.call
    return (
      (remote === undefined || form === "alone") &&
      !modifiers.includes("underLock") &&
      !modifiers.includes("onCommit") &&
      !JSON.stringify(steps).includes('"hook"') &&
      !hasOutages(plan) &&
      !hasEvent(plan, "deploy", "drop", "migrate") &&
      operationsOf(steps).every((operation) => isTake(operation) || !rowOf(operation).isWrite)
    )
  }

  /** At the end of a run, a call may still run only if the model makes it wait, too. */
  audit(): void {
    if (this.observation !== undefined) return
    const { history } = this.actor
    if (!mayWait(this.call.steps))
      history.fail("stall", `${this.who} at ${this.start.millis.toFixed(1)} ms has not ended`)
    history.situations.add("a call still waits at the end")
    this.record({ outcome: "waits", start: history.now() })
  }

  /** The same holds in a lull. A call must also have ended by then if it has a time limit, or if its lock is free. */
  auditLull(start: Instant, hasHolder: boolean): void {
    if (this.observation !== undefined) return
    const { history } = this.actor
    const { modifiers, steps } = this.call
    const hasTimeLimit = modifiers.includes("interrupt") || modifiers.includes("timeout")
    if (hasHolder && needsLock(this.call) && !modifiers.includes("interrupt")) return
    if (hasTimeLimit || !mayWait(steps)) {
      const lull = `the lull from ${start.millis.toFixed(1)} ms`
      return history.fail("stall", `${this.who} at ${this.start.millis.toFixed(1)} ms has not ended in ${lull}`)
    }
    const who = `${this.who} since ${this.start.millis.toFixed(1)} ms, in a lull`
    this.lastWait = history.observe({ who, steps, start, outcome: "waits" })
  }

  private inForm(): Work<Outcome> {
    const { application, remote } = this.actor
    const { form, steps } = this.call
    this.mayHaveCommitted = form === "alone" || remote !== undefined
    if (remote !== undefined && (form !== "alone" || operationsOf(steps).some((each) => rowOf(each).needsStore)))
      return Effect.map(transactOnServer(remote, steps), ({ ending, results }) => {
        Object.assign(this.attempt.results, results)
        return ending
      })
    const work = form === "alone" ? application.perform(steps, this.attempt.results) : this.onTime(this.transaction())
    const outcome = catchPlanned(Effect.as(work, "done" as const), Effect.succeed("failed" as const))
    return Effect.provideService(outcome, OnHook, (id) => void this.hooks.push(id))
  }

  /** A `timeout` must end a transaction at its time. Only computing, or a commit in flight, may delay that. */
  private onTime(transaction: Work): Work {
    const { history } = this.actor
    if (!this.call.modifiers.includes("timeout") || !history.lulls.isWatched) return transaction
    const dueMillis = history.millis() + this.call.limitMillis
    const busyMillis = history.busyMillis()
    const check = (exit: Exit.Exit<unknown, unknown>) => {
      const isTimeout = Exit.isFailure(exit) && tagOf(Cause.squash(exit.cause)) === "TransactionTimeout"
      const isEarly = isTimeout && history.millis() < dueMillis - timerErrorMillis
      const lateMillis = (this.attempt.endMillis ?? history.millis()) - dueMillis - (history.busyMillis() - busyMillis)
      if (isTimeout) history.situations.add("a timeout is checked")
      if (isEarly || lateMillis > timerErrorMillis)
        history.fail("wrong timeout", `${this.who} has ended at ${history.millis()} ms, and was due at ${dueMillis} ms`)
    }
    return Effect.onExit(transaction, (exit) => Effect.sync(() => check(exit)))
  }

  private transaction(): Work {
    const { form, limitMillis, modifiers, steps } = this.call
    const options: Tx.Options = {
      ...(modifiers.includes("label") && { label: `${steps.length} steps` }),
      ...(modifiers.includes("readOnly") && { readOnly: true }),
      ...(modifiers.includes("noEscalation") && { escalate: false }),
      ...(modifiers.includes("timeout") && { timeout: limitMillis }),
      ...(modifiers.includes("schedule") && { retry: Schedule.recurs(limitMillis % 5) })
    }
    if (form === "runLocked") return Store.runLocked(this.body())
    if (form === "explain") return Tx.explain(this.body())
    if (form === "fn") {
      const { label = "call", ...others } = options
      return Tx.fn(label, others)(() => this.body())()
    }
    if (form === "transact") return Tx.transactWith(this.body(), options)
    return Effect.map(Tx.versioned(this.body(), options), ({ version }) => {
      if (this.attempt.hasWrites) this.version = version
      else this.observeSnapshot("at its version", steps, version)
    })
  }

  private body(): Work {
    return Effect.gen({ self: this }, function* () {
      const { application, history } = this.actor
      this.observeDiscardedAttempt()
      const attempt: Attempt = { start: history.now(), results: {}, finished: 0, hasWrites: false }
      this.attempt = attempt
      for (const step of this.call.steps) {
        yield* application.perform([step], attempt.results)
        attempt.finished++
      }
      // The public API exposes neither of these, but they save the checker most of its search.
      const { journal, transaction } = attemptOf(yield* Effect.fiber)!
      attempt.hasWrites = journal.hasWrites
      attempt.endMillis = history.millis()
      this.mayHaveCommitted ||= attempt.hasWrites
      if (!this.call.modifiers.includes("onCommit")) return
      yield* Tx.onCommit(
        Effect.sync(() => {
          this.commitHooks++
          if (attempt.hasWrites) this.version = transaction.committedAt
        })
      )
    })
  }

  /** Opacity: a discarded attempt has also seen one state of the store, unless it has read uncommitted writes of its process. */
  private observeDiscardedAttempt(): void {
    const { finished, start } = this.attempt
    const wasWriting = ({ mayHaveCommitted, observation }: RunningCall) =>
      mayHaveCommitted &&
      (observation === undefined || observation.outcome === "unknown" || observation.end.tick > start.tick)
    if (
      finished === 0 ||
      this.checkedAttempts === maxCheckedAttempts ||
      this.siblings.some((other) => other !== this && wasWriting(other) && mayWrite(other.call.steps))
    )
      return
    this.checkedAttempts++
    this.actor.history.situations.add("a discarded attempt is checked")
    this.observeSnapshot("in a discarded attempt", this.call.steps.slice(0, finished))
  }

  /**
   * The earliest time that the last attempt may see, if it only reads. It may see an entry that has expired since its
   * first read (GUARANTEES-TRANSACTIONS.md). Under a lock, that read is the check of the lock, which precedes the body.
   */
  private get snapshotMillis(): number {
    return (this.call.modifiers.includes("underLock") ? this.admitted : this.attempt.start).millis
  }

  /** Records steps that have changed nothing, and may have read a state from before the call. */
  private observeSnapshot(when: string, steps: Steps, version?: number): void {
    const { hasWrites, results, start } = this.attempt
    const who = `${this.who}, ${when}`
    this.actor.history.observe({
      who,
      steps,
      start: { tick: 0, millis: hasWrites ? start.millis : this.snapshotMillis },
      outcome: "discarded",
      results,
      version
    })
  }

  private end(exit: Exit.Exit<Outcome, unknown>): void {
    if (this.observation !== undefined) return
    if (Exit.isSuccess(exit) && this.lastWait !== undefined) this.noteWakeUp()
    const { commitHooks, version } = this
    const { finished, hasWrites, results, start } = this.attempt
    const isReader = finished > 0 && !hasWrites
    const isDone = Exit.isSuccess(exit) && exit.value === "done"
    if (commitHooks > 1 || (isDone && finished > 0 && this.call.modifiers.includes("onCommit") && commitHooks === 0))
      this.actor.history.fail("wrong commit", `${this.who} has run its onCommit ${commitHooks} times`)
    if (Exit.isFailure(exit)) this.endWithError(exit.cause)
    else if (this.call.form === "explain" && this.actor.remote === undefined) this.recordRefusal()
    else
      this.record({
        outcome: exit.value,
        results,
        hooks: this.actor.remote === undefined ? this.hooks : undefined,
        version,
        isReader,
        start: hasWrites ? start : { ...this.admitted, millis: this.snapshotMillis }
      })
  }

  private noteWakeUp(): void {
    const { application, history, plan } = this.actor
    const { link } = plan.processes.find(({ name }) => name === application.name)!
    for (const what of [link, ...kindsIn(this.call.steps)]) history.situations.add(`woken after a lull: ${what}`)
  }

  private endWithError(cause: Cause.Cause<unknown>): void {
    const { history, plan } = this.actor
    const error = Cause.squash(cause)
    const modifier = modifiersByError[tagOf(error)]
    if (modifier !== undefined && this.call.modifiers.includes(modifier))
      history.situations.add(`error ${tagOf(error)}`)
    else reportError(this.actor, this.who, cause)

    const [first] = operationsOf(this.call.steps)
    const isInterrupted = Cause.hasInterruptsOnly(cause) || modifier === "interrupt"
    // Only its own process knows of an item that has left the store, and that process may end before it can requeue it.
    const mayEndFirst = hasEvent(plan, "kill", "drop") || (hasOutages(plan) && hasEvent(plan, "deploy"))
    const isRequeued = isInterrupted && first && rowOf(first).takes?.isUndone && !mayEndFirst
    const isRefused =
      error instanceof StoreError ? !error.reason.mayHaveTakenEffect : modifier === "timeout" || modifier === "schedule"
    // The release of a lock comes after a take has returned its items. An interruption then requeues nothing.
    const hasReturned =
      isRequeued && this.call.modifiers.includes("underLock") && this.attempt.results[first.id]?.startsWith("[")
    if (hasReturned) this.record({ outcome: "done", results: this.attempt.results })
    else if (isRefused || isRequeued) this.recordRefusal()
    else if (this.commitHooks > 0) this.record({ outcome: "done", results: this.attempt.results })
    else this.abandon(isInterrupted || tagOf(error) === "LockLost")
  }

  private recordRefusal(): void {
    if (this.hooks.length > 0) this.actor.history.fail("wrong commit", `${this.who} has run a hook without a commit`)
    this.record({ outcome: "refused" })
  }

  private record(outcome: Pick<Observation, "outcome"> & Partial<Observation>): void {
    this.actor.history.lulls.noteActivity()
    this.observation = this.actor.history.observe({
      who: this.who,
      steps: this.call.steps,
      start: this.admitted,
      follows: this.lastWait,
      ...outcome
    })
  }
}
