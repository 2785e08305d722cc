/**
 * Transactions that conflict. Each one reads a shared total, counts the words of a file, and writes the new total. If
 * another one commits meanwhile, it must start again. The index in `Concordance.ts` avoids that with a `DCounter`.
 */
import * as Effect from "effect/Effect"
import type * as FileSystem from "effect/FileSystem"
import type * as Path from "effect/Path"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import * as DRef from "@weft/domain/DRef"
import { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import * as Corpus from "./Corpus.ts"
import { wordsOf } from "./Words.ts"

export const total = DRef.make("total", { value: Schema.Int, initial: 0 })

export const wordsIn = (root: string, path: string): Effect.Effect<number, never, FileSystem.FileSystem | Path.Path> =>
  Effect.map(Corpus.read(root, path), ({ text = "" }) => wordsOf(text).count)

/** Reading a file changes nothing, so it is safe to repeat. */
const addFile = Effect.fnUntraced(function* (root: string, path: string) {
  const before = yield* total.get
  yield* total.set(before + (yield* wordsIn(root, path)))
})

/** What the loser of a conflict does. The tour shows each `code`. */
export const schedules = [
  { code: `Schedule.forever`, retry: Schedule.forever },
  { code: `Schedule.spaced("100 millis")`, retry: Schedule.spaced("100 millis") },
  { code: `Schedule.recurs(0)`, retry: Schedule.recurs(0) }
] as const

export interface Outcome {
  /** The files whose transactions have committed. The others have given up. */
  readonly counted: ReadonlyArray<string>
  readonly conflicts: number
}

/** Adds the files to the total one after the other, each in a transaction of its own. */
export const countAll = Effect.fnUntraced(function* (
  root: string,
  paths: ReadonlyArray<string>,
  retry: Schedule.Schedule<unknown>
): Effect.fn.Return<Outcome, StoreError, Store | FileSystem.FileSystem | Path.Path> {
  const commits = (path: string) =>
    Tx.transactWith(addFile(root, path), { retry, label: "addFile" }).pipe(
      Effect.as(true),
      Effect.catchTag("RetriesExhausted", () => Effect.succeed(false))
    )
  const counted = yield* Effect.filter(paths, commits)
  const { stats } = (yield* Store).engine
  return { counted, conflicts: stats.localConflicts + stats.foreignConflicts }
})
