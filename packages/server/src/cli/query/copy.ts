/** Copies maps and sets into DuckDB for `weft query`, and from there into files. */
import { join } from "node:path"
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import { Store } from "@weft/domain"
import * as Entries from "@weft/domain/internal/Entries"
import { refuse } from "../common.ts"
import { progress } from "../progress.ts"
import { type Catalog, shapesOf } from "./catalog.ts"
import { attempt, type Database, defaultMegabytes, messageOf } from "./duckdb.ts"
import { quoted } from "./names.ts"
import type { Use } from "./plan.ts"
import type { Table } from "./Table.ts"
import { TableCopy } from "./TableCopy.ts"

/** Runs a step that writes to the copy. */
const runWrite = <A>(database: Database, step: () => Promise<A>) =>
  Effect.catch(attempt(database, step), (why) =>
    refuse(
      `The copy could not be written: ${why}\nThe store is unchanged. If the disk is full, set TMPDIR or --to to another one. If memory is short, raise --memory.`
    )
  )

/**
 * Maps each schema number of a store to the table's Schema. `undefined` if a deploy or a drop has changed the Schemas
 * since the catalog was read.
 */
const schemasIn = (table: Table, stored: ReadonlyArray<Entries.StoredSchema>) => {
  const pairs = stored.map((schema) => {
    const same = table.schemas.filter(
      (own) => shapesOf(own) === shapesOf(schema) && (schema.isRetired || !own.isRetired)
    )
    return [schema.number, same.find(({ number }) => number === schema.number) ?? same[0]] as const
  })
  return pairs.length > 0 && pairs.every(([, own]) => own !== undefined) ? new Map(pairs) : undefined
}

/**
 * Returns a function that adds the entries of one store to a copy. That function returns an error message if they can't
 * be copied.
 */
const adderOf = (copy: TableCopy, stored: ReadonlyArray<Entries.StoredSchema>, partition: number, reveal: boolean) => {
  const { columns, table } = copy
  const schemas = schemasIn(table, stored)
  const readers = new Map([...(schemas ?? [])].map(([number, own]) => [number, table.rowsOf(columns, own!, partition)]))
  return (entries: ReadonlyArray<Entries.Entry>): string | undefined => {
    if (schemas === undefined)
      return `${table.collection} was dropped, or got a new Schema, a moment ago. Run the query again.`
    for (const entry of entries) {
      let row
      try {
        // Without a Schema, `decode` throws.
        row = readers.get(entry.schema)?.(entry) ?? (entry.decode() as never)
      } catch (error) {
        // The reason may quote a secret.
        const why = reveal ? `: ${messageOf(error)}` : " (--reveal says why)"
        return `The entry ${JSON.stringify(table.redactKey(entry.key()))} of ${table.collection} can't be decoded${why}. No result is returned, because it would be incomplete. Overwrite or delete the entry.`
      }
      copy.add(schemas.get(entry.schema)!.number, row)
    }
    return undefined
  }
}

/**
 * For the memory limit: how many copies of a vector of rows DuckDB holds, such as the stored rows, their casts, and the
 * result.
 */
const copiesOfVector = 6

/** Copies the entries of tables, at one version of each store. Needs memory for about a thousand entries. */
export const copy = Effect.fnUntraced(function* (
  database: Database,
  { sources }: Catalog,
  uses: ReadonlyArray<Use>,
  {
    isKept,
    megabytes,
    reveal
  }: { readonly isKept: boolean; readonly megabytes: number | undefined; readonly reveal: boolean }
) {
  const copies = uses.map(
    ({ exact, needed, table }) => new TableCopy(database, table, exact ? [...needed, exact] : needed)
  )
  const total = sources.flatMap(({ sizes }) => uses.map(({ table }) => sizes.get(table.collection) ?? 0))
  const count = yield* progress(
    "entries",
    total.reduce((a, b) => a + b, 0)
  )
  let limit = defaultMegabytes
  const setLimit = async () => {
    const large = Math.floor((copiesOfVector * copies.reduce((sum, each) => sum + each.vectorBytes, 0)) / 1e6)
    const wanted = megabytes ?? defaultMegabytes + large
    if (wanted !== limit) await database.connection.run(`SET memory_limit = '${(limit = wanted)}MB'`)
  }
  for (const each of copies) yield* runWrite(database, () => setLimit().then(() => each.begin()))
  for (const [partition, { sizes, store }] of sources.entries()) {
    const own = new Map(
      copies.map((each) => [each.table.collection, each] as const).filter(([name]) => sizes.has(name))
    )
    const adders = new Map<string, ReturnType<typeof adderOf>>()
    const add = Effect.fnUntraced(function* ({ entries, name, schemas }: Entries.Batch) {
      if (!adders.has(name)) adders.set(name, adderOf(own.get(name)!, schemas, partition, reveal))
      const problem = yield* runWrite(database, async () => adders.get(name)!(entries))
      if (problem !== undefined)
        return yield* refuse(sources.length > 1 ? `Partition ${partition}: ${problem}` : problem)
      yield* runWrite(database, () => setLimit().then(() => own.get(name)!.flushIfFull()))
      yield* count(entries.length)
    })
    const collections = Array.from(own, ([name, { table }]) => ({
      name,
      kind: table.schemas.at(-1)!.value === undefined ? ("DSet" as const) : ("DMap" as const)
    }))
    yield* Effect.provideService(Stream.runForEach(Entries.stream(collections), add), Store, store)
  }
  for (const each of copies) yield* runWrite(database, () => each.finish(isKept))
  return copies
}, Effect.scoped)

const literal = (text: string): string => `'${text.replaceAll("'", "''")}'`

/** Writes the copied tables into a new DuckDB file, or as Parquet files into a folder. */
export const save = (database: Database, tables: ReadonlyArray<Table>, path: string, isParquet: boolean) => {
  const fileOf = (name: string) => `${encodeURIComponent(name).replaceAll("*", "%2A")}.parquet`
  // Small row groups need little memory. The format is the one that all versions since 1.0 read.
  const statements = isParquet
    ? tables.map(
        ({ name }) =>
          `COPY main.${quoted(name)} TO ${literal(join(path, fileOf(name)))} (FORMAT parquet, ROW_GROUP_SIZE 16384)`
      )
    : [
        `ATTACH ${literal(path)} AS kept (TYPE duckdb, STORAGE_VERSION 'v1.0.0')`,
        ...tables.map(({ name }) => `CREATE TABLE kept.main.${quoted(name)} AS FROM memory.main.${quoted(name)}`),
        "CHECKPOINT kept",
        "DETACH kept"
      ]
  return Effect.forEach(statements, (sql) => runWrite(database, () => database.connection.run(sql)))
}
