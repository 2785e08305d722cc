/** Writes the entries of a map or a set into its table, and counts what the reader of a result must know about them. */
import type { StatementSync } from "node:sqlite"
import * as Result from "effect/Result"
import type * as Entries from "@weft/domain/internal/Entries"
import { type Cell, cellOf, isOdd, type Oddity, type Plain } from "./cells.ts"
import { quoted } from "./names.ts"
import { convertsText, createTable, type Database, messageOf } from "./sqlite.ts"
import type { Column, Table } from "./Table.ts"

/** An entry that can't be decoded. `key` is JSON, without secrets. `reason` may quote the entry. */
export interface Undecodable {
  readonly key: string
  readonly reason: string
}

const increment = <K>(counts: Map<K, number>, key: K): void => void counts.set(key, (counts.get(key) ?? 0) + 1)

export class TableCopy {
  readonly table: Table
  /** How many entries each Schema has, by its number. */
  readonly entries = new Map<number, number>()
  /** How many odd values each column has, at any depth. */
  readonly oddities: ReadonlyMap<Column, Map<Oddity, number>>
  private readonly database: Database
  private readonly reports: ReadonlyArray<(oddity: Oddity) => void>
  private readonly untyped = new Set<Column>()
  private readonly insert: StatementSync

  /** Makes the table. All methods throw the errors of SQLite. */
  constructor(database: Database, table: Table) {
    this.table = table
    this.database = database
    this.oddities = new Map(table.columns.map((column) => [column, new Map()]))
    this.reports = Array.from(this.oddities.values(), (counts) => (oddity: Oddity) => increment(counts, oddity))
    this.create()
    this.insert = database.prepare(`INSERT INTO ${quoted(table.name)} VALUES (${table.columns.map(() => "?").join()})`)
  }

  /** The entries come in the order of their keys, so the index for joins costs little. */
  private create(): void {
    const { columns, name } = this.table
    const key = columns.filter(({ from }) => from === "key").map((column) => quoted(column.name))
    this.database.exec(createTable(this.table, this.untyped))
    this.database.exec(`CREATE INDEX ${quoted(`${name} by key`)} ON ${quoted(name)} (${key.join()})`)
  }

  /** Stops at the first entry that can't be decoded, and returns it. */
  add(entries: ReadonlyArray<Entries.Entry>): Undecodable | undefined {
    for (const entry of entries) {
      const row = Result.try({ try: () => this.table.rowOf(entry), catch: messageOf })
      if (Result.isFailure(row)) return { key: JSON.stringify(this.table.redactKey(entry.key)), reason: row.failure }
      this.insert.run(...row.success.map((value, i) => this.cellOf(value, i)))
      increment(this.entries, entry.schema)
    }
    return undefined
  }

  private cellOf(value: Plain, index: number): Cell {
    const column = this.table.columns[index]!
    const isLong = isOdd(value) && value.oddity === "long"
    if (isLong && convertsText(column) && !this.untyped.has(column)) this.removeType(column)
    // Without a type of the column, a whole number would stay a double, and be joined to a text as "5.0".
    if (column.type === "any" && Number.isSafeInteger(value)) return BigInt(value as number)
    return cellOf(value, this.reports[index]!)
  }

  /** SQLite would round the text of a long number in a numeric column. It can change a type only by copying the table. */
  private removeType(column: Column): void {
    const { name } = this.table
    const before = quoted(`${name} before the change`)
    this.untyped.add(column)
    this.database.exec(`DROP INDEX ${quoted(`${name} by key`)}; ALTER TABLE ${quoted(name)} RENAME TO ${before}`)
    this.create()
    this.database.exec(`INSERT INTO ${quoted(name)} SELECT * FROM ${before}; DROP TABLE ${before}`)
  }
}
