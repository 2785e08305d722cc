/**
 * Keeps the failed attempts of each job, each in a cell of its own: `(name, null, "failure", id, index)`. The metadata
 * of a job has only their number (`logged`). So the metadata stays small, and a transaction that deletes the job can
 * compute these keys without a read.
 */
import * as Schema from "effect/Schema"
import { shorten } from "../../../../data/leases/describeCause.ts"
import { type Key, prefixEnd } from "../../../../core/keys/Key.ts"
import { encode } from "../../../../core/keys/KeyCodec.ts"
import { jsonOf, jsonValue } from "../../../../core/values/JsonValue.ts"
import type { Value } from "../../../../core/values/Value.ts"
import { limitsOf } from "../../../../stm/kernel/refusals.ts"
import type { TxView } from "../../../../stm/kernel/TxView.ts"
import { Output } from "./outputCodec.ts"

/** The maximum number of failures that a job keeps: its first one, and the latest. */
const maxKeptFailures = 50

/** Times are in milliseconds since 1970. */
export const StoredFailure = Schema.Struct({
  attempt: Schema.Int,
  isCrash: Schema.Boolean,
  started: Schema.Finite,
  finished: Schema.Finite,
  session: Schema.String,
  worker: Schema.optionalKey(Schema.String),
  message: Schema.String,
  cause: Schema.String,
  /** The typed error. */
  error: Schema.optionalKey(Output)
})

export type StoredFailure = typeof StoredFailure.Type

/** Whether the failure with this index is kept, if its job has `logged` failures in all. Indexes begin at 1. */
const isKept = (index: number, logged: number): boolean =>
  index <= logged && (index === 1 || index > logged - maxKeptFailures + 1)

/** A message or cause is never cut to fewer characters, because it would say nothing then. */
const minTextCharacters = 32

/**
 * Encodes a failure in at most `maxBytes`. It shortens the texts, and if that is not enough, drops the typed error. The
 * store would refuse a larger value, and the commit that ends the run could never succeed.
 */
const truncated = (failure: StoredFailure, maxBytes: number): Value => {
  const value = jsonValue(failure)
  const { cause, error: _, message, ...rest } = failure
  const half = Math.max(cause.length, message.length) >> 1
  if (value.size <= maxBytes) return value
  const shorter = {
    cause: shorten(cause, Math.max(half, minTextCharacters)),
    message: shorten(message, Math.max(half, minTextCharacters))
  }
  return half < minTextCharacters ? jsonValue({ ...rest, ...shorter }) : truncated({ ...failure, ...shorter }, maxBytes)
}

export class FailureLog {
  readonly prefix: Key

  constructor(name: string) {
    this.prefix = encode([name, null, "failure"])
  }

  keyOf(id: string, index: number): Key {
    return this.prefix + encode([id, index])
  }

  set(tx: TxView, id: string, index: number, failure: StoredFailure): void {
    const { requestBytes, valueBytes } = limitsOf(tx)
    tx.set(this.keyOf(id, index), truncated(failure, Math.min(valueBytes, requestBytes / 4)))
  }

  /** Returns about how many bytes of a request it takes to delete the failures of a job. */
  bytesToDelete(id: string, logged = 0): number {
    return logged === 0 ? 0 : Math.min(logged, maxKeptFailures) * 2 * this.keyOf(id, logged).length
  }

  /**
   * Deletes the failures that a job no longer keeps, after its number of logged failures has changed from `before` to
   * `after`. `after` is `undefined` if the job is deleted.
   */
  trim(tx: TxView, id: string, before: number | undefined, after: number | undefined): void {
    if (before === undefined || before === after) return
    // Visits only the indexes that were kept so far: 1, and then the latest ones.
    for (let index = 1; index <= before; index = Math.max(index + 1, before - maxKeptFailures + 2))
      if (!isKept(index, after ?? 0)) tx.delete(this.keyOf(id, index))
  }

  /** Returns the failures of a job, the first one first. */
  list(tx: TxView, id: string): ReadonlyArray<StoredFailure> {
    const range = { start: this.keyOf(id, 0), end: prefixEnd(this.keyOf(id, Number.MAX_SAFE_INTEGER)) }
    // The cast is right, because only `set` writes these cells.
    return tx.range(range).map(({ value }) => jsonOf(value) as StoredFailure)
  }
}
