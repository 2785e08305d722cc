/**
 * Turns the rows of a queue's inbox (`core/InboxCells.ts`) into jobs.
 *
 * One commit deletes rows and adds their jobs, and has the rows in its read set. So each row becomes one job, however many
 * relays run or die. Each relay handles the first rows in their order, so no row passes one that it could see. More than one
 * relay would only conflict, so among workers it is the scheduler's task (`Maintenance.ts`).
 *
 * A row that the queue refuses moves to a list of its own, with its error. A deploy may cure it, so it is tried again.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import * as Result from "effect/Result"
import * as Semaphore from "effect/Semaphore"
import { invalidInput, isTooLarge } from "../../backend/errors.ts"
import { monotonicMillis } from "../../backend/StoreClock.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Entry } from "../../core/commits/Commit.ts"
import * as InboxCells from "../../core/InboxCells.ts"
import { type Key, successor } from "../../core/keys/Key.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import { hasSameContent } from "../../core/values/ValueMetadata.ts"
import type { StoreShape } from "../../transaction/engine/StoreKey.ts"
import { outsideLocks } from "../../transaction/run/eventually.ts"
import { outsideTransactions } from "../../transaction/run/outsideTransactions.ts"
import type { TxView } from "../../transaction/run/TxView.ts"
import { addJobs } from "../operations/addJobs.ts"
import type { JobQueue } from "../operations/JobQueue.ts"
import type { RelayedJob, RowCodec } from "./RowCodec.ts"
import { deleteRow } from "./rows.ts"
import { inSmallSteps } from "../../transaction/StepLimit.ts"

/** Pause after a row that can be neither added nor refused. */
const skipBackoff = "1 second"

/** Most rows of one commit. */
const maxRows = 200

/** Time between two tries of refused rows, in milliseconds. */
const retryMillis = 60_000

/** A take that gets its job sooner than this, in milliseconds, does not listen for rows. */
const takePatienceMillis = 50

/** A row with its job, or with the reason why it has none. */
interface Row<A> extends Entry {
  readonly job: Result.Result<RelayedJob<A>, string>
}

/** What the relays of a queue in one engine share. */
interface Local {
  /** Only one of them listens. */
  readonly turn: Semaphore.Semaphore
  /** Open when rows may have come. */
  readonly woken: Latch.Latch
  /** The next try of refused rows: its time by the monotonic clock, and the key at which it goes on. */
  retryAtMillis: number
  retryFrom: Key | undefined
  /** Whether a refusal was logged since that try. */
  hasRefused: boolean
  expectJobs?: (() => void) | undefined
}

/** Whether an error may be the fault of one row. Any other would meet all rows, and must not refuse them. */
const isOfRow = (error: StoreError): boolean => error.reason._tag === "InvalidInput" || isTooLarge(error)

export class Relay<A> {
  /** Read this now and then, and give the result to `notice`. It has a waiting row, or else a refused one. */
  readonly lookRange: { readonly start: Key; readonly end: Key; readonly limit: 1; readonly reverse: true }
  readonly #queue: JobQueue<A>
  readonly #codec: RowCodec<A>
  readonly #label: string
  readonly #byEngine = new WeakMap<object, Local>()

  constructor(queue: JobQueue<A>, codec: RowCodec<A>) {
    this.#queue = queue
    this.#codec = codec
    this.#label = `Job queue ${JSON.stringify(queue.base.name)}`
    this.lookRange = { ...InboxCells.rangeOf(queue.base.name), limit: 1, reverse: true }
  }

  #with<B>(use: (local: Local, store: StoreShape) => Effect.Effect<B, StoreError, any>) {
    return Effect.flatMap(this.#queue.base.store, (store: StoreShape) => {
      const local = this.#byEngine.get(store.engine) ?? {
        turn: Semaphore.makeUnsafe(1),
        woken: Latch.makeUnsafe(),
        retryAtMillis: Number.NEGATIVE_INFINITY,
        retryFrom: undefined,
        hasRefused: false
      }
      this.#byEngine.set(store.engine, local)
      return use(local, store)
    })
  }

  /** Wakes `run` if a look has found a row. That finds the rows of a restore, and those of which no notification came. */
  notice(found: Key | undefined): Effect.Effect<void, StoreError, any> {
    if (found === undefined) return Effect.void
    return this.#with((local) =>
      Clock.clockWith((clock) => {
        const isWaiting = found.startsWith(InboxCells.rangeOf(this.#queue.base.name, "waiting").start)
        if (isWaiting || monotonicMillis(clock) >= local.retryAtMillis) local.woken.openUnsafe()
        return Effect.void
      })
    )
  }

  /** Relays rows as they come, until it is interrupted. Calls `expectJobs` just before it commits jobs that may start. */
  run(expectJobs?: () => void): Effect.Effect<never, StoreError, any> {
    return this.#with((local, { engine }) => {
      const { turn, woken } = local
      const once = Effect.gen({ self: this }, function* () {
        yield* woken.await
        woken.closeUnsafe()
        local.expectJobs = expectJobs
        if (yield* Effect.onError(this.step, () => woken.open)) woken.openUnsafe()
      })
      const watch = engine.backend.inbox?.watch(this.#queue.base.name, () => woken.openUnsafe()) ?? Effect.void
      return turn.withPermit(Effect.scoped(Effect.andThen(watch, Effect.forever(once))))
    })
  }

  /** Relays while a take waits, because the queue may have no worker. `take` may call `stop` when it has its job. */
  during<B, E>(take: (stop: () => void) => Effect.Effect<B, E, any>): Effect.Effect<B, E, any> {
    return Effect.flatMap(this.#queue.base.store, ({ engine }: StoreShape) => {
      if (engine.backend.inbox === undefined) return take(() => {})
      // The take reports an error that lasts.
      const run = engine.outages.retry(this.run(), () => true)
      return Effect.acquireUseRelease(
        Effect.forkChild(Effect.delay(run, takePatienceMillis)),
        (fiber) => take(() => fiber.interruptUnsafe()),
        Fiber.interrupt
      )
    })
  }

  /** Relays the first rows, and some refused ones if their time has come. Returns whether more may be left. */
  get step(): Effect.Effect<boolean, StoreError, any> {
    const step = this.#with((local, store) => inSmallSteps(maxRows, (limit) => this.#step(local, store, limit)))
    return outsideLocks(outsideTransactions(step))
  }

  #step(local: Local, { engine }: StoreShape, limit: number): Effect.Effect<boolean, StoreError, any> {
    return Effect.gen({ self: this }, function* () {
      const { name } = this.#queue.base
      const nowMillis = monotonicMillis(yield* Clock.Clock)
      const all = InboxCells.rangeOf(name, "refused")
      const isRetry = nowMillis >= local.retryAtMillis
      const ranges = [{ ...InboxCells.rangeOf(name, "waiting"), limit }]
      if (isRetry) ranges.push({ start: local.retryFrom ?? all.start, end: all.end, limit })
      // A transaction would have the range in its read set, and conflict with each new row.
      const [waiting = [], refused = []] = (yield* engine.backend.read({ keys: [], ranges })).ranges
      const hasCured = (yield* this.#relay(local, refused)) > 0
      if (isRetry) {
        // Many rows that stay refused get one page a minute. While rows are cured, the next page follows at once.
        local.retryFrom = refused.length === limit ? successor(refused.at(-1)!.key) : undefined
        if (local.retryFrom === undefined || !hasCured) local.retryAtMillis = nowMillis + retryMillis
        local.hasRefused = false
      }
      yield* this.#relay(local, waiting)
      return waiting.length === limit || nowMillis >= local.retryAtMillis
    })
  }

  /** Returns how many of the rows fit the queue. */
  #relay(local: Local, entries: ReadonlyArray<Entry>): Effect.Effect<number, StoreError, any> {
    const decode = (entry: Entry) =>
      Effect.map(Effect.result(this.#codec.decode(entry.cell.value)), (job): Row<A> => ({ ...entry, job }))
    return Effect.flatMap(Effect.forEach(entries, decode), (rows) => this.#commit(local, rows))
  }

  /**
   * Some errors show only in the transaction, such as a child that does not exist, or an encoder that throws. The row would
   * end each worker that meets it. Halving finds that row.
   */
  #commit(local: Local, rows: ReadonlyArray<Row<A>>): Effect.Effect<number, StoreError, any> {
    if (rows.length === 0) return Effect.succeed(0)
    const half = Math.ceil(rows.length / 2)
    const inParts = (error: StoreError) => {
      if (rows.length > 1)
        return Effect.zipWith(
          this.#commit(local, rows.slice(0, half)),
          this.#commit(local, rows.slice(half)),
          (first, second) => first + second
        )
      const [row] = rows
      return Result.isSuccess(row!.job)
        ? this.#commit(local, [{ ...row!, job: Result.fail(error.reason.message) }])
        : this.#skip(error)
    }
    const committed = Effect.tap(
      Effect.catchDefect(
        this.#queue.base.operation("relay", (tx) => this.#write(local, tx, rows)),
        (defect) => Effect.fail(invalidInput(`The job can't be stored: ${String(defect)}`))
      ),
      (error) => this.#warn(local, error)
    )
    return Effect.catchIf(
      Effect.as(committed, rows.filter(({ job }) => Result.isSuccess(job)).length),
      isOfRow,
      inParts
    )
  }

  /** Returns the error of the first row that is refused for the first time. */
  #write(local: Local, tx: TxView, rows: ReadonlyArray<Row<A>>): string | undefined {
    const { base, cells } = this.#queue
    const changed = rows.filter(
      ({ cell, job }) =>
        Result.isSuccess(job) || !hasSameContent(InboxCells.withError(cell.value, job.failure), cell.value)
    )
    for (const { cell, job, key } of changed) {
      tx.assume(key, cell)
      if (Result.isSuccess(job) && !job.success.hasOwnId) tx.assume(cells.jobs + encodePart(job.success.id), undefined)
    }
    const keys = changed.map(({ key }) => key)
    tx.prefetch(keys, [])
    // Another relay may have been faster.
    const present = changed.filter(({ key }) => tx.get(key) !== undefined)
    const jobs = present.flatMap(({ job }) => (Result.isSuccess(job) ? [job.success] : []))
    addJobs(this.#queue, tx, jobs)
    let firstError: string | undefined
    for (const { cell, job, key } of present) {
      if (Result.isSuccess(job)) {
        deleteRow(tx, base.name, key, job.success.id)
        continue
      }
      const refusedKey = InboxCells.rowKey(base.name, "refused", InboxCells.positionOf(base.name, key))
      tx.delete(key)
      tx.set(refusedKey, InboxCells.withError(cell.value, job.failure))
      if (refusedKey !== key) firstError ??= job.failure
    }
    if (jobs.some(({ at, delay }) => (at ?? delay) === undefined)) local.expectJobs?.()
    return firstError
  }

  /** A wrong trigger may add thousands of such rows. So this warns once between two tries of them. */
  #warn(local: Local, error: string | undefined): Effect.Effect<void> {
    if (error === undefined || local.hasRefused) return Effect.void
    local.hasRefused = true
    return Effect.logWarning(
      `${this.#label} has refused a job that SQL has added. It stays in the inbox, and is tried again. See \`weft inbox list\`. ${error}`
    )
  }

  /** The store's limits are so low that it can't keep the row with its error. That must not end the worker. */
  #skip({ message }: StoreError): Effect.Effect<number> {
    const warning = `${this.#label} can neither add nor refuse a job that SQL has added. See \`weft inbox list\`. ${message}`
    return Effect.as(Effect.andThen(Effect.logWarning(warning), Effect.sleep(skipBackoff)), 0)
  }
}
