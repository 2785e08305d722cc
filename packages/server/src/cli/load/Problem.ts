/** What is wrong with a line of a file. */
import * as Data from "effect/Data"
import { textOf, truncate } from "../output.ts"

export interface Problem {
  /** The physical line on which its row begins, from 1. */
  readonly line: number
  readonly column?: string | undefined
  readonly cause: string
}

/** A problem after which the rest of the file can't be read. */
export class Unreadable extends Data.TaggedError("Unreadable")<{ readonly problem: Problem }> {}

/** What commands print for a secret, also within a JSON string. */
export const mask = /\$weft\\*"\s*:\s*\\*"redacted/

export const masked = "It has a mask in place of a secret. Write the file with --reveal"

export const describe = ({ cause, column, line }: Problem): string =>
  `Line ${line}${column === undefined ? "" : `, column ${textOf(truncate(column, 60))}`}: ${cause}.`

/** Quotes a name from the file, which may have any length. */
export const quoted = (name: string): string => JSON.stringify(truncate(name, 60))
