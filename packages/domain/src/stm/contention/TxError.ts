/** The errors of a transaction that gives up, mostly by its option `retry` or `timeout`. Nothing was written. */
import * as Schema from "effect/Schema"
import { limitExceeded } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { formatEntry } from "../../core/keys/KeyDecode.ts"
import type { Conflict } from "../kernel/TransactOptions.ts"

const ConflictSchema: Schema.Codec<Conflict, unknown> = Schema.Struct({
  keys: Schema.Array(
    Schema.Struct({ key: Schema.String, expected: Schema.Number, actual: Schema.UndefinedOr(Schema.Number) })
  ),
  ranges: Schema.Array(Schema.Struct({ start: Schema.String, end: Schema.String })),
  attempt: Schema.Number,
  elapsedMillis: Schema.Number,
  local: Schema.Boolean,
  cause: Schema.optionalKey(Schema.ErrorInstance())
})

/** Says what the last conflict was about. An end user gets no keys. */
const describe = ({ cause, keys, ranges }: Conflict): string => {
  if (cause !== undefined) return `The last was in SQL: ${cause.message}. `
  if (keys.length > 0) return `The last was on ${keys.map(({ key }) => formatEntry(key)).join(", ")}. `
  return ranges.length > 0 ? `The last was on ${ranges.length} range${ranges.length === 1 ? "" : "s"}. ` : ""
}

/** The policy given as `retry` allows no more attempts. Nothing was written. `conflict` is the last conflict. */
export class RetriesExhausted extends Schema.TaggedError<RetriesExhausted>()("RetriesExhausted", {
  /** The `label` option, or the name given to `Tx.fn`. */
  label: Schema.UndefinedOr(Schema.String),
  /** The conflict that ended the last attempt. */
  conflict: ConflictSchema
}) {
  override get message(): string {
    const { conflict } = this
    return (
      `${nameOf(this.label)} gave up after ${conflict.attempt} conflict${conflict.attempt === 1 ? "" : "s"} in ${conflict.elapsedMillis} ms. ` +
      describe(conflict) +
      "Nothing was written. Run it again later, or allow more retries"
    )
  }
}

/** The transaction did not commit within `timeout`. Nothing was written. */
export class TransactionTimeout extends Schema.TaggedError<TransactionTimeout>()("TransactionTimeout", {
  /** The `label` option, or the name given to `Tx.fn`. */
  label: Schema.UndefinedOr(Schema.String),
  /** How many attempts had started before the timeout. */
  attempts: Schema.Number,
  /**
   * Whether it was waiting for a change that did not come, as a long poll does. Reports count that as an expected error.
   * If `false`, conflicts, a slow body, or a slow or unreachable store used up the time, which is a fault.
   */
  wasWaiting: Schema.Boolean
}) {
  override get message(): string {
    if (this.wasWaiting)
      return `${nameOf(this.label)} was still waiting for a change at its timeout. Nothing was written. Run it again to keep waiting`
    return `${nameOf(this.label)} did not commit within its timeout, in ${this.attempts} attempt${this.attempts === 1 ? "" : "s"}. Nothing was written. Run it again later, or raise the timeout`
  }
}

export const priorityUsedUp = (label: string | undefined, max: number, actual: number): StoreError =>
  limitExceeded(
    `${nameOf(label)} still has conflicts, although other writers have waited ${max} ms for it (maxPriorityTime). ` +
      "Nothing was written. Move slow work out of its body, split it, or raise maxPriorityTime in Store.layer.",
    { limit: "maxPriorityTime", max, actual }
  )

const nameOf = (label: string | undefined): string =>
  label === undefined ? "The transaction" : `The transaction "${label}"`
