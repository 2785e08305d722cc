/**
 * The schemas of one collection in an export. Each line says which of them its value was written under, and an import
 * registers them all. So an application reads an imported value exactly as it read the original, by the same migration.
 */
import { schemaMismatch } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { equal } from "../../core/values/Shape.ts"
import { incompatibilities } from "../../data/schema/Comparison.ts"
import { lifted } from "../../data/schema/revision.ts"
import * as Records from "../../data/schema/SchemaRecords.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"
import type { Heading } from "./exportFormat.ts"
import { ValueText } from "./ValueText.ts"

const descriptionOf = ({ text }: Records.SchemaRecord) => JSON.parse(text) as Records.Description

const liveRecords = ({ history, records }: Records.StoredSchemas) =>
  records.filter(({ number }) => !history.dropped.includes(number))

/**
 * Returns the schemas of a collection and their history, as the first line of an export has them. Dropped schemas are
 * left out, and the others are numbered anew from 1.
 */
const renumbered = (stored: Records.StoredSchemas) => {
  const records = liveRecords(stored)
  const numbers = records.map(({ number }) => number)
  const migrations = stored.history.migrations
    .map(({ from, to }) => ({ from, to: numbers.indexOf(to) + 1 }))
    .filter(({ to }) => to > 0)
  const readThrough = stored.history.readThrough.map((each) => ({
    ...each,
    after: numbers.filter((number) => number <= each.after).length
  }))
  const retired = numbers.flatMap((number, i) => (stored.history.retired.includes(number) ? [i + 1] : []))
  return {
    schemas: records.map(descriptionOf),
    ...(migrations.length === 0 ? {} : { migrations }),
    ...(readThrough.length === 0 ? {} : { readThrough }),
    ...(retired.length === 0 ? {} : { retired })
  }
}

export class ExportedSchemas {
  readonly heading: Heading
  /** The schemas as an empty store has them after the import. */
  readonly stored: Records.StoredSchemas
  /** The schema of a line that names none: the newest one that is not retired. */
  readonly current: number
  private readonly texts = new Map<number, ValueText>()
  private readonly part: string | undefined
  private readonly parts: ReadonlyArray<ExportedSchemas>

  constructor(heading: Heading, part?: string) {
    const { migrations = [], name, parts = {}, readThrough = [], retired = [], schemas } = heading
    this.part = part
    this.parts = Object.entries(parts).map(([each, ofPart]) => new ExportedSchemas({ name, ...ofPart }, each))
    this.heading = heading
    const records = schemas.map(({ format, key, kind, value }, i) => ({
      key: Records.recordKey(name, i + 1, part),
      name,
      number: i + 1,
      text: JSON.stringify({ format, kind, key, value })
    }))
    // The first line has the shapes as plain JSON.
    this.stored = {
      records,
      history: { ...Records.noHistory, retired, migrations, readThrough } as Records.History
    }
    this.current = records.findLast(({ number }) => !retired.includes(number))?.number ?? records.length
  }

  /** Makes the schemas of an export from those of a store. `numbers`: those of the store, in the export's order. */
  static from(stored: Records.StoredSchemas, name: string, own: Records.Description) {
    const numbers = liveRecords(stored).map(({ number }) => number)
    const parts = [...(stored.parts ?? [])].filter(([, each]) => liveRecords(each).length > 0)
    const heading = {
      name,
      // Without a schema, nothing was ever written to the collection.
      ...(numbers.length === 0 ? { schemas: [own] } : renumbered(stored)),
      ...(parts.length === 0
        ? {}
        : { parts: Object.fromEntries(parts.map(([part, each]) => [part, renumbered(each)])) })
    }
    return { numbers, schemas: new ExportedSchemas(JSON.parse(JSON.stringify(heading)) as Heading) }
  }

  get descriptions(): ReadonlyArray<Records.Description> {
    return this.stored.records.map(descriptionOf)
  }

  /** Converts the values of a schema. `undefined` if the export has no schema with this number. */
  textOf(number: number): ValueText | undefined {
    const record = this.stored.records[number - 1]
    if (record !== undefined && !this.texts.has(number)) this.texts.set(number, new ValueText(descriptionOf(record)))
    return this.texts.get(number)
  }

  /** Throws `StoreError` (`SchemaMismatch`) if the collection of a store can't take these schemas. */
  checkAgainst(target: Records.StoredSchemas): void {
    if (target.history.isDropping) throw this.mismatch("is being dropped", "Finish the drop first")
    const own = this.descriptions[this.current - 1]!
    for (const { key, kind } of liveRecords(target).map(descriptionOf)) {
      const advice = "Drop it first, or import into another store"
      if (kind !== own.kind) throw this.mismatch(`is a ${kind} in the store, and a ${own.kind} in the export`, advice)
      const differences = incompatibilities(own.key, key, "key")
      if (differences.length > 0 && incompatibilities(key, own.key, "key").length > 0) {
        throw this.mismatch(`has other keys in the store than in the export (${differences.join("; ")})`, advice)
      }
    }
  }

  private mismatch(what: string, advice: string): StoreError {
    const { name } = this.heading
    const message = `Collection ${JSON.stringify(name)} ${what}. It is unchanged. ${advice}`
    return schemaMismatch(message, { collection: name })
  }

  /**
   * Registers the schemas and migrations that a store lacks. Returns the store's numbers, in the export's order. Call it
   * in each transaction that writes values, because `migrate` may have retired a schema meanwhile.
   */
  register(tx: TxView): ReadonlyArray<number> {
    const { name } = this.heading
    const target = Records.readStored(tx, name, this.part)
    this.checkAgainst(target)
    for (const part of this.parts) part.register(tx)
    const { history } = target
    const known = new Map(target.records.map(({ number, text }) => [text, number]))
    let last = target.records.at(-1)?.number ?? 0
    // A schema that the store has already keeps its number. Each other one gets the next number.
    const numbers = this.stored.records.map(({ text }) => {
      if (known.has(text)) return known.get(text)!
      tx.set(Records.recordKey(name, ++last, this.part), Records.jsonValue(text))
      known.set(text, last)
      return last
    })
    const migrations = this.stored.history.migrations
      .map(({ from, to }) => ({ from, to: numbers[to - 1]! }))
      .filter(({ from, to }) => !history.migrations.some((each) => each.to === to && equal(each.from, from)))
    const readThrough = this.stored.history.readThrough
      .map((each) => ({ ...each, after: Math.max(0, ...numbers.slice(0, each.after)) }))
      .filter(({ from, to }) => !history.readThrough.some((each) => equal(each.from, from) && equal(each.to, to)))
    const inUse = numbers.filter((_, i) => !this.stored.history.retired.includes(i + 1))
    // An imported schema that the export has as retired is retired here only if this store did not have it in use.
    // Otherwise an application may still write under it.
    const wasInUse = liveRecords(target).map(({ number }) => number)
    const next = {
      ...history,
      migrations: [...history.migrations, ...migrations],
      readThrough: [...history.readThrough, ...readThrough],
      fenced: lifted(history, inUse),
      retired: [
        ...history.retired,
        ...numbers.filter((number) => !wasInUse.includes(number) && !history.retired.includes(number))
      ].filter((number) => !inUse.includes(number)),
      retiring: history.retiring.filter(({ number }) => !inUse.includes(number)),
      dropped: history.dropped.filter((number) => !numbers.includes(number))
    }
    if (JSON.stringify(next) !== JSON.stringify(history)) Records.writeHistory(tx, name, next, this.part)
    return numbers
  }
}
