/**
 * The result of `Tx.explain`. `explain.ts` records the cells that an attempt has read and written, and this file
 * translates them into the user's terms: collections, keys and advice. Pure.
 */
import type * as Option from "effect/Option"
import type { Range, Write } from "../../core/commits/Commit.ts"
import { generationsKey } from "../../core/commits/Generations.ts"
import type { RangeRead } from "../../core/commits/Journal.ts"
import type { Reads } from "../../core/commits/Reads.ts"
import { asRange, remediesOf, keyInWords } from "../../core/keyNames.ts"
import { type Key, prefixEnd } from "../../core/keys/Key.ts"
import { encode } from "../../core/keys/KeyCodec.ts"
import { format } from "../../core/keys/KeyDecode.ts"
import { perCollection, restoreMarker, shared } from "../../core/SystemKeys.ts"

/** What a transaction would do. The strings are human-readable, and their wording may change. */
export interface Explanation<out A> {
  /** The result of the body. `None` if it would wait (`Tx.retry`). */
  readonly value: Option.Option<A>
  /** The read set, such as `accounts: ada` or `orders: all keys (120 read)`. */
  readonly reads: ReadonlyArray<string>
  /** The write set, such as `sets accounts: ada` or `adds 1 to visits: its value`. */
  readonly writes: ReadonlyArray<string>
  /**
   * What each round trip fetches, in order. Each round trip waits for the one before. If the transaction writes,
   * the last is `["commit"]`.
   */
  readonly roundTrips: ReadonlyArray<ReadonlyArray<string>>
  /**
   * The transaction runs again if another commit changes one of these `reads`. `remedies` lists fixes for frequent
   * conflicts.
   */
  readonly conflicts: ReadonlyArray<{ readonly reads: ReadonlyArray<string>; readonly remedies: ReadonlyArray<string> }>
  /**
   * Whether the transaction only reads, and reads so much that the engine keeps its snapshot readable while others
   * write. It has no `conflicts` then.
   */
  readonly keepsSnapshot: boolean
  /**
   * The `reads` that are hot at the moment. The transaction would wait for this process's turn on them, instead of
   * risking a conflict.
   */
  readonly turns: ReadonlyArray<string>
  /** Returns all of this as lines of text, with at most 8 keys in each. */
  readonly toString: () => string
}

/** What an attempt has read and written, as stored keys. */
export interface Trace<A> {
  readonly value: Option.Option<A>
  readonly keys: ReadonlyArray<Key>
  readonly ranges: ReadonlyArray<RangeRead>
  readonly writes: ReadonlyArray<Write>
  readonly fetches: ReadonlyArray<Reads>
  readonly keepsSnapshot: boolean
  readonly hotKeys: ReadonlyArray<Key>
}

/** The kind of each collection, such as `DMap`, by its name. */
type Kinds = ReadonlyMap<string, string>

const distinct = <A>(all: ReadonlyArray<A>): ReadonlyArray<A> => [...new Set(all)]

/**
 * Returns a test for the cells that Weft reads for itself, for example to check that no migration or restore has
 * changed a collection. Users can neither see nor change those cells, so an explanation leaves them out.
 */
const bookkeepingTestOf = (kinds: Kinds): ((key: Key) => boolean) => {
  const own = new Set([...kinds.keys()].flatMap((name) => [encode([name]), generationsKey(encode([name, null]))]))
  const prefixes = [perCollection.schemas, perCollection.freed, shared.reminders]
  return (key) => own.has(key) || key === restoreMarker || prefixes.some((prefix) => key.startsWith(prefix))
}

const rangeInWords = ({ end, limit, start }: Range, kinds: Kinds): string => {
  for (const [name, kind] of kinds) {
    const items = encode([name, true])
    if ((kind !== "DMap" && kind !== "DSet") || !start.startsWith(items)) continue
    const isAll = start === items && limit === undefined && (end === prefixEnd(items) || end === `${items}\xff`)
    return `${name}: ${isAll ? "all keys" : "a range of keys"}`
  }
  return keyInWords(format(start), kinds)
}

const writeInWords = (write: Write, kinds: Kinds): readonly [Key, string] => {
  const on = (verb: string, key: Key) => [key, `${verb} ${keyInWords(format(key), kinds)}`] as const
  switch (write._tag) {
    case "Set":
      return on("sets", write.key)
    case "Delete":
      return on("removes", write.key)
    case "DeleteRange":
      return [write.start, `removes ${rangeInWords(write, kinds)}`]
    case "Add":
      return on(`adds ${write.delta} to`, write.key)
    case "Count":
      return on("updates", write.key)
    case "Append":
      return on("appends to", write.prefix)
    case "Take":
      return on("takes from", write.from)
  }
}

/** Keys in one line of the text. */
const maxListed = 8

const listed = (all: ReadonlyArray<string>): string =>
  all.slice(0, maxListed).join("; ") + (all.length > maxListed ? `; and ${all.length - maxListed} more` : "")

const keepsSnapshotText =
  "It reads so much that it keeps its snapshot while others write, and delays none of them. Meanwhile its process follows their changes."

const textOf = ({
  conflicts,
  keepsSnapshot,
  roundTrips,
  turns,
  value,
  writes
}: Omit<Explanation<unknown>, "toString">): string =>
  [
    ...roundTrips.map((reads, i) => `Round trip ${i + 1}: ${listed(reads)}`),
    value._tag === "None" ? "It would wait for a change to what it read." : `It ${listed(writes) || "writes nothing"}.`,
    ...(turns.length > 0 ? [`At the moment, it waits for its turn on ${listed(turns)}.`] : []),
    ...conflicts.flatMap(({ remedies, reads }) => [
      `It conflicts with writers of ${listed(reads)}.`,
      ...remedies.map((remedy) => `  ${remedy}`)
    ]),
    ...(conflicts.length > 0
      ? []
      : [keepsSnapshot ? keepsSnapshotText : "It reads nothing, so no commit makes it run again."])
  ].join("\n")

export const explanationOf = <A>(trace: Trace<A>, kinds: Kinds): Explanation<A> => {
  const isBookkeeping = bookkeepingTestOf(kinds)
  const words = (key: Key) => keyInWords(format(key), kinds)
  const readSet = [
    ...trace.keys.filter((key) => !isBookkeeping(key)).map((key) => ({ key, text: words(key) })),
    ...Array.from(
      Map.groupBy(
        trace.ranges.filter(({ start }) => !isBookkeeping(start)),
        (range) => rangeInWords(range, kinds)
      ),
      ([text, same]) => {
        const count = new Set(same.flatMap(({ entries }) => entries.map(({ key }) => key))).size
        return { key: asRange(same[0]!.start), text: `${text} (${count} read)` }
      }
    )
  ]
  const byRemedies = Map.groupBy(trace.keepsSnapshot ? [] : readSet, ({ key }) =>
    remediesOf(format(key), kinds).join("\n")
  )
  const fetches = trace.fetches.map(({ keys, ranges }) => {
    const own = [
      ...keys.filter((key) => !isBookkeeping(key)).map(words),
      ...ranges.filter(({ start }) => !isBookkeeping(start)).map((each) => rangeInWords(each, kinds))
    ]
    return distinct(own.length > 0 ? own : ["the description of a collection"])
  })
  const writes = trace.writes.map((write) => writeInWords(write, kinds)).filter(([key]) => !isBookkeeping(key))
  const found = {
    value: trace.value,
    keepsSnapshot: trace.keepsSnapshot,
    turns: trace.hotKeys.map(words),
    reads: distinct(readSet.map(({ text }) => text)),
    writes: distinct(writes.map(([, text]) => text)),
    roundTrips: trace.writes.length > 0 ? [...fetches, ["commit"]] : fetches,
    conflicts: Array.from(byRemedies, ([remedies, same]) => ({
      reads: distinct(same.map(({ text }) => text)),
      remedies: remedies.split("\n")
    }))
  }
  return { ...found, toString: () => textOf(found) }
}
