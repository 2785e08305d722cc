/** The payload with which an execution is started, and its comparison with the payload in that execution's journal. */
import * as Effect from "effect/Effect"
import * as Equal from "effect/Equal"
import * as Option from "effect/Option"
import type * as Schema from "effect/Schema"
import { isSameValue, isStruct, looksSame } from "../../../backend/content.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import * as Secrets from "../../../core/values/Secrets.ts"
import type { VaryingPart } from "../../../core/values/varyingParts.ts"
import { depthTestOf, tooDeep } from "../../../data/schema/codec/valueLimits.ts"
import { waitPast, wallMillis } from "../../../data/schema/migrations/laterMillisecond.ts"
import type { Store } from "../../../stm/store/Store.ts"
import * as Tx from "../../../stm/Tx.ts"
import type { Entry } from "./entries.ts"
import { jsonCodec } from "./outcomes.ts"
import type { Choice } from "./scheduling.ts"

/** What stays of the payload of a deleted execution (`lastPayload.ts`). */
export type LastPayload = {
  /** The hash of each field's path, and that of its value. */
  readonly fields: ReadonlyArray<readonly [path: number, hash: number]>
  readonly varying: ReadonlyArray<VaryingPart>
  readonly mark: string | null
}

export interface Payload {
  readonly json: Schema.Json
  /** Set if its Schema has a union without tags (`unionMembers.ts`). */
  readonly members?: ReadonlyArray<string>
  /** Chooses the group and the priority that belong to this payload. */
  readonly scheduling: Choice
  /** Says in words how a stored payload differs from this one. Returns `undefined` if it does not. */
  readonly differenceFrom: (stored: Schema.Json) => Effect.Effect<string | undefined>
  /** Whether the record of a deleted execution shows another payload. */
  readonly isOtherThan: (last: LastPayload) => Effect.Effect<boolean>
  /** Only for a caller from outside. Fails if this entry `start` has another payload. */
  readonly refuseOther?: ((start: Entry) => Effect.Effect<void, StoreError, Store>) | undefined
}

/** Returns the fields of a payload under the current Schema, both decoded and encoded. */
const read = Effect.fnUntraced(function* (schema: Schema.Constraint, json: Schema.Json) {
  const codec = jsonCodec(schema)
  const decoded: unknown = yield* codec.decode(json)
  return { decoded, encoded: Secrets.unlabelled(yield* codec.encode(decoded)) }
})

/**
 * A payload or one of its fields, in two forms: decoded, and as JSON. `encoded` is `undefined` if the JSON has no such
 * field.
 */
interface PayloadPart {
  readonly decoded: unknown
  readonly encoded: unknown
}

const fieldOf = ({ decoded, encoded }: PayloadPart, name: string): PayloadPart => ({
  decoded: Object(decoded)[name],
  encoded: Object(encoded)[name]
})

const namesOf = (value: unknown) => Object.keys(Object(value)).sort()

/** Whether both forms consist of the same fields, so that these can be compared one by one. */
const hasFields = ({ decoded, encoded }: PayloadPart): boolean =>
  [decoded, encoded].every((form) => isStruct(form) || Array.isArray(form)) &&
  isSameValue(namesOf(decoded), namesOf(encoded), "exact")

/** Whether both are structs, or both are arrays. */
const haveSameKind = (old: PayloadPart, next: PayloadPart): boolean =>
  hasFields(old) && hasFields(next) && Array.isArray(old.decoded) === Array.isArray(next.decoded)

/**
 * A field is the same if either of its forms is. An encrypted field has different JSON each time, and only the JSON
 * shows the private fields of a class. A struct or an array may contain both.
 */
const isSame = (old: PayloadPart, next: PayloadPart): boolean =>
  isSameValue(old.decoded, next.decoded, "asStored") ||
  (old.encoded !== undefined && isSameValue(old.encoded, next.encoded, "asStored")) ||
  (haveSameKind(old, next) && changedFields(old, next).length === 0)

const changedFields = (old: PayloadPart, next: PayloadPart): Array<string> =>
  [...new Set([...namesOf(old.decoded), ...namesOf(next.decoded)])].filter(
    (name) => !isSame(fieldOf(old, name), fieldOf(next, name))
  )

export type Path = ReadonlyArray<string | number>

/**
 * Returns the paths of the changed fields, also inside structs and arrays. With only the outer name, an operator who
 * expects a changed timestamp in a struct would overlook a changed amount.
 */
const changedPaths = (old: PayloadPart, next: PayloadPart): Array<Path> =>
  changedFields(old, next).flatMap((field) => {
    const both = [fieldOf(old, field), fieldOf(next, field)] as const
    const name = Array.isArray(old.decoded) ? Number(field) : field
    return haveSameKind(...both) ? changedPaths(...both).map((inner) => [name, ...inner]) : [[name]]
  })

/** Has `*` for each index. */
const inWords = (paths: ReadonlyArray<Path>): string | undefined => {
  const all = new Set(
    paths.map((path) => JSON.stringify(path.map((it) => (typeof it === "number" ? "*" : it)).join(".")))
  )
  return all.size === 0 ? undefined : `${[...all].join(", ")} ${all.size === 1 ? "differs" : "differ"}`
}

const difference = Effect.fnUntraced(
  function* (schema: Schema.Constraint, stored: Schema.Json, json: Schema.Json) {
    if (isSameValue(stored, json, "asStored")) return undefined
    return inWords(changedPaths(yield* read(schema, stored), yield* read(schema, json)))
  },
  Effect.orElseSucceed(() => "this code can't read the old one")
)

export const partAt = (value: unknown, path: Path): unknown => path.reduce((part, name) => Object(part)[name], value)

export const without = (value: any, [name, ...rest]: Path): unknown => {
  if (Array.isArray(value)) return value.map((item, i) => (i === name ? without(item, rest) : item))
  const { [name!]: inner, ...others } = Object(value)
  return rest.length === 0 ? others : { ...others, [name!]: without(inner, rest) }
}

/**
 * Whether a constructor default can explain a changed field: it differs at each call, as the time does, or a deploy has
 * added it, so that the old payload lacks the field.
 */
export const isByDefault = (schema: Schema.Top, old: unknown, next: unknown, path: Path): boolean => {
  const make = () => partAt(Option.getOrUndefined(schema.makeOption(without(next, path))), path)
  if (typeof path.at(-1) === "number") return false
  const first = make()
  if (partAt(old, path) === undefined && looksSame(first, partAt(next, path), "asStored")) return true
  waitPast(wallMillis())
  return !looksSame(first, make(), "asStored")
}

/**
 * Says in which fields the caller has certainly given another value than a stored payload has. It names only the outer
 * fields, because the keys of a record are data. Returns `undefined` if there are none, or this code can't tell.
 */
export const knownDifference = Effect.fnUntraced(
  function* (schema: Schema.Top, stored: Schema.Json, value: unknown, json: Schema.Json) {
    const [old, next] = [yield* read(schema, stored), yield* read(schema, json)]
    // A field that differs from itself can't be compared, such as a salted hash.
    const again = yield* read(schema, yield* jsonCodec(schema).encode(value))
    const unknown = new Set(changedPaths(next, again).map((path) => JSON.stringify(path)))
    // A `Set` or a `Map` is stored in its order, but is the same in any other.
    const isReordered = (path: Path) => {
      const [a, b] = [partAt(old.decoded, path), partAt(next.decoded, path)]
      return (a instanceof Set || a instanceof Map) && Equal.equals(a, b)
    }
    const isKnown = (path: Path) =>
      !unknown.has(JSON.stringify(path)) && !isReordered(path) && !isByDefault(schema, old.decoded, value, path)
    const fields = Map.groupBy(changedPaths(old, next), ([name]) => name!)
    return inWords([...fields].flatMap(([name, paths]) => (paths.some(isKnown) ? [[name]] : [])))
  },
  Effect.orElseSucceed(() => undefined)
)

/** Dies if the payload does not match its Schema. If it is too deep, the defect is a `StoreError`, as if it is too large. */
export const encode = (schema: Schema.Constraint, value: unknown): Effect.Effect<Schema.Json> =>
  Effect.catch(jsonCodec(schema).encode(value), (error) =>
    Effect.die(depthTestOf(schema.ast)?.(value) === true ? tooDeep("The payload of a workflow") : error)
  )

export const make = Effect.fnUntraced(function* (
  schema: Schema.Constraint,
  value: unknown
): Effect.fn.Return<Omit<Payload, "isOtherThan" | "scheduling">> {
  const json = yield* encode(schema, value)
  // The comparison runs in a commit of the run, but only the caller has the services of the Schema.
  const context = yield* Effect.context<never>()
  return {
    json,
    ...jsonCodec(schema).label,
    differenceFrom: (stored) => Effect.provideContext(Tx.outside(difference(schema, stored, json)), context)
  }
})
