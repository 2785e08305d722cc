/** What the readers of CSV and of JSON Lines give to the check. */
import type * as Stream from "effect/Stream"
import type { Notation } from "../../text/TypedText.ts"
import type { InputError } from "../input.ts"
import type { Columns } from "./Columns.ts"
import type { Problem, Unreadable } from "./Problem.ts"

export interface TextRow {
  readonly line: number
  readonly columns: Columns
  /** One input of `TypedText` for each column. */
  readonly inputs: ReadonlyArray<unknown>
  /** The name of a column that has a mask in place of a secret. */
  readonly masked?: string | undefined
  /** Set for a line above the header. If it is no title but a valid row, it must not be skipped. */
  readonly isAboveHeader?: true
}

export interface Source {
  /** Reads the file from its start, in batches. */
  readonly rows: Stream.Stream<ReadonlyArray<TextRow | Problem>, InputError | Unreadable>
  /** One for each column of a table. JSON Lines have one, with those of their fields. */
  readonly notations: ReadonlyArray<Notation>
}
