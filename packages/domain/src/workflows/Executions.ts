/**
 * Keeps the executions of workflows in a store. An execution that has not ended is a journal and exactly one job, and the
 * state of that job is the state of the execution. docs/internals/WORKFLOWS.md has the design.
 *
 * This file knows no Schema of a workflow, and loads nothing of `effect/workflow`. So the command line can use it.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { storeNow } from "../backend/storeTime.ts"
import * as DMap from "../collections/map/DMap.ts"
import * as DJobs from "../jobs/DJobs.ts"
import { withoutInbox } from "../jobs/inbox/handles.ts"
import { Store } from "../transaction/Store.ts"

/** Names an execution. */
export const Ref = Schema.Tuple([Schema.String, Schema.String])
export type Ref = readonly [workflow: string, id: string]

/**
 * What an entry of a journal records. `start`, `control` and `halt` occur once, with the name "".
 *
 * - `start`: the payload. `control`: a `Control`. `halt`: a `Halt`.
 * - `step`: the outcome of an activity. `clock`: when a durable sleep ends.
 * - `child`: that a child was started. `signal`: the outcome of a `DurableDeferred` or of a child.
 */
export const Kind = Schema.Literals(["start", "control", "halt", "step", "clock", "child", "signal"])
export type Kind = typeof Kind.Type

export const Entry = Schema.Struct({
  /** The store's time when the entry was made. */
  at: Schema.Finite,
  value: Schema.Json,
  /** How many milliseconds a step has run before `at`. */
  took: Schema.optionalKey(Schema.Finite),
  /** Set for a signal that came before its execution. Such an entry expires. */
  isEarly: Schema.optionalKey(Schema.Boolean),
  /** Set for a signal that came after an interrupt or an `undo`. Only compensations get it. */
  isLate: Schema.optionalKey(Schema.Boolean)
})
export type Entry = typeof Entry.Type

/** Whether the function of an execution must stop, and who gets its outcome. Each checkpoint reads it. */
export type Control = {
  readonly interrupt?: { readonly at: number; readonly isUnsafe: boolean }
  /** Set before the first compensation runs. From then on the execution can only end with a failure. */
  readonly undo?: { readonly at: number; readonly outcome: Outcome }
  readonly parents?: ReadonlyArray<Ref>
}

/** Why an execution has failed and stopped, and the steps and clocks that a resume forgets. */
export type Halt = {
  readonly defect: Schema.Json
  readonly forget: ReadonlyArray<readonly [Kind, string]>
  readonly isInCompensation: boolean
}

/** An `Exit` as JSON: a value, or the reasons of a failure. A reason without fields is an interruption. */
export type Outcome =
  | { readonly value: Schema.Json }
  | { readonly cause: ReadonlyArray<{ readonly error?: Schema.Json; readonly defect?: Schema.Json }> }

export const Ending = Schema.Literals(["success", "failure", "defect", "interrupted"])
export type Ending = typeof Ending.Type

/** Names one wait for data, and who watches it (`DataWaits.ts`). */
export const Wait = Schema.Tuple([Schema.String, Schema.Int])
export type Wait = readonly [watcher: string, number: number]

/** The value of an execution's job: what the last run has waited for. */
const Suspension = Schema.Struct({
  /** The first few of these, each made by `labelOf`. */
  waitsFor: Schema.optionalKey(Schema.Array(Schema.String)),
  /** Set if a step waits for data. */
  wait: Schema.optionalKey(Wait)
})
export type Suspension = typeof Suspension.Type

/** Names an entry within its journal. */
export const labelOf = (kind: Kind, name: string): string => `${kind} ${name}`

/** The name of the signal that has the outcome of a child. */
export const childSignal = ([workflow, id]: Ref): string => `child/${workflow}/${id}`

/** Makes the job of an execution dead, so that the execution waits for `resume`. After any other error it is retried. */
export class WorkflowFailed extends Schema.TaggedError<WorkflowFailed>()("WorkflowFailed", {
  message: Schema.String,
  cause: Schema.optionalKey(Schema.Defect())
}) {}

/** The longest backoff of a stalled execution, in milliseconds. */
export const maxBackoffMillis = 60_000

const isFailed = Schema.is(WorkflowFailed)
const retry = Schedule.min([Schedule.exponential("200 millis"), Schedule.spaced(maxBackoffMillis)]).pipe(
  Schedule.while(({ input }) => !isFailed(input))
)

type Limits = Pick<DJobs.MakeOptions<never, never, never>, "maxActive" | "rateLimit">
type Queue = DJobs.DJobs<Suspension, unknown, Store, unknown, number>

export const together = { concurrency: "unbounded" } as const

export const now: Effect.Effect<number, never, Store> = Effect.flatMap(Store, ({ engine }) => storeNow(engine.backend))

/** The methods that change something must run inside a transaction. */
export class Executions {
  readonly name: string
  readonly journal: DMap.DMap<readonly [workflow: string, id: string, Kind, name: string], Entry>
  /** Callers wait for these. In the journal, each step of each execution would be reported to their processes. */
  readonly results: DMap.DMap<Ref, Entry>
  /** The executions that have a result, in the order in which they expire. */
  readonly ended: DMap.DMap<readonly [workflow: string, at: number, id: string], Ending>
  readonly #queues = new Map<string, Queue>()
  readonly #limits: Limits

  constructor(name: string, limits: Limits = {}) {
    const { Finite, String, Tuple } = Schema
    this.name = name
    this.journal = DMap.make(`${name}/journal`, { key: Tuple([String, String, Kind, String]), value: Entry })
    this.results = DMap.make(`${name}/results`, { key: Ref, value: Entry })
    this.ended = DMap.make(`${name}/ended`, { key: Tuple([String, Finite, String]), value: Ending })
    this.#limits = limits
  }

  queue(workflow: string): Queue {
    let queue = this.#queues.get(workflow)
    if (queue === undefined) {
      // An operator may cancel the job. It is kept then, so that the execution shows as failed and can be resumed.
      const options = { ...this.#limits, value: Suspension, checkpoint: Schema.Int, retry, keepCancelled: Infinity }
      this.#queues.set(workflow, (queue = withoutInbox(DJobs.make(`${this.name}/runs/${workflow}`, options))))
    }
    return queue
  }

  /** Returns the job and the result of an execution. It has one of them, or does not exist. */
  find(ref: Ref) {
    return Effect.map(
      Effect.all([this.queue(ref[0]).get(ref[1]), this.results.get(ref)], together),
      ([job, result]) => ({
        job: Option.getOrUndefined(job),
        result: Option.getOrUndefined(result)
      })
    )
  }

  control(ref: Ref) {
    // The cast is right, because only `changeControl` writes this entry.
    return Effect.map(this.journal.get([...ref, "control", ""]), (entry) =>
      Option.isSome(entry) ? (entry.value.value as Control) : {}
    )
  }

  readonly changeControl = Effect.fnUntraced(
    { self: this },
    function* (ref: Ref, change: (before: Control) => Control) {
      const value = change(yield* this.control(ref))
      yield* this.journal.set([...ref, "control", ""], { at: yield* now, value })
    }
  )

  /** Starts an execution, unless it exists. Returns its result if it has one. Otherwise `parent` gets it as a signal. */
  readonly start = Effect.fnUntraced({ self: this }, function* (ref: Ref, payload: Schema.Json, parent?: Ref) {
    const key = [...ref, "start", ""] as const
    const [{ job, result }, exists] = yield* Effect.all([this.find(ref), this.journal.has(key)], together)
    if (result !== undefined) return result
    // An operator may have removed the job. The steps in the journal belong to the first payload.
    if (!exists) yield* this.journal.set(key, { at: yield* now, value: payload })
    if (job === undefined) yield* this.queue(ref[0]).add({}, { id: ref[1] })
    if (parent !== undefined)
      yield* this.changeControl(ref, (control) => ({ ...control, parents: [...(control.parents ?? []), parent] }))
    return undefined
  })

  /**
   * Stores a signal, unless it has a value already, and wakes its execution. A run in progress needs no wake-up, because
   * it suspends only if the signals that it has missed are still absent.
   *
   * If the execution does not exist, the signal is kept for `earlyMillis`, or dropped without that.
   */
  readonly signal = Effect.fnUntraced(
    { self: this },
    function* (ref: Ref, name: string, value: Schema.Json, earlyMillis?: number) {
      const key = [...ref, "signal", name] as const
      const queue = this.queue(ref[0])
      const [job, isKnown, { interrupt, undo }] = yield* Effect.all(
        [queue.get(ref[1]), this.journal.has(key), this.control(ref)],
        together
      )
      if (isKnown) return
      const entry = { at: yield* now, value, ...((interrupt ?? undo) && { isLate: true }) }
      if (Option.isSome(job)) {
        yield* this.journal.set(key, entry)
        if (job.value.state === "delayed") yield* queue.retry(ref[1])
      } else if (earlyMillis !== undefined && !(yield* this.results.has(ref)))
        yield* this.journal.set(key, { ...entry, isEarly: true }, { timeToLive: earlyMillis })
    }
  )

  /** Lets a suspended execution run. A failed one stays as it is. */
  wake([workflow, id]: Ref) {
    const queue = this.queue(workflow)
    return Effect.flatMap(queue.get(id), (job) =>
      Option.isSome(job) && job.value.state === "delayed" ? Effect.asVoid(queue.retry(id)) : Effect.void
    )
  }

  /**
   * Lets an execution run once more, even if it has failed or is running. With `interrupt`, that run ends it. Returns
   * `false` if the execution has ended or does not exist.
   */
  readonly resume = Effect.fnUntraced({ self: this }, function* (ref: Ref, interrupt?: "safe" | "unsafe") {
    const [workflow, id] = ref
    const { job, result } = yield* this.find(ref)
    // The journal decides whether the execution exists, because an operator may have removed its job.
    if (result !== undefined || !(yield* this.journal.has([...ref, "start", ""]))) return false
    if (interrupt !== undefined) {
      const first = { at: yield* now, isUnsafe: false }
      yield* this.changeControl(ref, (was) => ({
        ...was,
        interrupt: { ...(was.interrupt ?? first), ...(interrupt === "unsafe" && { isUnsafe: true }) }
      }))
    }
    if (interrupt === "unsafe" && job?.state === "active") yield* this.queue(workflow).cancel(id)
    const value = Option.getOrElse(job?.value ?? Option.none(), () => ({}))
    yield* this.queue(workflow).add(value, { id, onDuplicate: "debounce", delay: 0 })
    return true
  })

  /** Stores the result of an execution whose job this transaction has completed, and tells its parents. */
  readonly end = Effect.fnUntraced({ self: this }, function* (ref: Ref, outcome: Outcome, ending: Ending) {
    const at = yield* now
    const queue = this.queue(ref[0])
    // A `resume` during the last run has added another job. Without one, `remove` would ask the store for the inbox.
    if (Option.isSome(yield* queue.get(ref[1]))) yield* queue.remove(ref[1])
    yield* this.results.set(ref, { at, value: outcome })
    yield* this.ended.set([ref[0], at, ref[1]], ending)
    for (const parent of (yield* this.control(ref)).parents ?? []) yield* this.signal(parent, childSignal(ref), outcome)
  })
}
