/**
 * Exports collections as text and imports them again, into this store or another one. People and other tools can
 * read and change the text. Each line is JSON: an entry, an item or a job.
 *
 * ```ts
 * const collections = [users, inbox]
 * const file = Archive.export(collections).pipe(Stream.encodeText)
 * yield* Archive.import(collections, text).pipe(Stream.runForEach(({ line }) => Console.log(`${line} lines`)))
 * ```
 *
 * Each value is written under the Schema that it was stored with, and an import stores the same bytes. Only schema
 * numbers and queue positions change.
 *
 * All lines reflect one version and one time. Expiry times are in milliseconds since 1970, so they stay the same. If
 * you import an export into an empty store and export it again, you get the same bytes.
 *
 * docs/guide/collections.md shows a file. Locks, sessions and tuple spaces are not collections.
 */
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import type { StoreError } from "../../backend/StoreError.ts"
import { checkOptions } from "../../backend/input/knownOptions.ts"
import { defaults } from "../../core/commits/Limits.ts"
import type { ServicesOf } from "../../data/collections/base/Description.ts"
import { catchUpOf } from "../../work/jobs/inbox/handles.ts"
import { storeIn } from "../../stm/engine/StoreKey.ts"
import { onlyOutside } from "../../stm/context/onlyOutside.ts"
import { refuseIfMoved } from "../move/refuseIfMoved.ts"
import { asText, exportTo } from "./Exporter.ts"
import { endLine, prepareCollections } from "./exportFormat.ts"
import { Importer, type ImportError, type ImportOptions, type Progress } from "./Importer.ts"
import { maxLineBytes, splitIntoSteps } from "./splitLines.ts"

export { ImportError, type ImportOptions, type Progress } from "./Importer.ts"

type Collections = ReadonlyArray<{ readonly name: string }>

/**
 * Streams lines, each with its line ending. Each value is exported under the Schema that it was written with, even if
 * this process can't read it. Needs memory for a few megabytes of entries. To show progress, count the lines.
 *
 * - Errors: `SchemaMismatch` if a collection is stored as another kind, `Corrupt`, `Unavailable` if the export loses
 *   its snapshot or a restore or an import is not complete, or an error at `maxSnapshotBytes`. Then the last line, `{"end":true}`,
 *   is missing, and an import fails.
 * - Conflicts: none. It can't run inside a transaction.
 * - Cost: reads each cell of the collections once, and the changes that commit meanwhile.
 */
const exportLines = <const C extends Collections>(
  collections: C
): Stream.Stream<string, StoreError, ServicesOf<C[number]>> =>
  Stream.suspend(() => exportTo(asText, prepareCollections(collections))).pipe(
    Stream.concat(Stream.succeed(endLine)),
    Stream.map((line) => `${line}\n`),
    Stream.onStart(onlyOutside("Archive.export"))
  )

/**
 * Moves the imported rows of a job queue's inbox into the queue. On a store with an inbox, the calls of the queue do
 * that. On other stores these calls don't check for rows, so these jobs would stay invisible until a worker runs.
 */
const relayImported = Effect.fnUntraced(function* (collection: object) {
  const inbox = catchUpOf(collection)?.inbox
  if (inbox === undefined) return
  const { capabilities } = yield* storeIn(inbox.store)
  if (capabilities.hasInbox !== true) yield* inbox.untyped(inbox.name).catchUp()
})

/**
 * Stores the collections of an export. `text` can be split anywhere. Runs while you read the stream, which reports
 * after each step how many lines are stored. Values keep the Schema that they were written with, so your migrations run
 * when you read them. A server's audit log is never imported, so the store keeps its own.
 *
 * Until the stream has ended, the operations of these collections fail with `Unavailable` (`Resetting`). After a failure
 * or a kill that stays so, until you import them again or drop them.
 *
 * - Errors: `ImportError` at an invalid line, at a duplicate in a unique index, and if the last line is missing. `dryRun`
 *   finds these before `replace` has erased anything. Fails before it changes anything with
 *   `InvalidInput` if a collection is not empty, and with `SchemaMismatch` if the store has a different kind or
 *   different keys under its name. `replace` also fails with `InvalidInput` if the store has moved away from its URL.
 * - Conflicts: writers of these collections.
 * - Cost: writes each line's cells, in many transactions. Needs 24 bytes of memory for each key of a unique index.
 */
const importLines = <const C extends Collections, E, R>(
  collections: C,
  text: Stream.Stream<string, E, R>,
  options: ImportOptions = {}
): Stream.Stream<Progress, E | ImportError | StoreError, R | ServicesOf<C[number]>> => {
  checkOptions("Archive.import", options, { replace: true, dryRun: true })
  return Stream.suspend(() => {
    const prepared = prepareCollections(collections)
    const importer = new Importer(prepared, options)
    const replacedIn = options.replace === true ? prepared[0]?.base.store : undefined
    const relayed = options.dryRun === true ? Effect.void : Effect.forEach(collections, relayImported)
    const limits =
      prepared.length === 0
        ? Effect.succeed(defaults)
        : Effect.map(storeIn(prepared[0]!.base.store), ({ engine }) => engine.limits)
    const steps = Effect.map(limits, (each) => splitIntoSteps(text, Importer.stepLines, maxLineBytes(each)))
    return Stream.unwrap(steps).pipe(
      Stream.onStart(replacedIn === undefined ? Effect.void : refuseIfMoved(replacedIn)),
      Stream.mapEffect((lines) => importer.store(lines)),
      Stream.concat(Stream.unwrap(Effect.as(Effect.andThen(importer.end, relayed), Stream.empty))),
      Stream.onError((cause) => importer.giveUp(cause)),
      Stream.onStart(onlyOutside("Archive.import"))
    )
  })
}

export { exportLines as export, importLines as import }
