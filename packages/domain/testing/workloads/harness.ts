/**
 * Runs workloads to test a store: random concurrent transactions that must keep an invariant, such as the total of all
 * bank accounts. A workload reports violations of its invariant, and records a history for `Serializability.check`.
 * Several processes can run one at the same time. Give each process its own names and values, then merge the histories.
 *
 * The transactions yield between operations, so that they interleave. Some fail on purpose after a write. What a failed
 * transaction has seen must be consistent, too, so it is recorded as a transaction that only reads.
 */
import * as Cause from "effect/Cause"
import * as Data from "effect/Data"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { StoreError } from "../../src/backend/StoreError.ts"
import type { Store } from "../../src/stm/store/Store.ts"
import type { Transaction } from "../../src/stm/kernel/Transaction.ts"
import * as Tx from "../../src/stm/Tx.ts"
import type { Op, Recorder, Status } from "../History.ts"
import type { Prng } from "../Prng.ts"

/** The failure of a body that gives up on purpose. */
export class Aborted extends Data.TaggedError("Aborted")<{}> {}

/**
 * How to record discarded attempts. `speculative` ones may have seen writes that were not acknowledged and may never
 * be. So later transactions need not agree with them.
 */
export type Attempts = "ignored" | "ended" | "speculative"

/** What a workload can use while it runs. */
export interface Context {
  /** Name of the client. It must be unique among all clients of all processes. */
  readonly process: string
  readonly prng: Prng
  readonly recorder: Recorder
  /** Violations of the invariant, as text. */
  readonly problems: Array<string>
  readonly attempts: Attempts
}

/**
 * A workload with its parameters. `space` is the prefix of its cells, so workloads with different spaces are
 * independent.
 */
export interface Workload {
  readonly name: string
  /** Writes the initial state. Run it once, before all clients. */
  readonly setup: (context: Context) => Effect.Effect<void, StoreError, Store>
  /** Runs one transaction and records its outcome. Never fails. */
  readonly step: (context: Context) => Effect.Effect<unknown, never, Store>
  /** Reads the final state and checks it. */
  readonly finish: (context: Context) => Effect.Effect<void, StoreError, Store>
}

/** Converts an exit to an outcome in the history. Dies if the body or the engine had a defect. */
export const statusOf = <A>(exit: Exit.Exit<A, StoreError | Aborted>): Effect.Effect<Status> => {
  if (Exit.isSuccess(exit)) return Effect.succeed("ok")
  let status: Status = "failed"
  for (const reason of exit.cause.reasons) {
    if (Cause.isDieReason(reason)) return Effect.die(reason.defect)
    if (Cause.isInterruptReason(reason)) status = "unknown"
    else if (StoreError.is(reason.error) && reason.error.reason._tag === "CommitUnknown") status = "unknown"
  }
  return Effect.succeed(status)
}

/** Returns the operations that read the store itself, without reads of the body's own writes. */
export const externalReads = (ops: ReadonlyArray<Op>): ReadonlyArray<Op> => {
  const written = new Set<string>()
  return ops.filter((op) => {
    if (op.f === "append" || op.f === "write") written.add(op.key)
    return (op.f === "list" || op.f === "read") && !written.has(op.key)
  })
}

export interface TransactOptions<A> {
  /** The name of the transaction. */
  readonly label?: string | undefined
  /** Runs the transaction. It may interrupt it, for example. Default `Effect.exit`. */
  readonly run?:
    | ((
        self: Effect.Effect<A, StoreError | Aborted, Store>
      ) => Effect.Effect<Exit.Exit<A, StoreError | Aborted>, never, Store>)
    | undefined
  /** The outcome, if the test knows more than the exit says. */
  readonly status?: (() => Status | undefined) | undefined
}

/**
 * Runs a body as a transaction and records it. The body adds its operations to `ops`, which is emptied before each
 * attempt.
 */
export const transact = <A>(
  context: Context,
  body: (ops: Array<Op>) => Effect.Effect<A, StoreError | Aborted, Store | Transaction>,
  options: TransactOptions<A> = {}
): Effect.Effect<Exit.Exit<A, StoreError | Aborted>, never, Store> =>
  Effect.gen(function* () {
    const { process, recorder } = context
    const start = recorder.now()
    let attemptStart = start
    let attempts = 0
    const ops: Array<Op> = []
    const attempt = Effect.suspend(() => {
      if (attempts++ > 0 && context.attempts !== "ignored") {
        const end = context.attempts === "ended" ? recorder.now() : Number.MAX_SAFE_INTEGER
        recorder.add({ process, status: "ok", start: attemptStart, end, ops: externalReads(ops) })
      }
      ops.length = 0
      attemptStart = recorder.now()
      return body(ops)
    })
    const exit = yield* (options.run ?? Effect.exit)(
      Tx.transactWith(attempt, options.label === undefined ? {} : { label: options.label })
    )
    const status = options.status?.() ?? (yield* statusOf(exit))
    const end = recorder.now()
    recorder.add({ process, status, start, end, ops: ops.slice() })
    if (isAborted(exit)) recorder.add({ process, status: "ok", start, end, ops: externalReads(ops) })
    return exit
  })

/** Whether the body gave up by itself. Then it has seen a complete and current state. */
const isAborted = (exit: Exit.Exit<unknown, unknown>): boolean =>
  Exit.isFailure(exit) && exit.cause.reasons.some((r) => Cause.isFailReason(r) && r.error instanceof Aborted)

/** Lets other fibers run, in most cases. */
export const pause = ({ prng }: Context): Effect.Effect<void> =>
  Effect.suspend(() => (prng.chance(0.6) ? Effect.yieldNow : Effect.void))

/** Fails sometimes, on purpose. */
export const maybeAbort = ({ prng }: Context, rate = 0.03): Effect.Effect<void, Aborted> =>
  Effect.suspend(() => (prng.chance(rate) ? Effect.fail(new Aborted()) : Effect.void))

/** Options of a run. */
export interface RunOptions {
  /** Number of concurrent clients. */
  readonly clients: number
  /** Transactions of each client. */
  readonly transactions: number
  readonly prng: Prng
  /** Receives the history, for `Serializability.check`. */
  readonly recorder: Recorder
  /** Prefix of the names of clients. Default: the name of the workload. */
  readonly process?: string | undefined
  readonly attempts?: Attempts | undefined
}

/** Runs a workload in one process. Returns the violations of its invariant. */
export const run = (workload: Workload, options: RunOptions): Effect.Effect<ReadonlyArray<string>, StoreError, Store> =>
  Effect.gen(function* () {
    const problems: Array<string> = []
    const context = (name: string): Context => ({
      process: `${options.process ?? workload.name}-${name}`,
      prng: options.prng.fork(),
      recorder: options.recorder,
      problems,
      attempts: options.attempts ?? "ignored"
    })
    yield* workload.setup(context("setup"))
    const clients = Array.from({ length: options.clients }, (_, i) => {
      const clientContext = context(`${i}`)
      return Effect.repeat(
        Effect.suspend(() => workload.step(clientContext)),
        { times: options.transactions - 1 }
      )
    })
    yield* Effect.all(clients, { concurrency: "unbounded", discard: true })
    yield* workload.finish(context("finish"))
    return problems
  })
