/** The errors that a transaction can have only with the option `retry` or `timeout`. Nothing was written. */
import * as Data from "effect/Data"
import { format } from "../core/keys/KeyDecode.ts"
import type { Conflict } from "./RetryPolicy.ts"

/** The policy given as `retry` allows no more attempts. Nothing was written. `conflict` is the last conflict. */
export class RetriesExhausted extends Data.TaggedError("RetriesExhausted")<{
  readonly label: string | undefined
  readonly conflict: Conflict
}> {
  override get message(): string {
    const { conflict } = this
    const keys = conflict.keys.map(({ key }) => format(key)).join(", ")
    const where = keys === "" ? `${conflict.ranges.length} ranges` : keys
    return (
      `${nameOf(this.label)} gave up after ${conflict.attempt} conflicts in ${conflict.elapsedMillis} ms. ` +
      `The last was ${conflict.cause === undefined ? `on ${where}` : `in SQL: ${conflict.cause.message}`}. ` +
      "Nothing was written. Run it again later, or allow more retries"
    )
  }
}

/** The transaction did not commit within `timeout`. Nothing was written. */
export class TransactionTimeout extends Data.TaggedError("TransactionTimeout")<{
  readonly label: string | undefined
  readonly attempts: number
}> {
  override get message(): string {
    return `${nameOf(this.label)} did not commit within its timeout, in ${this.attempts} attempts. Nothing was written. Run it again later, or raise the timeout`
  }
}

const nameOf = (label: string | undefined): string =>
  label === undefined ? "The transaction" : `The transaction "${label}"`
