/**
 * Exports collections as text and imports them again, into this store or another one. People and other programs can
 * read and change the text. Each line is JSON: an entry, an item or a job.
 *
 * ```ts
 * const collections = [users, inbox]
 * const file = Archive.export(collections).pipe(Stream.encodeText)
 * yield* Archive.import(collections, text).pipe(Stream.runForEach(({ line }) => Console.log(`${line} lines`)))
 * ```
 *
 * All lines are of one version of the store. Deadlines are times in milliseconds since 1970, so they stay the same. If
 * you import an export into an empty store and export it again, you get the same bytes.
 *
 * docs/guide/collections.md shows a file. Locks, sessions and tuple spaces are not collections.
 */
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import type { StoreError } from "../backend/StoreError.ts"
import type { Entry } from "../core/commits/Commit.ts"
import type { StoreShape } from "../transaction/engine/StoreKey.ts"
import { Importer, type ImportError, type Progress } from "./archive/Importer.ts"
import { endLine, firstLine, jsonOf, type PreparedCollection, prepareCollections } from "./archive/exportFormat.ts"
import type { ServicesOf } from "./Description.ts"
import { type Page, scan } from "./scan.ts"

export { ImportError, type Progress } from "./archive/Importer.ts"

type Collections = ReadonlyArray<{ readonly name: string }>

/**
 * Streams lines, each with its line end. Needs memory for about a thousand entries. Fails with `Undecodable` at a value
 * that this program cannot read. To show progress, count the lines.
 */
const exportLines = <const C extends Collections>(
  collections: C
): Stream.Stream<string, StoreError, ServicesOf<C[number]>> =>
  Stream.suspend(() => {
    const prepared = prepareCollections(collections)
    return Stream.succeed(firstLine(prepared)).pipe(
      Stream.concat(contentOf(prepared)),
      Stream.concat(Stream.succeed(endLine)),
      Stream.map((line) => `${line}\n`)
    )
  })

/** The lines of all collections, without the first and the last one. */
const contentOf = (prepared: ReadonlyArray<PreparedCollection>): Stream.Stream<string, StoreError, any> => {
  const sections = prepared.flatMap((collection) =>
    collection.layout.ranges.map((range, i, all) => ({
      collection,
      range,
      isFirst: i === 0,
      isLast: i === all.length - 1
    }))
  )
  const linesOf = (page: Page): Effect.Effect<ReadonlyArray<string>, StoreError, any> => {
    const { isFirst, isLast, collection } = sections[page.range]!
    const { base, layout } = collection
    const read = base.operation("export", (tx) => {
      const { read, readExpired } = layout
      const isGone = ({ cell }: Entry) => base.isExpired(tx, cell.value)
      const entries = readExpired === undefined ? page.entries.filter((entry) => !isGone(entry)) : page.entries
      return base.convertAll(entries, (entry) =>
        readExpired !== undefined && isGone(entry)
          ? readExpired(entry.key)
          : read(tx, { key: entry.key, value: entry.cell.value })
      )
    })
    return Effect.gen(function* () {
      const found = yield* read
      const lines = layout.arrange?.(found, isLast && page.isLast) ?? found
      const texts = yield* Effect.forEach(lines, (line) => jsonOf(layout, line))
      return isFirst && page.isFirst ? [JSON.stringify({ collection: base.name }), ...texts] : texts
    })
  }
  const [first, ...others] = sections
  if (first === undefined) return Stream.empty
  const pages = Effect.map(first.collection.base.store, ({ engine }: StoreShape) =>
    scan(engine.backend, [first.range, ...others.map(({ range }) => range)])
  )
  return Stream.unwrap(pages).pipe(Stream.mapEffect(linesOf), Stream.flattenIterable)
}

/**
 * Stores the collections of an export. `text` can be cut anywhere. Runs while you read the stream, which says after
 * each step how many lines are stored.
 *
 * Fails with `ImportError` at a line that is wrong. Steps before it remain stored. To repeat an import, or to replace
 * what a collection contains, set `replace`. Otherwise the collections must be empty. Programs should not write to them
 * meanwhile.
 */
const importLines = <const C extends Collections, E, R>(
  collections: C,
  text: Stream.Stream<string, E, R>,
  options?: { readonly replace?: boolean | undefined }
): Stream.Stream<Progress, E | ImportError | StoreError, R | ServicesOf<C[number]>> =>
  Stream.suspend(() => {
    const importer = new Importer(prepareCollections(collections), options?.replace ?? false)
    return text.pipe(
      Stream.splitLines,
      Stream.grouped(Importer.stepLines),
      Stream.mapEffect((lines) => importer.store(lines)),
      Stream.concat(Stream.unwrap(Effect.as(importer.end, Stream.empty)))
    )
  })

export { exportLines as export, importLines as import }
