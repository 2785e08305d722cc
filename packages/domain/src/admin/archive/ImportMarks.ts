/**
 * Keeps processes away from the collections of an import until all of them are complete.
 *
 * The mark is a field of a collection's `History`, which each process reads when it opens the collection. Setting and
 * removing it raise the revision, which each commit and each read checks (`readFences.ts`). It outlasts the importing
 * process, and only a complete import or a drop removes it.
 */
import * as Arr from "effect/Array"
import * as Effect from "effect/Effect"
import { unavailable } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { raiseRevision } from "../../data/schema/registry/revision.ts"
import { fromOldToCurrent, readStored, writeHistory } from "../../data/schema/registry/SchemaCells.ts"
import { storeIn } from "../../stm/engine/StoreKey.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"
import { transactUnopened } from "./collectionCells.ts"
import type { LineReader } from "./LineReader.ts"
import { resumeIndexes } from "./suspendedIndexes.ts"

/** The number of collections whose marks one transaction changes. */
const marksPerStep = 16

/** What an import knows of a collection that it has marked. */
export interface Marked {
  readonly reader: LineReader
  /** The revision that began with the mark. It tells this import from a later one. */
  readonly revision: number
  /** Whether the collection had content that no unfinished import had written. */
  readonly hadContent: boolean
  /** Whether an earlier import had left its mark. */
  readonly wasMarked: boolean
}

/** The marks that one import has set. */
export class ImportMarks {
  private readonly byName = new Map<string, Marked>()

  get all(): ReadonlyArray<Marked> {
    return [...this.byName.values()]
  }

  of({ collection }: LineReader): Marked {
    return this.byName.get(collection.base.name)!
  }

  /** Marks collections. `check` runs in the same transaction. It returns `hadContent`, and may throw. */
  set(
    readers: Iterable<LineReader>,
    check: (tx: TxView, reader: LineReader) => boolean
  ): Effect.Effect<void, StoreError, any> {
    const step = (some: Arr.NonEmptyReadonlyArray<LineReader>) =>
      Effect.gen({ self: this }, function* () {
        const { collection } = some[0]
        const { engine } = yield* storeIn(collection.base.store)
        const marks = yield* transactUnopened(collection, (tx) => some.map((each) => mark(tx, each, check(tx, each))))
        for (const each of marks) this.byName.set(each.reader.collection.base.name, each)
        // So the handles of this process notice the marks even if they only read.
        engine.forgetOpened()
      })
    return Effect.forEach(Arr.chunksOf(readers, marksPerStep), step, { discard: true })
  }

  /** Throws `StoreError` (`Unavailable`) unless a collection still has the mark of this import. */
  check(tx: TxView, reader: LineReader): void {
    const { name } = reader.collection.base
    if (readStored(tx, name).history.importing?.revision === this.of(reader).revision) return
    throw unavailable(
      `Another import, a drop or a restore of ${JSON.stringify(name)} has begun, so this import has stopped. Wait for that one to finish`
    )
  }

  /** Lets processes use these collections again. */
  remove(marks: ReadonlyArray<Marked>): Effect.Effect<void, StoreError, any> {
    const step = (some: Arr.NonEmptyReadonlyArray<Marked>) =>
      transactUnopened(some[0].reader.collection, (tx) => {
        for (const { reader } of some) {
          this.check(tx, reader)
          const { base } = reader.collection
          const { importing: _, isReset: __, ...history } = readStored(tx, base.name).history
          writeHistory(tx, base.name, { ...history, isDropping: false })
          raiseRevision(tx, base.name)
          if (base.registration.kind === "DMap") resumeIndexes(tx, base)
        }
      })
    return Effect.forEach(Arr.chunksOf(marks, marksPerStep), step, { discard: true })
  }
}

const mark = (tx: TxView, reader: LineReader, hadContent: boolean): Marked => {
  const { name } = reader.collection.base
  // Only a collection with a schema is listed, and the lists must show the mark.
  if (fromOldToCurrent(readStored(tx, name)).length === 0) reader.schemas.register(tx)
  const { history } = readStored(tx, name)
  const revision = raiseRevision(tx, name)
  writeHistory(tx, name, { ...history, isDropping: true, isReset: true, importing: { revision, hadContent } })
  return { reader, revision, hadContent, wasMarked: history.importing !== undefined }
}
