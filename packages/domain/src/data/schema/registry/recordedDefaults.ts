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
import type { Codec } from "../codec/Codec.ts"
import { absentPaths, type ComputedDefault, computedDefaultsOf, lacksDefaults } from "../migrations/defaults.ts"
import { isMissingSetting, type SchemaContext } from "../synchronous.ts"
import { type Declared, labelOf, mismatchOf } from "./Comparison.ts"
import type { History, RecordedDefault } from "./SchemaCells.ts"

/** A stored schema, and the codec that reads its values. That may be the codec of a migration. */
export interface ReadSchema {
  readonly number: number
  readonly shape: Shape
  readonly codec: Codec<any>
}

/** The hash of a default that differs at each call. */
const varies = 0

/** Stands for no default, or for `None`. It is compared with the recorded hashes, but never recorded. */
const absent = 1

/** Returns the defaults with which this process reads the values of a schema. */
export const defaultsFor = (
  { codec, number, shape }: ReadSchema,
  context: SchemaContext
): ReadonlyArray<RecordedDefault> => {
  const { ast } = codec.schema
  const hashOf = ({ isConstant, text, value }: ComputedDefault) =>
    Option.isOption(value) && Option.isNone(value) ? absent : isConstant ? murmur3(text) : varies
  return [
    ...(lacksDefaults(ast, shape) ? knownDefaultsOf(codec, context) : [])
      .filter(({ isMissingIn }) => isMissingIn(shape))
      .map((each) => ({ number, path: each.path, hash: hashOf(each) })),
    ...absentPaths(ast, shape).map((path) => ({ number, path, hash: absent }))
  ]
}

/** Whether the values of a stored shape lack a default that a codec stores when it writes them. */
export const lacksStorableDefault = (codec: Codec<any>, stored: Shape, context: SchemaContext): boolean =>
  lacksDefaults(codec.schema.ast, stored) &&
  knownDefaultsOf(codec, context).some((each) => each.isMissingIn(stored) && !each.mayBeOmitted)

const knownDefaultsOf = (codec: Codec<any>, context: SchemaContext): ReadonlyArray<ComputedDefault> => {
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
export const changedDefaults = ({ defaults = [] }: History, own: ReadonlyArray<RecordedDefault>) => {
  const gone = without(defaults, own).filter(({ hash }) => hash !== varies)
  return without(own, defaults).filter((each) => gone.some((other) => isSameField(each, other)))
}

/** Returns the history with the defaults `own`, or the same object if it has them. */
export const withDefaults = (history: History, given: ReadonlyArray<RecordedDefault>): History => {
  const own = given.filter(({ hash }) => hash !== absent)
  const { defaults = [], dropped, retired } = history
  const added = without(own, defaults)
  if (added.length === 0) return history
  const isKept = (each: RecordedDefault) =>
    !retired.includes(each.number) && !dropped.includes(each.number) && !added.some((other) => isSameField(each, other))
  const kept = defaults.filter(isKept)
  return { ...history, defaults: [...kept, ...without(own, kept)] }
}

/** Returns the history without the defaults of the schemas `numbers` that `own` has no field for, or the same object. */
export const withoutUnknownDefaults = (
  history: History,
  numbers: ReadonlyArray<number>,
  own: ReadonlyArray<RecordedDefault>
): History => {
  const { defaults = [] } = history
  const kept = defaults.filter(
    (each) => !numbers.includes(each.number) || own.some((other) => isSameField(each, other))
  )
  return kept.length === defaults.length ? history : { ...history, defaults: kept }
}

export const defaultHasChanged = (
  declared: Pick<Declared, "name" | "subSchema">,
  { number, path }: RecordedDefault
): StoreError =>
  mismatchOf(
    declared.name,
    `${labelOf(declared)} has another default for ${path} than before, so the values that lack this field (schema number ${number}) would change. Nothing was read or written. ` +
      "Run Migrations.migrate with the earlier default, which stores it. Then deploy the new one. " +
      "If the Schema leaves its default out when it writes, or if these values should change, add a migration from their Schema instead"
  )
