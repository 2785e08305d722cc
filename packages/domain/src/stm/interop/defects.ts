/** The defects of a transaction whose body uses a part of Effect that can't work there. Each names the remedy. */

const nameOf = (label: string | undefined): string =>
  label === undefined ? "A transaction" : `The transaction "${label}"`

/** The kinds of work that Effect does once for several callers. */
export type SharedKind = "cache" | "resource" | "batch"

const notValidated = "A read in Tx.outside is not validated at the commit."

const sharedWorkAdvice: Record<SharedKind, string> = {
  cache:
    "fills a cache from the store (Cache, ScopedCache, PersistedCache, Effect.cached, or a resolver with a cache). " +
    "The cache could keep a value that is never committed, so the transaction was refused. " +
    "Read the value once without the cache, and pass it on. If a stale value does no harm, wrap the lookup in Tx.outside. " +
    notValidated,
  resource:
    "acquires a shared resource that uses the store (RcRef, RcMap, LayerMap or Stream.share). " +
    "The resource would outlive a rollback, so the transaction was refused. " +
    "Wrap the acquisition and the release in Tx.outside, or get the resource before the transaction. " +
    notValidated,
  batch:
    "uses the store through a plain RequestResolver. " +
    "Its batch does not run in the transaction of each caller, so the transaction was refused. " +
    "What the batch has written by itself stays. Wrap the whole resolver in Tx.resolver."
}

/** Work that Effect shares between callers has used the transaction of one of them. That transaction wrote nothing. */
export class SharedWorkInTransaction extends Error {
  readonly _tag = "SharedWorkInTransaction"
  constructor(label: string | undefined, kind: SharedKind) {
    super(`${nameOf(label)} ${sharedWorkAdvice[kind]}`)
    this.name = "SharedWorkInTransaction"
  }
}

/** One of Effect's `Tx…` types was used inside a transaction of Weft. It was not changed. */
export class TxRefInTransaction extends Error {
  readonly _tag = "TxRefInTransaction"
  constructor() {
    super(
      "A TxRef, a TxQueue or another type of Effect.tx was used inside a Weft transaction, which could not undo that. It was not changed. " +
        "Use a DRef or a DQueue instead, or move the call into Tx.onCommit. If it may run again with each attempt, wrap it in Tx.outside."
    )
    this.name = "TxRefInTransaction"
  }
}

/** A wait for a change was under `Effect.timeout`, or in a race with something else than the store. Nothing was written. */
export class WaitInRace extends Error {
  readonly _tag = "WaitInRace"
  constructor(label: string | undefined) {
    super(
      `${nameOf(label)} waits for a change (take, Tx.retry or Tx.check) under Effect.timeout or in a race. ` +
        "A transaction waits only as a whole, so this could hang. Nothing was written. " +
        'To limit the wait, use the option `timeout`: Tx.transactWith(queue.take, { timeout: "1 second" }). ' +
        "For an alternative use Tx.orElse, or put the race around the whole transaction."
    )
    this.name = "WaitInRace"
  }
}

/** A statement of Effect's `SqlClient` writes inside a plain transaction, which has written nothing. */
export class SqlWriteInTransaction extends Error {
  readonly _tag = "SqlWriteInTransaction"
  constructor(label: string | undefined, statement: string, isShared: boolean) {
    super(
      `${nameOf(label)} runs a SQL statement that writes (${statement}). Each attempt would repeat it, and a rollback would not undo it. ` +
        `The transaction wrote nothing, ${isShared ? "but the statement was sent, because other callers may share its batch" : "and the statement was not sent"}. ` +
        "To commit both together, use PostgresTx.transact: in place of Tx.transact, as a server function's option `transact`, or as a step's WeftWorkflow.Transact. In onDead, add a job that runs it. " +
        "If the statement may be repeated and may outlast a rollback, wrap it in Tx.outside."
    )
    this.name = "SqlWriteInTransaction"
  }
}
