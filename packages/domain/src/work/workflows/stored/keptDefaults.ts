/**
 * Keeps a changed default from changing what a replay reads. The first run that reads a stored value with a default
 * puts that field into a journal entry of the kind `sent`, before it starts more work. Each later run adds it to the
 * value's JSON before it decodes. The value's own entry never changes, so code without the field reads what it did
 * before.
 *
 * Some defaults can't be added to JSON: the Schema leaves them out, or has them inside a string, or they are too many.
 * The journal then has their hashes, and a run with other defaults stalls.
 */
import * as Effect from "effect/Effect"
import * as Formatter from "effect/Formatter"
import * as Predicate from "effect/Predicate"
import * as Schema from "effect/Schema"
import * as SchemaIssue from "effect/SchemaIssue"
import { contentText, looksSame } from "../../../backend/content.ts"
import { murmur3 } from "../../../core/keys/murmur3.ts"
import * as Secrets from "../../../core/values/Secrets.ts"
import { waitPast, wallMillis } from "../../../data/schema/migrations/laterMillisecond.ts"
import type { Entry } from "./entries.ts"
import type { Journal } from "./Journal.ts"
import type { Codec, Read } from "./outcomes.ts"
import { type UsedDefault, UsedDefaults } from "./usedDefaults.ts"

type Field = readonly [path: Secrets.Path, value: Schema.Json]
type Hash = readonly [field: string, hash: number]

/** The value of a journal entry. */
type Kept = {
  /** The hash of the JSON that lacks the fields. A resume may replace an outcome, and a parent its child's payload. */
  readonly of: number
  readonly fields: ReadonlyArray<Field>
  readonly hashes: ReadonlyArray<Hash>
  readonly hasSecrets: boolean
}

/** The limit on the JSON of `fields`. A journal that could not be stored would stop its execution. */
const maxCharacters = 16_000

const isTagged = (json: unknown): json is { readonly $weft: unknown; readonly value: unknown } =>
  Predicate.hasProperty(json, "$weft") && Predicate.hasProperty(json, "value")

const isUndefined = (json: unknown): boolean => Predicate.hasProperty(json, "$weft") && json.$weft === "undefined"

/** Returns the fields that only `read` has. A deploy may have added a type tag, or dropped one. */
const addedIn = (stored: unknown, read: unknown, path: Secrets.Path): ReadonlyArray<Field> => {
  if (isTagged(stored)) return addedIn(stored.value, isTagged(read) ? read.value : read, [...path, "value"])
  if (isTagged(read)) return addedIn(stored, read.value, path)
  if (!Predicate.isObjectOrArray(stored) || !Predicate.isObjectOrArray(read)) return []
  return Object.entries(read).flatMap(([name, value]): ReadonlyArray<Field> => {
    const old = Object.hasOwn(stored, name) ? Reflect.get(stored, name) : undefined
    const isAdded = old === undefined || (isUndefined(old) && !isUndefined(value))
    // The cast is right, because a codec has encoded it.
    return isAdded ? [[[...path, name], value as Schema.Json]] : addedIn(old, value, [...path, name])
  })
}

const withFields = (json: Schema.Json, fields: ReadonlyArray<Field>): Schema.Json => {
  const filled: Schema.Json = structuredClone(json)
  for (const [path, value] of structuredClone(fields))
    path.slice(0, -1).reduce((part: any, name) => part[name], filled)[path.at(-1)!] = value
  return filled
}

const textOf = (value: unknown): string => contentText(value, "asStored") ?? Formatter.format(value)

const hashesOf = (used: ReadonlyArray<UsedDefault>): ReadonlyArray<Hash> => {
  const hashes = used.map(([field, value]): Hash => [field, murmur3(textOf(value))])
  return [...new Map(hashes.map((each) => [each.join(), each])).values()]
}

/** Returns those of `some` that `others` lack. */
const without = (some: ReadonlyArray<Hash>, others: ReadonlyArray<Hash>): ReadonlyArray<Hash> => {
  const known = new Set(others.map((each) => each.join()))
  return some.filter((each) => !known.has(each.join()))
}

const refuse = (message: string) => Effect.fail(new Schema.SchemaError(new SchemaIssue.Forbidden({ message })))

/** A decoded value, and the hashes of the defaults in it. */
type Reading = { readonly value: unknown; readonly hashes: ReadonlyArray<Hash> }

const readingOf = (codec: Codec, decode: Effect.Effect<unknown, Schema.SchemaError>) => {
  const used: Array<UsedDefault> = []
  return Effect.map(Effect.provideService(decode, UsedDefaults, used), (value): Reading => {
    // A union without tags also tries members that the value does not belong to.
    const text = used.length > 0 && codec.label.members ? textOf(value) : undefined
    return { value, hashes: hashesOf(used.filter(([field]) => text?.includes(`"${field}"`) ?? true)) }
  })
}

const readFilled = (codec: Codec, json: Schema.Json, fields: ReadonlyArray<Field>) =>
  readingOf(codec, codec.decodeAnyMember(Secrets.labelled(withFields(json, fields), [])))

/** Returns `kept` with the defaults in `value`, or `undefined` if the JSON can't have them. */
const withFieldsOf = Effect.fnUntraced(
  function* (codec: Codec, json: Schema.Json, kept: Kept, value: unknown) {
    const encoded = yield* codec.encodeAgain(value)
    const fields = [...kept.fields, ...addedIn(withFields(json, kept.fields), Secrets.unlabelled(encoded), [])]
    if (fields.length === kept.fields.length || JSON.stringify(fields).length > maxCharacters) return undefined
    // A transformation may write its parts in other places than it has read them from.
    const reading = yield* readFilled(codec, json, fields)
    if (!looksSame(reading.value, value, "asStored")) return undefined
    return {
      reading,
      kept: { ...kept, fields, hasSecrets: kept.hasSecrets || Secrets.unlabelled(encoded) !== encoded }
    }
  },
  Effect.catchDefect(() => Effect.undefined),
  Effect.orElseSucceed(() => undefined)
)

/** Reads a value with the defaults of earlier runs. Also returns what later runs must know. */
const readWith = Effect.fnUntraced(function* (codec: Codec, json: Schema.Json, before: Kept, plain: Reading) {
  const read =
    before.fields.length === 0
      ? plain
      : yield* Effect.catch(readFilled(codec, json, before.fields), ({ message }) =>
          // After a rollback, the Schema may refuse the fields that it does not know.
          plain.hashes.length === 0
            ? Effect.succeed(plain)
            : refuse(`It keeps the defaults of an earlier run. Roll back. ${message}`)
        )
  const [added, gone] = [without(read.hashes, before.hashes), without(before.hashes, read.hashes)]
  if (added.length === 0) return { value: read.value, kept: before }
  const other = added.find(([field]) => gone.some(([name]) => name === field))
  if (other !== undefined)
    return yield* refuse(`It has another default for ${JSON.stringify(other[0])} than an earlier run. Roll back`)
  const { kept, reading } = (yield* withFieldsOf(codec, json, before, read.value)) ?? { kept: before, reading: read }
  const left = without(reading.hashes, kept.hashes)
  if (left.length === 0) return { value: read.value, kept }
  // The hash of a default that differs at each call, such as the current time, would stall the next run.
  waitPast(wallMillis())
  const constant = without(left, without(left, (yield* readFilled(codec, json, kept.fields)).hashes))
  return { value: read.value, kept: constant.length === 0 ? kept : { ...kept, hashes: [...kept.hashes, ...constant] } }
})

/** The name of the entry `sent` that has the defaults for a value of the entry with this label. */
export const defaultsName = (label: string, position = 0): string => `defaults ${position} of ${label}`

const keptIn = (entry: Entry | undefined, stored: Schema.Json): Kept => {
  const of = murmur3(JSON.stringify(stored))
  // The cast is right, because only `keepingDefaults` makes such an entry.
  const kept = entry && (Secrets.unlabelled(entry.value) as Kept)
  return kept?.of === of ? kept : { of, fields: [], hashes: [], hasSecrets: false }
}

/** Returns a stored value as the runs of its execution read it. `entry` is that of `defaultsName`. */
export const withKeptDefaults = (stored: Schema.Json, entry: Entry | undefined): Schema.Json =>
  entry === undefined
    ? stored
    : Secrets.labelled(withFields(Secrets.unlabelled(stored), keptIn(entry, stored).fields), [])

interface Run {
  readonly journal: Journal
  readonly nowMillis: number
  changed(): void
}

/** Returns the way in which a run decodes the values of the entry with this label. */
export const keepingDefaults =
  (run: Run, label: string): Read =>
  (codec, stored, members, position) => {
    const { journal } = run
    if (!codec.mayUseDefaults && journal.all("sent").size === 0) return codec.decode(stored, members)
    return Effect.flatMap(readingOf(codec, codec.decode(stored, members)), (plain) => {
      const name = defaultsName(label, position)
      const entry = journal.get("sent", name)
      if (entry === undefined && plain.hashes.length === 0) return Effect.succeed(plain.value)
      const before = keptIn(entry, stored)
      return Effect.map(readWith(codec, Secrets.unlabelled(stored), before, plain), ({ kept, value }) => {
        if (kept === before) return value
        const labelled = Secrets.labelled(kept, kept.hasSecrets ? [["fields"]] : [])
        journal.put("sent", name, { at: run.nowMillis, value: labelled }, "beforeWork")
        run.changed()
        return value
      })
    })
  }
