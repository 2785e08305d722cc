/**
 * *Relays* the rows of a queue's inbox (`core/InboxCells.ts`): turns the rows that SQL has added into jobs. `Relay.ts`
 * calls this as rows come, and `CatchUp.ts` for a call that must see them now.
 *
 * One commit deletes rows and adds their jobs, and has the rows in its read set. So each row becomes one job, however
 * many relays run or die. Each relay handles the first rows in their order, so no row overtakes an earlier one that the
 * relay could see.
 *
 * A row of `toSql` has its value as `add` would store it, so any process can relay it without decoding. Other rows have
 * only JSON, which needs the queue's Schema. A row that the queue refuses moves to a list of its own, with its error.
 */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import { invalidInput, isTooLarge } from "../../../backend/errors.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Collection } from "../../../data/collections/base/Collection.ts"
import type { Entry, Range } from "../../../core/commits/Commit.ts"
import * as InboxCells from "../../../core/InboxCells.ts"
import { successor } from "../../../core/keys/Key.ts"
import { encodePart } from "../../../core/keys/KeyCodec.ts"
import { Value } from "../../../core/values/Value.ts"
import { withSchemaNumber } from "../../../core/values/ValueCodec.ts"
import { hasSameContent } from "../../../core/values/ValueMetadata.ts"
import { StepLimit } from "../../../stm/store/StepLimit.ts"
import type { StoreKey, StoreShape } from "../../../stm/engine/StoreKey.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { assume } from "../../../stm/reads/guesses.ts"
import * as Operation from "../../../stm/operations/Operation.ts"
import { addEncoded, prefetchAdds } from "../operations/addJobs.ts"
import type { JobIds } from "../operations/JobQueue.ts"
import { prepareDigests } from "../operations/keyPrefix.ts"
import { JobStates } from "../stored/states/JobStates.ts"
import { parseRow, type RelayedJob, type RowCodec } from "./RowCodec.ts"
import { deleteRow, rowOf } from "../operations/inboxRows.ts"
import { schemasInUse } from "./schemas.ts"

/** The maximum number of rows in one commit. */
export const maxRows = 200

/** `decoded` is set if the value comes from the row's JSON. */
type Job = RelayedJob & { readonly decoded?: { readonly value: unknown } }

/** A row with its job, or with the reason why it has none. */
export interface Row extends Entry {
  readonly job: Result.Result<Job, string>
}

/** The callbacks by which `Relay.ts` learns what a relay does. */
export interface Listener {
  /** Called just before jobs that may start are committed. */
  readonly expectJobs?: (() => void) | undefined
  readonly onRefused: (error: string) => Effect.Effect<void>
  /**
   * Called for a row that can be neither added nor refused, because the row with its error exceeds the store's limits.
   */
  readonly onStuck: (error: StoreError) => Effect.Effect<void>
}

/** What a relay has only if it was started through a handle of the queue, and so knows the queue's Schema. */
interface Typed {
  readonly base: Collection<any>
  readonly codec: RowCodec<any>
}

/**
 * Whether an error may be the fault of one row. Any other error would hit all rows alike, and is no reason to refuse
 * them.
 */
const mayBeRowsFault = (error: StoreError): boolean => error.reason._tag === "InvalidInput" || isTooLarge(error)

const jobsOf = (rows: ReadonlyArray<Row>) => rows.flatMap(({ job }) => (Result.isSuccess(job) ? [job.success] : []))

/**
 * Returns a string for the id of a row, and one for its group. Two rows that share such a string must be relayed in
 * order.
 */
const orderingKeysOf = ({ cell }: Entry): ReadonlyArray<string> => {
  const { id, options } = rowOf(cell.value)
  const { group } = Object(options)
  return group === undefined ? [`id ${id}`] : [`id ${id}`, `group ${JSON.stringify(Object(group).key ?? group)}`]
}

export class Inbox {
  readonly name: string
  readonly store: StoreKey<any>
  /** The engines in which this handle has relayed a row. */
  readonly usedIn = new WeakSet<object>()
  private readonly queue: JobIds
  private readonly typed: Typed | undefined

  constructor(store: StoreKey<any>, queue: JobIds, typed?: Typed) {
    this.name = queue.cells.name
    this.store = store
    this.queue = queue
    this.typed = typed
  }

  /** Returns the inbox of any queue in this store. It knows no Schema, so it relays only the rows of `toSql`. */
  untyped(name: string): Inbox {
    return new Inbox(this.store, { ids: this.queue.ids, cells: new JobStates(name) })
  }

  /**
   * Reads rows directly from the store. A transaction would have the ranges in its read set, and conflict with each new
   * row.
   */
  read(ranges: ReadonlyArray<Range>): Effect.Effect<ReadonlyArray<ReadonlyArray<Entry>>, StoreError, any> {
    return Effect.flatMap(this.store, ({ engine }: StoreShape) =>
      Effect.map(engine.backend.read({ keys: [], ranges }), (reply) => reply.ranges)
    )
  }

  /**
   * Visits the rows that a range has now. It leaves out rows that come later. Such a row could otherwise overtake an
   * older row that SQL has committed meanwhile, on a page that was read already.
   */
  forEachPage(range: Range, visit: (rows: ReadonlyArray<Row>) => Effect.Effect<unknown, StoreError, any>) {
    return Effect.gen({ self: this }, function* () {
      const steps = new StepLimit(maxRows)
      const [first, ends] = yield* steps.run((limit) =>
        this.read([
          { ...range, limit },
          { ...range, limit: 1, reverse: true }
        ])
      )
      for (let page = first!; page.length > 0;) {
        yield* Effect.flatMap(this.prepare(page), visit)
        const rest = { start: successor(page.at(-1)!.key), end: successor(ends![0]!.key) }
        page = rest.start < rest.end ? (yield* steps.run((limit) => this.read([{ ...rest, limit }])))[0]! : []
      }
    })
  }

  /**
   * Relays all rows that are waiting now, or all that were refused.
   *
   * This process may have an older Schema than the workers. So it does not refuse a row that it can't read, but leaves
   * it for the workers. It then also leaves the later waiting rows with the same id or group, which must not overtake
   * it.
   */
  catchUp(state: InboxCells.State = "waiting"): Effect.Effect<void, StoreError, any> {
    return Effect.suspend(() => {
      const blockedKeys = new Set<string>()
      const mayRelay = (row: Row): boolean => {
        const isValid = Result.isSuccess(row.job)
        if (state === "refused" || (isValid && blockedKeys.size === 0)) return isValid
        const orders = orderingKeysOf(row)
        if (isValid && !orders.some((order) => blockedKeys.has(order))) return true
        for (const order of orders) blockedKeys.add(order)
        return false
      }
      return this.forEachPage(InboxCells.rangeOf(this.name, state), (rows) => this.relay(rows.filter(mayRelay)))
    })
  }

  /** Finds the job of each row. Only reads. */
  prepare(entries: ReadonlyArray<Entry>): Effect.Effect<ReadonlyArray<Row>, StoreError, any> {
    return Effect.gen({ self: this }, function* () {
      const rows = entries.map((entry): Row => ({ ...entry, job: parseRow(entry.cell.value) }))
      const codec = this.typed?.codec
      const schemas = jobsOf(rows).some((job) => this.isOfOtherSchema(job))
        ? yield* Operation.make(this.store, "inbox.schemas", (tx) => schemasInUse(tx, this.name))
        : undefined
      const withValue = (job: Job): Effect.Effect<Job, string, any> => {
        // `stored` says what the store knows of the Schema that has encoded the value. If that Schema is still in use,
        // the encoded bytes can become the job's value as they are. Otherwise the value is decoded from the row's JSON.
        const stored = this.isOfOtherSchema(job) ? schemas!.get(job.schema!) : "own"
        if (job.encoded !== undefined && stored !== undefined && stored !== "fenced") return Effect.succeed(job)
        if (codec === undefined) return Effect.fail("Only a process with the queue's Schema can read the value")
        return Effect.map(codec.decodeValue(job, stored === "fenced"), (value) => ({ ...job, decoded: { value } }))
      }
      return yield* Effect.forEach(rows, (row) =>
        Result.isFailure(row.job)
          ? Effect.succeed(row)
          : Effect.map(Effect.result(withValue(row.job.success)), (job) => ({ ...row, job }))
      )
    })
  }

  private isOfOtherSchema({ schema }: Job): boolean {
    return schema !== undefined && schema !== this.typed?.codec.fingerprint
  }

  /**
   * Adds the jobs of rows, and refuses the other rows. Returns how many rows were valid.
   *
   * Some faults of a row show only in the transaction, such as an id that belongs to a schedule, or an encoder that
   * throws. Such a row would end each worker that meets it. So after an error, this relays each half of the rows
   * separately, until the faulty row is alone and can be refused.
   */
  relay(rows: ReadonlyArray<Row>, listener?: Listener): Effect.Effect<number, StoreError, any> {
    if (rows.length === 0) return Effect.succeed(0)
    const half = Math.ceil(rows.length / 2)
    const inParts = (error: StoreError) => {
      if (rows.length > 1)
        return Effect.zipWith(
          this.relay(rows.slice(0, half), listener),
          this.relay(rows.slice(half), listener),
          (first, second) => first + second
        )
      const [row] = rows
      return Result.isSuccess(row!.job)
        ? this.relay([{ ...row!, job: Result.fail(error.reason.message) }], listener)
        : Effect.as(listener?.onStuck(error) ?? Effect.void, 0)
    }
    const write = (tx: TxView) => this.write(tx, rows, listener)
    const operation = this.typed?.base.operation("relay", write) ?? Operation.make(this.store, "inbox.relay", write)
    return operation.pipe(
      Effect.catchDefect((defect) => Effect.fail(invalidInput(`The job can't be stored: ${String(defect)}`))),
      Effect.tap((error) => (error === undefined || listener === undefined ? Effect.void : listener.onRefused(error))),
      Effect.as(jobsOf(rows).length),
      Effect.catchIf(mayBeRowsFault, inParts)
    )
  }

  /** The transaction of `relay`. Returns the error of the first row that is refused for the first time. */
  private write(tx: TxView, rows: ReadonlyArray<Row>, listener: Listener | undefined): string | undefined {
    const { cells } = this.queue
    this.usedIn.add(tx.store)
    // A row that was refused before, with the same error, needs no write.
    const changed = rows.filter(
      ({ cell, job }) =>
        Result.isSuccess(job) || !hasSameContent(InboxCells.withError(cell.value, job.failure), cell.value)
    )
    // The rows were just read, and a generated id belongs to no job yet. `assume` saves the reads of these cells. The
    // commit still checks them.
    for (const { cell, job, key } of changed) {
      assume(tx, key, cell)
      if (Result.isSuccess(job) && !job.success.hasOwnId) assume(tx, cells.jobs + encodePart(job.success.id), undefined)
    }
    const keys = changed.map(({ key }) => key)
    tx.prefetch(keys, [])
    // Another relay may have been faster.
    const present = changed.filter(({ key }) => tx.get(key) !== undefined)
    const jobs = jobsOf(present)
    prefetchAdds(this.queue, tx, jobs)
    const [values, inputs] = [this.valuesOf(tx, jobs), jobs.map(({ decoded }) => decoded?.value)]
    prepareDigests(this.queue, tx, jobs, values, inputs)
    values.forEach((value, i) => addEncoded(this.queue, tx, value, jobs[i]!, inputs[i]))
    let firstError: string | undefined
    for (const { cell, job, key } of present) {
      if (Result.isSuccess(job)) {
        deleteRow(tx, this.name, key, job.success.id)
        continue
      }
      const position = InboxCells.positionOf(this.name, key)
      const refusedKey = InboxCells.rowKey(this.name, "refused", position)
      tx.delete(key)
      tx.set(refusedKey, InboxCells.withError(cell.value, job.failure))
      // The id cell has appeared without a commit, so speculative rows may lack it. No probe looks for a refused row.
      tx.set(InboxCells.idKey(this.name, rowOf(cell.value).id, position), InboxCells.idValue())
      if (refusedKey !== key) firstError ??= job.failure
    }
    if (jobs.some(({ at, delay }) => (at ?? delay) === undefined)) listener?.expectJobs?.()
    return firstError
  }

  private valuesOf(tx: TxView, jobs: ReadonlyArray<Job>): ReadonlyArray<Value> {
    const values = this.typed?.base.values
    const schemas = jobs.some((job) => this.isOfOtherSchema(job)) ? schemasInUse(tx, this.name) : undefined
    const valueOf = (job: Job): Value => {
      if (job.decoded !== undefined) return values!.encode(tx, job.decoded.value, this.queue.cells.jobs)
      const number = this.isOfOtherSchema(job) ? schemas!.get(job.schema!) : values!.registerSchema(tx)
      if (typeof number !== "number") throw invalidInput("The job's Schema went out of use while it was relayed")
      return new Value(withSchemaNumber(job.encoded!, number))
    }
    return values?.convertAll(jobs, valueOf) ?? jobs.map(valueOf)
  }
}
