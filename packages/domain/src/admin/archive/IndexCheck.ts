/**
 * Checks the lines of a map against its unique indexes and its totals. An import computes no index cells, and the
 * application's catch-up can only report what it finds. So the import must refuse such lines itself.
 *
 * The keys of an index come from the application's handle if that declares the index. Otherwise they come from the
 * `fields` in the stored definition. An index whose keys depend on code that the importing process lacks is *unchecked*.
 */
import * as Result from "effect/Result"
import type { Key, Part } from "../../core/keys/Key.ts"
import { SeenKeys } from "../../core/keys/SeenKeys.ts"
import { fieldOf, type Shape } from "../../core/values/Shape.ts"
import { Value } from "../../core/values/Value.ts"
import { codecOf } from "../../data/collections/base/Collection.ts"
import { byFields } from "../../data/collections/map/indexes/fieldKeys.ts"
import type { Keyed } from "../../data/collections/map/MapTypes.ts"
import {
  areFieldsKept,
  type Definition,
  IndexRegistry,
  topLevelFieldsOf
} from "../../data/collections/map/stored/IndexRegistry.ts"
import { KeyOf } from "../../data/schema/keys/Key.ts"
import { restoreSchema } from "../../data/schema/newer/restoreSchema.ts"
import type { SchemaContext } from "../../data/schema/synchronous.ts"
import { schemaContextOf } from "../../stm/engine/Engine.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"
import type { CheckedLine, LineReader } from "./LineReader.ts"

/** Returns the encoded unique keys of a line. Throws if they can't be computed. */
type KeysOf = (line: CheckedLine) => ReadonlyArray<Key>

/** The keys that the lines have in one unique index. */
class UniqueKeys {
  readonly name: string
  /** The id of its generation, unless the importing process declares the index. */
  readonly storedId: number | undefined
  isUnchecked = false
  /** The numbers of the first two lines that share a key. */
  duplicate: readonly [number, number] | undefined
  private readonly keysOf: KeysOf | undefined
  private readonly seen = new SeenKeys()

  constructor(name: string, keysOf: KeysOf | undefined, storedId?: number) {
    this.name = name
    this.keysOf = keysOf
    this.storedId = storedId
  }

  add(line: CheckedLine, number: number): void {
    const keys = this.keysOf && Result.getOrUndefined(Result.try(() => this.keysOf!(line)))
    this.isUnchecked ||= keys === undefined
    for (const key of new Set(keys)) {
      const earlier = this.seen.add(key, number)
      if (earlier !== undefined) this.duplicate ??= [earlier, number]
    }
  }
}

/** Returns a function that gives the unique keys of an entry. A key with a null field need not be unique. */
const encoderOf = (
  { key, nullableFields = [], of }: Pick<Keyed<unknown, unknown>, "key" | "nullableFields" | "of">,
  context: SchemaContext
) => {
  const keys = new KeyOf<unknown>(key, "an index")
  return (value: unknown, entryKey?: unknown): ReadonlyArray<Key> =>
    of(value, entryKey)
      // The cast is right, because only an index of several fields has nullable ones.
      .filter((each) => nullableFields.every((i) => (each as ReadonlyArray<Part>)[i] !== null))
      .map((each) => keys.encode("", each, context))
}

const declaredKeys = (reader: LineReader, index: Keyed<unknown, unknown>, context: SchemaContext): KeysOf => {
  const { base, description, layout } = reader.collection
  const entryKeys = new KeyOf<unknown>(description.key!, JSON.stringify(base.name))
  const encode = encoderOf(index, context)
  return (checked) => {
    const cell = layout.cellOf!(checked.line)
    return encode(reader.decode(checked, cell), entryKeys.decode(cell, base.items.length, context))
  }
}

/**
 * Whether a stored field means what the index has for it. A transformation or a default is code, which may make two
 * keys one, or leave an entry out.
 */
export const isPlain = (shape: Shape, name: string): boolean =>
  !/"t":"coded"|"mayBeOmitted"/.test(JSON.stringify(fieldOf(shape, name)))

const storedKeys = (
  { schemas }: LineReader,
  { fields, name, value: indexed }: Definition,
  context: SchemaContext
): KeysOf | undefined => {
  if (fields === undefined) return undefined
  const roots = topLevelFieldsOf(fields)
  const bySchema = schemas.descriptions.map(({ value: shape }) =>
    Result.try(() => {
      if (!areFieldsKept(roots, shape!, indexed) || !roots.every((each) => isPlain(indexed, each)))
        throw new TypeError("only the application knows these keys")
      const { schema } = restoreSchema(shape!, "bounded")
      return { codec: codecOf(schema), encode: encoderOf(byFields(schema, fields, name), context) }
    })
  )
  return ({ bytes, schema }) => {
    const { codec, encode } = Result.getOrThrow(bySchema[schema - 1]!)
    return encode(codec.decode(new Value(bytes!), "", context))
  }
}

const dropAdvice = (map: string, id: number | undefined): string =>
  id === undefined ? "" : `. If no application declares it any more, run \`weft indexes ${map} --drop ${id}\``

export class IndexCheck {
  private readonly map: string
  private readonly unique: ReadonlyArray<UniqueKeys>
  private readonly total: { readonly name: string; readonly id?: number } | undefined
  private readonly nowMillis: number

  constructor(tx: TxView, reader: LineReader) {
    const { base, description } = reader.collection
    const context = schemaContextOf(tx)
    const registry = new IndexRegistry(base)
    const { indexes = {}, totals = {} } = description
    const wanted = registry.list(tx).filter(({ isSuspended, state }) => state !== "dropping" || isSuspended === true)
    // An earlier generation of a name belongs to an earlier release, which may have had other rules.
    const newest = new Map(wanted.map((each) => [each.name, each]))
    const stored = [...newest.values()].filter(({ name }) => !Object.hasOwn({ ...indexes, ...totals }, name))
    this.map = base.name
    this.nowMillis = tx.nowMillis()
    this.total = Object.keys(totals).map((name) => ({ name }))[0] ?? stored.find(({ isTotal }) => isTotal)
    this.unique = [
      ...Object.entries(indexes).flatMap(([name, index]) =>
        // The cast is right, because `DMap.indexed` describes each index with its `of`.
        index.unique ? [new UniqueKeys(name, declaredKeys(reader, index as Keyed<unknown, unknown>, context))] : []
      ),
      ...stored.flatMap(({ id, isUnique, name }) =>
        isUnique ? [new UniqueKeys(name, storedKeys(reader, registry.definitionOf(tx, id)!, context), id)] : []
      )
    ]
  }

  /** Records a line. If it is invalid, returns a text that completes a sentence such as "Line 7 ...". */
  add(checked: CheckedLine, number: number): string | undefined {
    const { expiresMillis = Infinity } = checked.line
    if (expiresMillis !== Infinity && this.total !== undefined)
      return `has an entry that expires, which the total ${JSON.stringify(this.total.name)} can't count${dropAdvice(this.map, this.total.id)}`
    if (expiresMillis > this.nowMillis) for (const index of this.unique) index.add(checked, number)
    return undefined
  }

  /** After the last line of the map: finds a line that shares a unique key with an earlier one. */
  findDuplicate(): { readonly line: number; readonly why: string } | undefined {
    for (const index of this.unique) {
      const [first, line] = index.duplicate ?? []
      if (line === undefined) continue
      const label = `unique index ${JSON.stringify(index.name)} of ${JSON.stringify(this.map)}`
      return { line, why: `has the same key as line ${first} in the ${label}${dropAdvice(this.map, index.storedId)}` }
    }
    return undefined
  }

  /** A warning for each unchecked index. */
  get warnings(): ReadonlyArray<string> {
    return this.unique
      .filter(({ isUnchecked }) => isUnchecked)
      .map(
        ({ name }) =>
          `Only its application can check the unique index ${JSON.stringify(name)} of ${JSON.stringify(this.map)}, so the imported entries may have duplicates. It does that at its next use of the index, and \`weft problems\` shows the result`
      )
  }
}
