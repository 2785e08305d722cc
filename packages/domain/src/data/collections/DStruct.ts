/**
 * `DStruct`: a record in a store with one cell per field, so writers of different fields never conflict. Until a field
 * is first set, it has its initial value, which is not stored.
 *
 * Conflicts: `setField` and `patch` read nothing. `getField` reads one field, `get` reads all. Cost: one cell per
 * field. `get` reads them in one trip to the store.
 */
import type * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import type * as Stream from "effect/Stream"
import { invalidInput, undecodable } from "../../backend/errors.ts"
import type { Hint, SchemaHint } from "../../backend/input/hints.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { type Key, prefixEnd } from "../../core/keys/Key.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import { decodePart, format, formatEntry } from "../../core/keys/KeyDecode.ts"
import { deepFreeze } from "../../core/values/Sharing.ts"
import { schemaNumberOf } from "../../core/values/ValueCodec.ts"
import type { Codec } from "../schema/Codec.ts"
import type { BackOptions, Migration } from "../schema/Migration.ts"
import { newerReads, wouldLoseByMigration } from "../schema/newerValues.ts"
import type { Store } from "../../stm/store/Store.ts"
import type { StoreKey } from "../../stm/engine/StoreKey.ts"
import type { Item, TxView } from "../../stm/kernel/TxView.ts"
import * as Changes from "./base/Changes.ts"
import { codecOf, Collection, type Hooks } from "./base/Collection.ts"
import { withDescription } from "./base/Description.ts"
import { checkFeatures, checkSchema } from "./base/features.ts"
import { Parts } from "./base/Parts.ts"

/**
 * A record in a store. Each method is a transaction, or joins the one that it runs in.
 *
 * An interrupted write may or may not have happened. For a time limit, use `Tx.transactWith({ timeout })`, which
 * reports the outcome.
 *
 * With migrations, a write also reads whether the record is converted yet.
 *
 * - Errors: those of all collections. {@link Store} lists them, and explains conflicts and costs. A read of a value
 *   that this process can't decode fails with `Undecodable`, unless the operation says otherwise.
 */
export interface DStruct<in out A extends object, out R = Store> {
  readonly name: string
  /**
   * Returns all fields. The result is frozen, so assigning to it throws: use `setField` or `patch`.
   *
   * - Conflicts: writers of any field.
   * - Cost: 1 read per field, in one round trip.
   */
  readonly get: Effect.Effect<A, StoreError, R>
  /**
   * Returns one field, or its initial value if it is not set.
   *
   * - Conflicts: writers of the field.
   * - Cost: 1 read, or 2 if it is not set.
   */
  readonly getField: <F extends keyof A & string>(field: F) => Effect.Effect<A[F], StoreError, R>
  /**
   * Sets one field.
   *
   * - Conflicts: none, the later commit wins.
   * - Cost: 1 write, and no read.
   */
  readonly setField: <F extends keyof A & string>(field: F, value: A[F]) => Effect.Effect<void, StoreError, R>
  /**
   * Sets the given fields, all or none.
   *
   * - Conflicts: none, the later commit wins for each field.
   * - Cost: 1 write per field, and no read.
   */
  readonly patch: (fields: Partial<A>) => Effect.Effect<void, StoreError, R>
  /**
   * Replaces one field by `f` of it and returns the previous value.
   *
   * - Conflicts: writers of the field.
   * - Cost: as `getField`, and 1 write.
   */
  readonly modifyField: <F extends keyof A & string>(
    field: F,
    f: (value: A[F]) => A[F]
  ) => Effect.Effect<A[F], StoreError, R>
  /**
   * Restores the initial values of all fields.
   *
   * - Conflicts: none.
   * - Cost: 1 range deletion, 1 write.
   */
  readonly reset: Effect.Effect<void, StoreError, R>
  /**
   * Streams every change of a field in commit order. The `key` is the field's name. `Deleted` means a reset.
   *
   * - Conflicts: none. It can't run inside a transaction.
   * - Cost: follows the store's change feed, and decodes each change that it emits.
   */
  readonly changes: (
    options?: Changes.Options
  ) => Stream.Stream<Changes.Change<keyof A & string, A[keyof A]>, StoreError, R>
}

type Fields = { readonly [name: string]: Schema.Constraint & SchemaHint }
type TypeOf<F extends Fields> = { readonly [N in keyof F]: F[N]["Type"] }
type ServicesOf<F extends Fields> = {
  readonly [N in keyof F]: F[N]["DecodingServices"] | F[N]["EncodingServices"]
}[keyof F]

export interface MakeOptions<F extends Fields, Id> {
  readonly fields: F
  readonly initial: { readonly [N in keyof F]: F[N]["Type"] }
  readonly store?: StoreKey<Id> | undefined
  /** Made by `DStruct.migration` or `migrationBack`. With migrations, `setField` and `patch` read before they write. */
  readonly migrations?: ReadonlyArray<Migration<any, Partial<TypeOf<NoInfer<F>>>>> | undefined
}

/**
 * Returns the Schema of the whole record. It serves only to register the record's shape, and to find out whether values
 * need effects. Each field is encoded by a codec of its own.
 */
const schemaOf = (fields: Fields) =>
  Schema.Struct(
    Object.fromEntries(
      Object.entries(fields).map(([field, schema]) => [field, Schema.optionalKey(schema as Schema.Top)])
    )
  )

/**
 * Makes a migration of a whole record, as `Migrations.migration` does for a value. `from` has the old fields and their
 * initial values. A field that `up` leaves out gets its new initial value.
 *
 * The first write of the new release converts all fields. From then on, a process of the old release fails to read
 * them. But it can still set a field, because `setField` does not read. The new release then gets `Undecodable`:
 * - If the field still exists, reads of that field fail, until you set it again or reset the record.
 * - If the migration has removed the field, reads of the fields that the migration has added fail, because they may be
 *   out of date. To repair that, set all the added fields in one `patch`.
 */
export const migration = <const F extends Fields, B>(
  from: Pick<MakeOptions<F, never>, "fields" | "initial">,
  up: (value: TypeOf<F>) => B
): Migration<Partial<TypeOf<F>>, B> => ({
  from: schemaOf(from.fields),
  initial: from.initial,
  up: (stored) => up({ ...from.initial, ...stored })
})

/**
 * Makes a migration from the record of a later release, as `Migrations.migrationBack` does for a value. `from` has the
 * later fields and their initial values. A write of any field converts the whole record back, which may lose data. So
 * such a write fails with `Undecodable`, unless you pass `allowLoss`, or an `up` that restores the later record.
 */
export const migrationBack = <const F extends Fields, B>(
  from: Pick<MakeOptions<F, never>, "fields" | "initial">,
  down: (value: TypeOf<F>) => B,
  { allowLoss, up }: BackOptions<Partial<TypeOf<NoInfer<F>>>, B> = {}
): Migration<Partial<TypeOf<F>>, B> => {
  const whole = (stored: Partial<TypeOf<F>>): TypeOf<F> => ({ ...from.initial, ...stored })
  return {
    ...migration(from, down),
    isBack: true,
    roundTrip: allowLoss === true ? "allowLoss" : up && ((stored) => [whole(stored), whole(up(down(whole(stored))))])
  }
}

/** Makes a record called `name`. Nothing is read or written until its first operation. */
export const make = <const F extends Fields, Id = Store>(
  name: string,
  options: Hint<"For a value, use DRef.make or DDoc.make"> & MakeOptions<F, Id>
): DStruct<TypeOf<F>, Id | ServicesOf<F>> => {
  checkFeatures("DStruct.make", options, ["migrations"])
  const { fields, initial, migrations, store } = options
  for (const [field, schema] of Object.entries(fields)) checkSchema(`The field \`${field}\` of DStruct.make`, schema)
  const value = codecOf(schemaOf(fields))
  const hooks: Hooks = {
    prepareRewrite: (tx, items) => parts.prepareRewrite(tx, items),
    examiner: (tx) => parts.examiner(tx)
  }
  const base = new Collection<any>({ name, kind: "DStruct", store, value, migrations, migrates: "onWhole" }, hooks)
  const cells = cellsOf(base.items, fields)
  const parts = partsOf(base, cells)
  return withDescription(new Impl<TypeOf<F>>(base, { cells, fields, parts }, initial), {
    kind: "DStruct",
    base,
    store,
    fields
  })
}

interface FieldCell {
  readonly name: string
  readonly cellKey: Key
  readonly codec: Codec<any>
}

/** The fields in key order, each with its cell and codec. */
const cellsOf = (items: Key, fields: Fields): ReadonlyArray<FieldCell> =>
  Object.entries(fields)
    .map(([field, schema]) => ({ name: field, cellKey: items + encodePart(field), codec: codecOf(schema) }))
    .sort((a, b) => (a.cellKey < b.cellKey ? -1 : 1))

/** Makes a function that decodes the stored fields by the old Schema of a migration, which `schemaOf` has made. */
const joinerOf = (base: Collection<any>, from: Schema.Constraint) => {
  const { fields } = from as ReturnType<typeof schemaOf>
  const cells = cellsOf(
    base.items,
    Object.fromEntries(Object.entries(fields).map(([name, { schema }]) => [name, schema]))
  )
  return (items: ReadonlyArray<Item>) =>
    Object.fromEntries(
      items.map(({ key, value }) => {
        const { codec, name } = cells.find(({ cellKey }) => cellKey === key)!
        return [name, base.values.decodeIgnoringSchema(codec, value, key)]
      })
    )
}

/**
 * The fields that a migration removes, by their keys, and the fields that it adds. The migration may compute the added
 * fields from the removed ones. So if an old process sets a removed field later, the added fields may be outdated.
 */
interface Replacement {
  readonly removed: ReadonlyArray<Key>
  readonly added: ReadonlyArray<string>
}

const replacementOf = (items: Key, from: Schema.Constraint, fields: Fields): Replacement => {
  const old = (from as ReturnType<typeof schemaOf>).fields
  const only = (a: object, b: object) => Object.keys(a).filter((name) => !Object.hasOwn(b, name))
  return { removed: only(old, fields).map((name) => items + encodePart(name)), added: only(fields, old) }
}

const replacedFieldWasSet = (key: Key, added: ReadonlyArray<string>): StoreError =>
  undecodable(
    `An old process has set ${formatEntry(key)} after the record was migrated, so ${added.join(", ")} may be out of date. Nothing was changed. Stop that process, then set these fields in one patch`,
    { key: format(key) }
  )

const partsOf = (base: Collection<any>, cells: ReadonlyArray<FieldCell>): Parts =>
  new Parts(base, {
    joinerOf: (from) => joinerOf(base, from),
    codecAt: (key) => cells.find(({ cellKey }) => cellKey === key)?.codec,
    split: (tx, whole) =>
      cells
        .filter(({ name }) => Object.hasOwn(whole, name))
        .map(({ cellKey, codec, name }) => [cellKey, base.values.encode(tx, whole[name], cellKey, codec)] as const)
  })

interface Layout {
  readonly fields: Fields
  readonly cells: ReadonlyArray<FieldCell>
  readonly parts: Parts
}

class Impl<A extends object> implements DStruct<A, any> {
  readonly name: string
  readonly #base: Collection<any>
  readonly #initial: Readonly<Record<string, unknown>>
  /** In the declared order. */
  readonly #cells: ReadonlyArray<FieldCell>
  readonly #byName: ReadonlyMap<string, FieldCell>
  readonly #parts: Parts
  readonly #replacements: ReadonlyArray<Replacement>

  constructor(base: Collection<any>, { cells, fields, parts }: Layout, initial: Readonly<Record<string, unknown>>) {
    this.name = base.name
    this.#base = base
    this.#initial = initial
    this.#byName = new Map(cells.map((cell) => [cell.name, cell]))
    this.#cells = Object.keys(fields).map((name) => this.#byName.get(name)!)
    this.#replacements = base.registration.migrations.map(({ from }) => replacementOf(base.items, from, fields))
    this.#parts = parts
  }

  #cell(field: string): FieldCell {
    const cell = this.#byName.get(field)
    if (cell !== undefined) return cell
    throw invalidInput(
      `${JSON.stringify(this.name)} has no field ${JSON.stringify(field)}, only ${[...this.#byName.keys()].join(", ")}. Nothing was written`
    )
  }

  /**
   * Returns the values of some fields. If the stored record still needs a migration, they come from the record as
   * converted in memory. Throws if an old process has set a removed field from which one of them is computed.
   */
  #read(tx: TxView, cells: ReadonlyArray<FieldCell>): ReadonlyArray<any> {
    const keys = cells.map(({ cellKey }) => cellKey)
    const replaced = this.#replacements.filter(({ added }) => cells.some(({ name }) => added.includes(name)))
    tx.prefetch([...keys, this.#parts.marker, ...replaced.flatMap(({ removed }) => removed)], [])
    const values = keys.map((key) => tx.get(key))
    // The *marker* is a cell with the number of the schema that the record is stored in (`base/Parts.ts`). Even a
    // process without migrations checks it if a field is absent. A newer release may have migrated the field away, and
    // returning its initial value would be silently wrong.
    const migrated = this.#parts.hasMigrations || values.includes(undefined) ? this.#parts.migrated(tx) : undefined
    for (const { added, removed } of migrated === undefined ? replaced : []) {
      for (const key of removed) if (this.#isOld(tx, key)) throw replacedFieldWasSet(key, added)
    }
    return cells.map(({ cellKey, codec, name }, i) => {
      if (migrated !== undefined && Object.hasOwn(migrated, name)) return migrated[name]
      const value = migrated === undefined ? values[i] : undefined
      return value === undefined
        ? this.#base.values.copyInitial(this.#initial[name], cellKey, codec)
        : this.#base.values.decode(tx, value, cellKey, codec)
    })
  }

  /** Deletes a field that a migration has replaced, if another release has set it since. */
  #deleteReplaced(tx: TxView, key: Key): void {
    if (!this.#isOld(tx, key)) return
    const number = schemaNumberOf(tx.get(key)!.bytes)
    const reading = this.#base.values.readingOf(tx, number)
    // If a newer release has set the field, deleting it may lose data. The usual test converts the whole record back
    // and forth. That is not possible here, because the other fields are already in this release's Schema. So only
    // `allowLoss` permits the deletion.
    if (reading?.how === "migrate" && reading.isNewer && reading.migrations[0]!.roundTrip !== "allowLoss")
      throw wouldLoseByMigration(key, number, reading.migrations[0]!.roundTrip !== undefined)
    tx.delete(key)
  }

  /** Whether a field is stored under a Schema that this process reads only through a migration. */
  #isOld(tx: TxView, key: Key): boolean {
    const value = tx.get(key)
    return value !== undefined && this.#base.values.readingOf(tx, schemaNumberOf(value.bytes))?.how === "migrate"
  }

  /** Sets fields. If the stored record needs a migration, converts all of it first. */
  #write(tx: TxView, fields: ReadonlyArray<readonly [string, unknown]>): void {
    // The transaction may have read a record of a newer release, of which it sees only a part, and then reset it. These
    // fields may be that incomplete copy, so writing them would silently lose the rest.
    for (const { isRemoved, loss } of newerReads.below(tx, this.#base.items)) if (isRemoved) throw loss()
    const writes = fields.map(([field, value]) => {
      const { cellKey, codec } = this.#cell(field)
      return [cellKey, this.#base.values.encode(tx, value, cellKey, codec)] as const
    })
    if (this.#parts.hasMigrations) {
      // If this write sets all the fields that a migration has added, they are up to date again. So it deletes the
      // removed fields that an old process may have set, which would keep making `#read` fail.
      const setAnew = this.#replacements.filter(({ added }) =>
        added.every((name) => fields.some(([set]) => set === name))
      )
      const removed = setAnew.flatMap(({ removed }) => removed)
      tx.prefetch([this.#parts.marker, ...removed], [])
      this.#parts.convert(tx)
      for (const key of removed) this.#deleteReplaced(tx, key)
    }
    for (const [at, value] of writes) tx.set(at, value)
  }

  get get() {
    return this.#base.operation("get", (tx) => {
      const values = this.#read(tx, this.#cells)
      // `fromEntries` is safe for a field named "__proto__". An assignment would set the object's prototype instead.
      return deepFreeze(Object.fromEntries(this.#cells.map(({ name }, i) => [name, values[i]]))) as A
    })
  }

  readonly getField = <F extends keyof A & string>(field: F) =>
    this.#base.operation("getField", (tx): A[F] => this.#read(tx, [this.#cell(field)])[0])

  readonly setField = <F extends keyof A & string>(field: F, value: A[F]) =>
    this.#base.operation("setField", (tx) => this.#write(tx, [[field, value]]))

  readonly patch = (fields: Partial<A>) => {
    const given = Object.entries(fields)
    return this.#base.operation("patch", (tx) => this.#write(tx, given))
  }

  readonly modifyField = <F extends keyof A & string>(field: F, f: (value: A[F]) => A[F]) =>
    this.#base.operation("modifyField", (tx): A[F] => {
      const [before] = this.#read(tx, [this.#cell(field)])
      this.#write(tx, [[field, this.#base.values.callOnce(f, before)]])
      return before
    })

  get reset() {
    return this.#base.operation("reset", (tx) => {
      newerReads.noteRemovalBelow(tx, this.#base.items)
      tx.deleteRange(this.#base.items, prefixEnd(this.#base.items))
      tx.delete(this.#parts.marker)
    })
  }

  readonly changes = (options?: Changes.Options) => {
    const { items } = this.#base
    return Changes.items<keyof A & string, A[keyof A]>(
      this.#base,
      (key) => decodePart(key, items.length).part as keyof A & string,
      (tx, value, key) => {
        const cell = this.#cells.find(({ cellKey }) => cellKey === key)
        return this.#base.values.decodeKnownField(tx, value, key, cell?.codec)
      },
      options
    )
  }
}
