/**
 * Remembers the payload of a deleted execution. A new execution with its id would send another payload under the old
 * idempotency keys, and a service would take those calls for repetitions. So if the record shows another payload, the
 * new execution gets a mark in its prefix, as a job does (`keyPrefix.ts`).
 *
 * The command line deletes executions without their Schema. So the record has a hash for each field, and the next start
 * decides which fields count. The record is an entry of the inbox that expires, under an id that no execution has.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import type * as Schema from "effect/Schema"
import { isStruct } from "../../../backend/content.ts"
import { murmur3 } from "../../../core/keys/murmur3.ts"
import { unlabelled } from "../../../core/values/Secrets.ts"
import { varyingParts, withParts } from "../../../core/values/varyingParts.ts"
import { textOf } from "../../../data/schema/migrations/defaults.ts"
import * as Tx from "../../../stm/Tx.ts"
import { markOf } from "../../jobs/operations/keyPrefix.ts"
import type { Entry, Key, Ref } from "./entries.ts"
import { jsonCodec } from "./outcomes.ts"
import { isByDefault, knownDifference, type LastPayload, partAt, type Path, without } from "./Payload.ts"

export const lastPayloadKey = ([workflow, id]: Ref): Key => [workflow, `${id}/deleted`, "start", ""]

/** A larger struct is probably a record, and gets one hash. That keeps the record of a payload small. */
const maxFields = 64

const fieldsOf = (json: unknown, path: Path = []): ReadonlyArray<{ path: Path; id: number; hash: number }> => {
  // A date or a bigint is a struct with a type tag in JSON, but is one field.
  const fields = isStruct(json) && !("$weft" in Object(json)) ? Object.entries(Object(json)) : undefined
  return fields !== undefined && fields.length <= maxFields
    ? fields.flatMap(([name, field]) => fieldsOf(field, [...path, name]))
    : [{ path, id: murmur3(JSON.stringify(path)), hash: murmur3(textOf(json)) }]
}

const varyingIn = (schema: Schema.Top, json: Schema.Json, value: unknown) =>
  Effect.map(jsonCodec(schema).encode(value), (again) => varyingParts(unlabelled(json), unlabelled(again)))

/** Returns the record of an execution with the entry `start`. Without its `schema`, that can't compare ciphertexts. */
export const lastPayloadOf = Effect.fnUntraced(function* ({ prefix, value }: Entry, schema: Schema.Top | undefined) {
  const varying = schema && Effect.flatMap(jsonCodec(schema).decode(value), (it) => varyingIn(schema, value, it))
  return {
    fields: fieldsOf(unlabelled(value)).map(({ hash, id }) => [id, hash]),
    varying: varying === undefined ? [] : yield* Effect.catchCause(Tx.outside(varying), () => Effect.succeed([])),
    mark: markOf(prefix) ?? null
  } satisfies LastPayload
})

/** Whether a record shows another payload than `value`, whose JSON is `json`. */
const isOtherPayload = Effect.fnUntraced(
  function* (schema: Schema.Top, value: unknown, json: Schema.Json, last: LastPayload) {
    const [plain, hashes] = [unlabelled(json), new Map(last.fields)]
    const withOld = withParts(plain, last.varying)
    const fields = fieldsOf(withOld)
    const ids = new Set(fields.map(({ id }) => id))
    if (last.fields.some(([id]) => !ids.has(id))) return true
    const unknown = last.varying.length > 0 ? [] : yield* varyingIn(schema, json, value)
    for (const { hash, id, path } of fields) {
      if (hashes.get(id) === hash || unknown.some(([at]) => path.every((name, i) => name === at[i]))) continue
      // A transformation may have renamed the field. The value then lacks this path, which must not pass for a default.
      if (partAt(value, path) !== undefined && isByDefault(schema, hashes.has(id) ? value : {}, value, path)) continue
      if (hashes.has(id)) return true
      // A deploy may have added the field, with a default for decoding. The cast is right, because `plain` is JSON.
      const lacking = without(plain, path) as Schema.Json
      const isReadable = Option.isSome(yield* Effect.option(jsonCodec(schema).decode(lacking)))
      if (!isReadable || (yield* knownDifference(schema, lacking, value, json)) !== undefined) return true
    }
    return last.varying.length > 0 && (yield* knownDifference(schema, withOld, value, json)) !== undefined
  },
  Effect.orElseSucceed(() => false)
)

/** Makes `Payload.isOtherThan`. That may run in a commit of a run, but only the caller has the services of the Schema. */
export const comparisonOf = (schema: Schema.Top, value: unknown, json: Schema.Json) =>
  Effect.map(Effect.context<never>(), (context) => ({
    isOtherThan: (last: LastPayload) =>
      Effect.provideContext(Tx.outside(isOtherPayload(schema, value, json, last)), context)
  }))
