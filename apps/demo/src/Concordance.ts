/**
 * The index: its collections and the transactions on them. Runs on any store.
 *
 * Two files never conflict. Each writes its own cells (a posting is a word and a file) and adds to a counter, and
 * additions commute.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as DCounter from "@weft/domain/DCounter"
import * as DMap from "@weft/domain/DMap"
import * as DRef from "@weft/domain/DRef"
import * as DSet from "@weft/domain/DSet"
import * as Tx from "@weft/domain/Tx"
import type { SearchResult, Place } from "./SearchResult.ts"
import type { Read, Skipped } from "./Corpus.ts"
import { linesOf, wordsOf } from "./Words.ts"

const File = Schema.Struct({
  /** The indexed state of the file. Empty if the file must be read again. */
  stamp: Schema.String,
  words: Schema.Int,
  lines: Schema.Int,
  /** Why the file was skipped, if it was. */
  reason: Schema.optionalKey(Schema.String)
})

/** All known files: indexed, or skipped with a reason. */
export const files = DMap.make("files", { key: Schema.String, value: File })

/** The text of each file as indexed, so that answers show the indexed lines even if the file has changed. */
export const texts = DMap.make("texts", { key: Schema.String, value: Schema.String })

/** Lines that contain a word, by (word, file). */
export const postings = DMap.make("postings", {
  key: Schema.Tuple([Schema.String, Schema.String]),
  value: Schema.Array(Schema.Int)
})

/** Total number of words, with repetitions. */
export const words = DCounter.make("words")

/** Files by their number of words, as a negative number: the longest first, then by name. */
export const byLength = DSet.make("byLength", { value: Schema.Tuple([Schema.Int, Schema.String]) })

/** The indexed directory. A store has the index of one directory. */
export const corpus = DRef.make("corpus", {
  value: Schema.NullOr(Schema.Struct({ root: Schema.String, starts: Schema.Array(Schema.String), rules: Schema.Int })),
  initial: null
})

/** All known files and their states, to compare with the directory. */
export const known = Effect.map(files.entries(), (all) => new Map(all))

/** The words of a file as indexed. */
const wordsAt = Effect.fnUntraced(function* (path: string) {
  const text = yield* texts.get(path)
  return Option.isNone(text) ? undefined : wordsOf(text.value)
})

const isEqual = (a: ReadonlyArray<number>, b: ReadonlyArray<number> | undefined): boolean =>
  b !== undefined && a.length === b.length && a.every((line, i) => line === b[i])

/** Replaces the postings of one file. Unchanged ones are not written. */
const replaceWords = Effect.fnUntraced(function* (path: string, next: ReturnType<typeof wordsOf> | undefined) {
  const before = yield* wordsAt(path)
  const gone = before === undefined ? [] : [...before.lines.keys()].filter((word) => next?.lines.has(word) !== true)
  yield* postings.removeMany(gone.map((word) => [word, path] as const))
  if (before !== undefined) yield* byLength.remove([-before.count, path])
  if (next !== undefined) {
    const changed = Array.from(next.lines).filter(([word, lines]) => !isEqual(lines, before?.lines.get(word)))
    yield* postings.setMany(changed.map(([word, lines]) => [[word, path] as const, lines] as const))
    yield* byLength.add([-next.count, path])
  }
  yield* words.add((next?.count ?? 0) - (before?.count ?? 0))
})

/** Version of a file's entry in the index, for `update`. */
export const versionOf = (path: string) =>
  Effect.map(
    files.getVersioned(path),
    Option.match({ onNone: () => "empty" as const, onSome: ({ version }) => version })
  )

/**
 * Updates the index for one file in one transaction: removes all old entries and adds all new ones. Returns the number
 * of words. If the file's entry has changed since `seen`, writes nothing and returns `undefined`, and the caller must
 * read the file again. So newer text is never overwritten by older text.
 */
export const update = Tx.fn("Concordance.update")(function* (
  path: string,
  { reason, stamp, text }: Read,
  seen: Effect.Success<ReturnType<typeof versionOf>>
) {
  if ((yield* versionOf(path)) !== seen) return undefined
  const before = yield* texts.get(path)
  const next = text === undefined ? undefined : wordsOf(text)
  if (Option.getOrUndefined(before) !== text) {
    yield* replaceWords(path, next)
    if (text === undefined) yield* texts.remove(path)
    else yield* texts.set(path, text)
  }
  if (text !== undefined) yield* files.set(path, { stamp, words: next!.count, lines: linesOf(text).length })
  else if (reason === undefined || reason === "gone") yield* files.remove(path)
  else yield* files.set(path, { stamp, words: 0, lines: 0, reason })
  return next?.count ?? 0
})

/** Records files that cannot be read at all. */
export const skipAll = Tx.fn("Concordance.skipAll")(function* (places: ReadonlyArray<Skipped>) {
  for (const { path, reason } of places) yield* update(path, { reason, stamp: "" }, yield* versionOf(path))
})

/** Moves the entries of a file to a new path. Returns false if the file is not indexed. */
export const move = Tx.fn("Concordance.move")(function* (from: string, to: string) {
  const file = yield* files.get(from)
  const text = yield* texts.get(from)
  if (Option.isNone(file) || Option.isNone(text)) return false
  const { stamp } = file.value
  yield* update(to, { text: text.value, stamp }, yield* versionOf(to))
  yield* update(from, { reason: "gone", stamp: "" }, yield* versionOf(from))
  return true
})

/** Finds a folded word: how often, and the first `limit` places by file and line. Reads one snapshot. */
export const search = Tx.fn("Concordance.search")(function* (word: string, limit: number) {
  const found = yield* postings.entries({ prefix: [word] })
  const places: Array<Place> = []
  for (const [[, path], lines] of found) {
    const wanted = lines.slice(0, limit - places.length)
    if (wanted.length === 0) break
    const all = linesOf(Option.getOrThrow(yield* texts.get(path)))
    places.push(...wanted.map((line) => ({ path, line, text: all[line - 1] ?? "" })))
  }
  const lines = found.reduce((sum, [, list]) => sum + list.length, 0)
  const result: SearchResult = { word, files: found.length, lines, places }
  return result
})

/** Totals of the index, and the skipped files. Reads one snapshot. */
export const summary = Tx.fn("Concordance.summary")(function* () {
  const [count, path] = Option.getOrElse(yield* byLength.first(), () => [0, ""] as const)
  return {
    files: yield* texts.size,
    postings: yield* postings.size,
    words: yield* words.get,
    longest: { path, words: Math.abs(count) },
    skipped: (yield* files.entries()).flatMap(([path, { reason }]) => (reason === undefined ? [] : [{ path, reason }]))
  }
})

/** The two kinds of lines of a `dump`. */
export const fileLine = (path: string, lines: number, count: number) => `file\t${path}\t${lines}\t${count}\n`
export const postingLine = (word: string, path: string, lines: ReadonlyArray<number>) =>
  `${word}\t${path}\t${lines.join(",")}\n`

/** Postings that `dump` reads at once. */
const ENTRIES_A_STEP = 10_000

/**
 * Writes the whole index as text, ordered by key. Equal indexes give equal text, however they were built. Reads one
 * snapshot. If the transaction is retried, calls `start` again and writes everything again.
 */
export const dump = Effect.fn("Concordance.dump")(function* (start: () => (piece: string) => void) {
  return yield* Tx.transact(
    Effect.gen(function* () {
      const write = start()
      for (const [path, { lines, reason, words: count }] of yield* files.entries()) {
        if (reason === undefined) write(fileLine(path, lines, count))
      }
      let after: readonly [string, string] | undefined
      do {
        const step = yield* postings.entries({ after, limit: ENTRIES_A_STEP })
        write(step.map(([[word, path], lines]) => postingLine(word, path, lines)).join(""))
        after = step.length < ENTRIES_A_STEP ? undefined : step.at(-1)?.[0]
      } while (after !== undefined)
    })
  )
})
