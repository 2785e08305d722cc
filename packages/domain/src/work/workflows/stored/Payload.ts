/** The payload with which a parent starts a child, and its comparison with the payload in that child's journal. */
import * as Effect from "effect/Effect"
import type * as Schema from "effect/Schema"
import { isSameValue, isStruct } from "../../../backend/content.ts"
import * as Secrets from "../../../core/values/Secrets.ts"
import { depthTestOf, tooDeep } from "../../../data/schema/codec/valueLimits.ts"
import * as Tx from "../../../stm/Tx.ts"
import { jsonCodec } from "./outcomes.ts"
import type { Choice } from "./scheduling.ts"

export interface Payload {
  readonly json: Schema.Json
  /** Set if its Schema has a union without tags (`unionMembers.ts`). */
  readonly members?: ReadonlyArray<string>
  /** Chooses the group and the priority that belong to this payload. */
  readonly scheduling: Choice
  /** Says in words how a stored payload differs from this one. Returns `undefined` if it does not. */
  readonly differenceFrom: (stored: Schema.Json) => Effect.Effect<string | undefined>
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

/**
 * Returns the paths of the changed fields, also inside structs and arrays, with `*` for each index. With only the outer
 * name, an operator who expects a changed timestamp in a struct would overlook a changed amount.
 */
const changedPaths = (old: PayloadPart, next: PayloadPart): Array<string> =>
  changedFields(old, next).flatMap((field) => {
    const both = [fieldOf(old, field), fieldOf(next, field)] as const
    const name = Array.isArray(old.decoded) ? "*" : field
    return haveSameKind(...both) ? changedPaths(...both).map((inner) => `${name}.${inner}`) : name
  })

const difference = Effect.fnUntraced(
  function* (schema: Schema.Constraint, stored: Schema.Json, json: Schema.Json) {
    if (isSameValue(stored, json, "asStored")) return undefined
    const changed = changedPaths(yield* read(schema, stored), yield* read(schema, json))
    const paths = [...new Set(changed)].map((it) => JSON.stringify(it))
    return paths.length === 0 ? undefined : `${paths.join(", ")} ${paths.length === 1 ? "differs" : "differ"}`
  },
  Effect.orElseSucceed(() => "this code can't read the old one")
)

/** Dies if the payload does not match its Schema. If it is too deep, the defect is a `StoreError`, as if it is too large. */
export const encode = (schema: Schema.Constraint, value: unknown): Effect.Effect<Schema.Json> =>
  Effect.catch(jsonCodec(schema).encode(value), (error) =>
    Effect.die(depthTestOf(schema.ast)?.(value) === true ? tooDeep("The payload of a workflow") : error)
  )

export const make = Effect.fnUntraced(function* (
  schema: Schema.Constraint,
  value: unknown
): Effect.fn.Return<Omit<Payload, "scheduling">> {
  const json = yield* encode(schema, value)
  // The comparison runs in a commit of the run, but only the caller has the services of the Schema.
  const context = yield* Effect.context<never>()
  return {
    json,
    ...jsonCodec(schema).label,
    differenceFrom: (stored) => Effect.provideContext(Tx.outside(difference(schema, stored, json)), context)
  }
})
