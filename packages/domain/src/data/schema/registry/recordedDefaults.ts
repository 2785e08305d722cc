/**
 * Keeps a changed default from changing old values. A value that lacks a field gets the default of whichever release
 * reads it. So the `History` records a hash of each default that the values of a schema may need, when a process first
 * reads them with it. A release with another default is refused while such values exist.
 *
 * `Migrations.migrate` stores the defaults, and retires that schema (`migrate/retire.ts`).
 */
import * as Option from "effect/Option"
import type { StoreError } from "../../../backend/StoreError.ts"
import { murmur3 } from "../../../core/keys/murmur3.ts"
import type { Shape } from "../../../core/values/Shape.ts"
import { schemaContextOf } from "../../../stm/engine/Engine.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import type { Codec } from "../codec/Codec.ts"
import {
  absentFields,
  type ComputedDefault,
  computedDefaultsOf,
  hasDefault,
  lacksDefaults,
  noDefault
} from "../migrations/defaults.ts"
import { isMissingSetting, type SchemaContext } from "../synchronous.ts"
import { type Comparison, type Declared, labelOf, mismatchOf, type Retirable, type Verdict } from "./Comparison.ts"
import { raiseRevision } from "./revision.ts"
import { type History, type RecordedDefault, writeHistory } from "./SchemaCells.ts"

/** A stored schema, and the codec that reads its values. That may be the codec of a migration. */
interface ReadSchema {
  readonly number: number
  readonly shape: Shape
  readonly codec: Codec<any>
}

/** The hash of a default that differs at each call. */
const varies = 0

/** Stands for no default, or for a `None` that is left out. It is compared with the recorded hashes, but never recorded. */
const absent = 1

/** No schema has this number. So what is recorded under it only informs tools, and never refuses a later default. */
const forTools = 0

/** Returns the defaults with which this process reads the values of a schema. */
const defaultsFor = ({ codec, number, shape }: ReadSchema, context: SchemaContext): ReadonlyArray<RecordedDefault> => {
  const { ast } = codec.schema
  const hashesOf = ({ isConstant, mayBeOmitted, parts, path, value }: ComputedDefault) => {
    if (mayBeOmitted && Option.isOption(value) && Option.isNone(value)) return [{ number, path, hash: absent }]
    if (!isConstant) return [{ number, path, hash: varies }]
    return parts.map(([at, text]) => ({ number, path: at, hash: murmur3(text) }))
  }
  return [
    ...(lacksDefaults(ast, shape) ? knownDefaultsOf(codec, context) : [])
      .filter(({ isMissingIn }) => isMissingIn(shape))
      .flatMap(hashesOf),
    ...absentFields(ast, shape).flatMap(({ looksLikeDefault, path }) => [
      { number, path, hash: absent },
      ...(looksLikeDefault ? [{ number: forTools, path, hash: noDefault }] : [])
    ])
  ]
}

export const knownDefaultsOf = (codec: Codec<any>, context: SchemaContext): ReadonlyArray<ComputedDefault> => {
  try {
    return computedDefaultsOf(codec, context)
  } catch (error) {
    // Only a read that needs such a default is refused for a missing setting.
    if (isMissingSetting(error)) return []
    throw error
  }
}

const isSameField = (a: RecordedDefault, b: RecordedDefault): boolean => a.number === b.number && a.path === b.path

/** Returns those of `some` that `others` lack. */
const without = (some: ReadonlyArray<RecordedDefault>, others: ReadonlyArray<RecordedDefault>) =>
  some.filter((each) => !others.some((other) => isSameField(each, other) && each.hash === other.hash))

/**
 * Returns those of the defaults `own` that replace a recorded one. Several members of a union may have a field at one
 * path, so a default that only joins others is no change.
 */
const changedDefaults = ({ defaults = [] }: History, own: ReadonlyArray<RecordedDefault>) => {
  const gone = without(defaults, own).filter(({ hash }) => hash !== varies)
  return without(own, defaults).filter((each) => gone.some((other) => isSameField(each, other)))
}

/** Returns the history with the defaults `own`, or the same object if it has them. */
const withDefaults = (history: History, given: ReadonlyArray<RecordedDefault>): History => {
  const own = given.filter(({ hash }) => hash !== absent)
  const { defaults = [], dropped, retired } = history
  const added = without(own, defaults)
  if (added.length === 0) return history
  const isKept = (each: RecordedDefault) =>
    !retired.includes(each.number) && !dropped.includes(each.number) && !added.some((other) => isSameField(each, other))
  const kept = defaults.filter(isKept)
  return { ...history, defaults: [...kept, ...without(own, kept)] }
}

const defaultHasChanged = (
  declared: Pick<Declared, "name" | "subSchema">,
  { number, path }: RecordedDefault
): StoreError =>
  mismatchOf(
    declared.name,
    `${labelOf(declared)} has another default for ${path} than before, so the values that lack this field (schema number ${number}) would change. Nothing was read or written. ` +
      "Run Migrations.migrate with the earlier default, which stores it. Then deploy the new one. " +
      "If the Schema leaves its default out when it writes, or if these values should change, add a migration from their Schema instead"
  )

/** The defaults with which a process reads the values of the schemas in use. */
export type Needed = ReadonlyArray<RecordedDefault>

/** The part of a `Registration` that concerns defaults. */
export class RecordedDefaults {
  private readonly declared: Declared
  /** Unset for a collection without values, and for one that was made from a stored schema. */
  private readonly codec: Codec<any> | undefined

  constructor(declared: Declared, codec: Codec<any> | undefined) {
    this.declared = declared
    this.codec = codec
  }

  neededIn(tx: TxView, comparison: Comparison): Needed {
    const { codec: own } = this
    if (own === undefined) return []
    const hasDefaults = hasDefault(own.schema.ast) || this.declared.migrations.some(({ from }) => hasDefault(from.ast))
    if (!hasDefaults && comparison.stored.history.defaults === undefined) return []
    return readSchemasOf(comparison).flatMap(({ number, reading, shape }) => {
      if (reading?.how === "refuse") return []
      const codec = reading?.how === "migrate" ? reading.migrations[0]!.codec : own
      return defaultsFor({ codec, number, shape }, schemaContextOf(tx))
    })
  }

  /** Adds a mismatch to the verdict on each schema whose values would get another default than before. */
  refuseChanged(verdicts: ReadonlyArray<Verdict>, { stored }: Comparison, needed: Needed): ReadonlyArray<Verdict> {
    const changed = changedDefaults(stored.history, needed)
    return verdicts.map((verdict) => {
      const field = changed.find(({ number }) => number === verdict.number)
      if (field === undefined || verdict.mismatch !== undefined) return verdict
      return { ...verdict, mismatch: defaultHasChanged(this.declared, field), dependsOnValues: true }
    })
  }

  areRecorded({ stored: { history } }: Comparison, needed: Needed): boolean {
    return withDefaults(history, needed) === history
  }

  /** Records the defaults of an opening, which has compared them with the history of `seen`. */
  record(tx: TxView, { own, stored: { history } }: Comparison, { stored: seen }: Comparison, needed: Needed): void {
    const changed = changedDefaults(history, needed)
    if (history.isDropping || history.droppedIn !== seen.history.droppedIn) return
    // Another release may have recorded its defaults meanwhile. They stay, and the next opening compares with them.
    if (changed.length > changedDefaults(seen.history, needed).length) return
    // A process with the earlier default must not go on to write values that leave it out.
    if (changed.some(({ number }) => number === own?.number)) raiseRevision(tx, this.declared.name)
    this.write(tx, history, withDefaults(history, needed))
  }

  /**
   * Returns a history with the defaults that this process leaves out when it writes under the schema `number`. Throws
   * `StoreError` (`SchemaMismatch`) if another release has recorded others since the opening.
   */
  withOmitted(tx: TxView, comparison: Comparison, history: History, number: number): History {
    const { codec } = this
    if (codec === undefined || !hasDefault(codec.schema.ast)) return history
    const omitted = defaultsFor({ codec, number, shape: codec.shape }, schemaContextOf(tx))
    const [changed] = comparison.isInUse(number) ? changedDefaults(history, omitted) : []
    if (changed !== undefined) throw defaultHasChanged(this.declared, changed)
    return withDefaults(history, omitted)
  }

  /** Returns the schemas whose values only lack a default that this process stores when it writes them. */
  storable(tx: TxView, comparison: Comparison): ReadonlyArray<Retirable> {
    const { codec } = this
    if (codec === undefined) return []
    const lacksStorable = (shape: Shape) =>
      lacksDefaults(codec.schema.ast, shape) &&
      knownDefaultsOf(codec, schemaContextOf(tx)).some((each) => each.isMissingIn(shape) && !each.mayBeOmitted)
    return readSchemasOf(comparison)
      .filter(({ reading, shape }) => reading === undefined && lacksStorable(shape))
      .map(({ schema }) => ({ schema, isBlocking: false, reading: undefined, lacksDefaults: true }))
  }

  /**
   * For `migrate` after a rollback: forgets the defaults with which a later release has read this release's values. The
   * next release may then choose others.
   */
  forgetLater(tx: TxView, comparison: Comparison): void {
    const { history } = comparison.stored
    if (this.codec === undefined || history.defaults === undefined) return
    const own = readSchemasOf(comparison).flatMap(({ number, reading }) => (reading === undefined ? [number] : []))
    const needed = this.neededIn(tx, comparison)
    const defaults = history.defaults.filter(
      (each) => !own.includes(each.number) || needed.some((other) => isSameField(each, other))
    )
    if (defaults.length < history.defaults.length) this.write(tx, history, { ...history, defaults })
  }

  private write(tx: TxView, before: History, after: History): void {
    if (after !== before) writeHistory(tx, this.declared.name, after, this.declared.subSchema)
  }
}

/** Returns the schemas in use, each with the way in which this process reads its values. */
const readSchemasOf = (comparison: Comparison) =>
  comparison.inUse.map(({ number, shape }) => {
    const schema = comparison.stored.registered.find((each) => each.number === number)!
    return { number, schema, shape, reading: comparison.verdictOn(schema).reading }
  })
