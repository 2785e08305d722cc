/** Defects: mistakes in a program, which no error handler should expect. Each one names what was used wrongly. */

const shown = (label: string | undefined): string => (label === undefined ? "(no label)" : `"${label}"`)

/** A transaction was used after its end, by a fiber that was forked inside it. Nothing was read or written. */
export class TransactionEnded extends Error {
  readonly _tag = "TransactionEnded"
  constructor(label: string | undefined) {
    super(
      `The transaction ${shown(label)} has ended, but a fiber that it forked, or a promise, still uses it. ` +
        `Wait for such fibers and promises before the body ends, or interrupt them.`
    )
    this.name = "TransactionEnded"
  }
}

/**
 * A transaction asked to wait for a change of what it read (`Tx.retry`, `Tx.check`), but had read nothing from its
 * store. No commit could ever wake it. Nothing was written.
 */
export class NothingToWaitFor extends Error {
  readonly _tag = "NothingToWaitFor"
  constructor(label: string | undefined) {
    super(
      `The transaction ${shown(label)} waits for a change to something it read, ` +
        `but it has read nothing from its store. It would wait forever. Inside the transaction, read what the condition ` +
        `depends on from a collection of that store. A Ref or a variable can't wake it.`
    )
    this.name = "NothingToWaitFor"
  }
}

/** A transaction with `readOnly` asked to wait for a change of what it read, but it keeps no read set. */
export class WaitInReadOnly extends Error {
  readonly _tag = "WaitInReadOnly"
  constructor(label: string | undefined) {
    super(
      `The transaction ${shown(label)} waits for a change to something it read, but with readOnly it does not remember its reads. ` +
        "Remove that option: without it, a transaction that only reads delays no writer either."
    )
    this.name = "WaitInReadOnly"
  }
}

/** A body has failed with the bailout that ended another attempt. Nothing was written. */
export class ForeignBailout extends Error {
  readonly _tag = "ForeignBailout"
  constructor(label: string | undefined, bailout: unknown) {
    super(
      `The transaction ${shown(label)} got the bailout that ended another attempt, from a Deferred, a fiber or a stored Exit. ` +
        "Nothing was written. Wrap work whose result is shared in Tx.outside. Its reads are then not validated at the commit.",
      { cause: bailout }
    )
    this.name = "ForeignBailout"
  }
}
