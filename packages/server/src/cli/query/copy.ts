/** Finds the maps and sets of a store, and copies some of them into SQLite. */
import * as Effect from "effect/Effect"
import * as FileSystem from "effect/FileSystem"
import * as Result from "effect/Result"
import * as Stream from "effect/Stream"
import * as Entries from "@weft/domain/internal/Entries"
import { readable } from "../collections.ts"
import { refuse } from "../common.ts"
import { progress } from "../progress.ts"
import { tableNames } from "./names.ts"
import type { Catalog } from "./plan.ts"
import { type Database, messageOf, open } from "./sqlite.ts"
import { Table } from "./Table.ts"
import { TableCopy } from "./TableCopy.ts"

export interface StoreCatalog extends Catalog {
  /** About how many entries each table has, by the name of its collection. */
  readonly sizes: ReadonlyMap<string, number>
  /** The maps and sets among `others`. */
  readonly unreadable: ReadonlyArray<string>
}

const hasTable = (kind: string): boolean => kind === "DMap" || kind === "DSet"

/** Reads the Schemas of all maps and sets that this client may read. */
export const readCatalog = Effect.fnUntraced(function* (reveal: boolean) {
  const all = yield* readable
  const names = all.filter(({ kind }) => hasTable(kind)).map(({ name }) => name)
  const described = yield* Effect.forEach(names, Entries.describe, { concurrency: 64 })
  const others = new Map<string, string>()
  const unreadable: Array<string> = []
  for (const entry of all.filter(({ kind }) => !hasTable(kind))) {
    const kind = entry.kind === "unreadable" ? entry.storedKind : entry.kind
    if (entry.kind === "unreadable" && (hasTable(kind) || kind === "")) {
      others.set(entry.name, `can be read only by its applications: ${entry.reason}`)
      unreadable.push(entry.name)
    } else others.set(entry.name, `is a ${kind}, and only maps and sets are tables`)
  }
  // A map that was dropped a moment ago has no Schema.
  const tables = tableNames(names).flatMap((name, i) =>
    described[i]!.schemas.length === 0 ? [] : [new Table(name, names[i]!, described[i]!.schemas, reveal)]
  )
  const sizes = new Map(names.map((name, i) => [name, described[i]!.size]))
  return { tables, others, sizes, unreadable } satisfies StoreCatalog
})

/** Runs a step that writes to the copy. */
const writing = <A>(step: () => A) =>
  Effect.catch(Effect.try({ try: step, catch: messageOf }), (why) =>
    refuse(
      `The copy could not be written: ${why}. The store is unchanged. If the disk is full, set SQLITE_TMPDIR or --to to another one.`
    )
  )

/** Copies the entries of tables at one version of the store. Needs memory for about a thousand entries. */
export const copy = Effect.fnUntraced(function* (
  database: Database,
  { sizes }: StoreCatalog,
  tables: ReadonlyArray<Table>,
  reveal: boolean
) {
  const total = tables.reduce((sum, { collection }) => sum + sizes.get(collection)!, 0)
  const count = yield* progress("entries", total)
  const copies = new Map<string, TableCopy>()
  const add = Effect.fnUntraced(function* ({ entries, name, schemas }: Entries.Batch) {
    const planned = tables.find(({ collection }) => collection === name)!
    if (schemas.length === 0) return yield* refuse(`${name} was dropped a moment ago. The query has no result.`)
    // A deploy may have added a Schema since the catalog was read. So make the table anew from the Schemas of the
    // batch, which are those at the version that is copied.
    if (!copies.has(name)) {
      copies.set(name, yield* writing(() => new TableCopy(database, new Table(planned.name, name, schemas, reveal))))
    }
    const bad = yield* writing(() => copies.get(name)!.add(entries))
    if (bad === undefined) return yield* count(entries.length)
    // The reason may quote a secret.
    const why = reveal ? `: ${bad.reason}` : " (--reveal says why)"
    return yield* refuse(
      `The entry ${bad.key} of ${name} can't be decoded${why}. A result would lack it, so there is none. Overwrite or delete the entry.`
    )
  })
  const collections = tables.map(({ collection, schemas }) => ({
    name: collection,
    kind: schemas.at(-1)!.value === undefined ? ("DSet" as const) : ("DMap" as const)
  }))
  // A copy that fails is thrown away, so it needs no journal on the disk.
  yield* writing(() => database.exec("PRAGMA journal_mode = MEMORY; BEGIN"))
  yield* Stream.runForEach(Entries.stream(collections), add)
  yield* writing(() => database.exec("COMMIT"))
  return [...copies.values()]
}, Effect.scoped)

/** Refuses a path that is in use. It may be the store itself, or a copy to which somebody has added tables. */
export const refuseExisting = Effect.fnUntraced(function* (path: string) {
  const fs = yield* FileSystem.FileSystem
  // SQLite would apply the log of an earlier database to the new one.
  for (const file of [path, `${path}-wal`, `${path}-journal`]) {
    if (Result.getOrElse(yield* Effect.result(fs.exists(file)), () => false)) {
      return yield* refuse(`${file} exists already, and is unchanged. Remove it, or choose another file.`)
    }
  }
})

/**
 * Creates a database at `path`, which only its owner may read. It is filled under a temporary name in the same folder,
 * and renamed when it is complete.
 */
export const inNewFile = Effect.fnUntraced(function* <A, E, R>(
  path: string,
  fill: (database: Database) => Effect.Effect<A, E, R>
) {
  const fs = yield* FileSystem.FileSystem
  const partial = `${path}.${process.pid}.partial`
  const orRefuse = Effect.catch((error: Error) => refuse(`${path} could not be written: ${error.message}.`))
  const remove = Effect.ignore(fs.remove(partial))
  yield* Effect.acquireRelease(
    orRefuse(Effect.andThen(remove, fs.writeFileString(partial, "", { flag: "wx", mode: 0o600 }))),
    () => remove
  )
  const filled = yield* Effect.scoped(Effect.flatMap(open(partial), fill))
  yield* refuseExisting(path)
  yield* orRefuse(fs.rename(partial, path))
  return filled
}, Effect.scoped)
