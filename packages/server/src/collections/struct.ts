/**
 * Structs (`DStruct`) over RPC: the table of operations that a server runs, and the client's handle that calls them.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import type { DStruct } from "@weft/domain/DStruct"
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import type { Remote } from "../client/Remote.ts"
import { changeOf, mapValues, wire } from "../protocol/Wire.ts"
import { changesFeed, withoutStart } from "./changes.ts"
import { onlyIf } from "./fields.ts"
import { type Stub, collectionKind, type KindTypes, rpc, type Types } from "./Kind.ts"
import { KnownFields, knownField } from "./KnownFields.ts"
import { retryUntilWritten } from "./retryUntilWritten.ts"

/** A part of a struct with one field. */
const partWith = <A>(field: keyof A, value: unknown) => ({ [field]: value }) as Partial<A> // a computed key has no type

const structTable = <A extends object>(h: DStruct<A, any>, fields: Schema.Struct.Fields) => {
  const optional = Object.entries(fields).map(([name, schema]) => [name, Schema.optionalKey(schema)] as const)
  const some = wire<Partial<A>>(Schema.Struct(Object.fromEntries(optional)))
  const equal = Schema.toEquivalence(some)
  const known = new KnownFields(some)
  const current = (expected: Partial<A>) =>
    Effect.map(h.get, (whole: any): any => Object.fromEntries(Object.keys(expected).map((name) => [name, whole[name]])))
  const has = (expected: Partial<A>) => Effect.map(current(expected), (found) => equal(found, expected))
  return {
    get: rpc("read", {}, wire<A>(Schema.Struct(fields)), () => h.get),
    patch: rpc("write", { fields: some }, Schema.Void, (p) => h.patch(p.fields)),
    /** Sets `fields` if the fields of `expected` have these values. */
    patchIf: rpc("write", { expected: some, fields: some, ...knownField }, Schema.Boolean, (p) =>
      known.guard(h.name, p, () => Effect.asSome(current(p.expected)), onlyIf(has(p.expected), h.patch(p.fields)))
    ),
    reset: rpc("write", {}, Schema.Void, () => h.reset),
    /** Each value is sent as `{ [field]: value }`, because the name of the field decides how it is decoded. */
    changes: changesFeed(changeOf(wire<keyof A & string>(Schema.String), some), (p) =>
      Stream.map(h.changes(p), (change) => mapValues(change, partWith<A>))
    )
  }
}

type StructTable<A extends object> = ReturnType<typeof structTable<A>>

const structHandle = <A extends object>(
  { connection, listen, name, send }: Stub<StructTable<A>>,
  schemas: Schema.Struct.Fields
): DStruct<A, Remote> => {
  const names = Object.keys(schemas)
  const { known } = new KnownFields(Schema.Struct(schemas))
  const get = send("get", {})
  /** Fails for a field that the struct does not have. Encoding the call would drop such a field without an error. */
  const requireFields = (fields: ReadonlyArray<string>): Effect.Effect<void, StoreError> => {
    const other = fields.find((field) => !names.includes(field))
    if (other === undefined) return Effect.void
    const message = `${JSON.stringify(name)} has no field ${JSON.stringify(other)}, only ${names.join(", ")}. Nothing was sent`
    return Effect.fail(invalidInput(message))
  }
  const getField = <F extends keyof A & string>(field: F) =>
    Effect.map(Effect.andThen(requireFields([field]), get), (whole) => whole[field])
  const patch = (fields: Partial<A>) => Effect.andThen(requireFields(Object.keys(fields)), send("patch", { fields }))
  return {
    name,
    get,
    getField,
    setField: (field, value) => patch(partWith<A>(field, value)),
    patch,
    modifyField: (field, f) =>
      retryUntilWritten(
        { connection, name },
        getField(field),
        (old) => send("patchIf", { expected: partWith<A>(field, old), fields: partWith<A>(field, f(old)), known }),
        field
      ),
    reset: send("reset", {}),
    changes: (options = {}) =>
      Stream.map(withoutStart(listen("changes", options)), (change) =>
        mapValues(change, (field, part): any => part[field])
      )
  }
}

export interface StructKind extends KindTypes {
  readonly types: this["handle"] extends DStruct<infer A, infer R>
    ? Types<StructTable<A>, DStruct<A, Remote>, R>
    : never
}

export const structKind = collectionKind<StructKind>(["DStruct"], (handle, { fields }) => ({
  table: structTable(handle, fields!),
  client: (stub: Stub<StructTable<any>>) => structHandle(stub, fields!)
}))
