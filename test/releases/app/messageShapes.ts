/** Describes each RPC of this release as data, which a test compares with that of another release. */
import type * as Rpc from "effect/rpc/Rpc"
import * as RpcSchema from "effect/rpc/RpcSchema"
import * as Schema from "effect/Schema"
import { JsonCodec } from "@weft/domain/internal"
// By its path, so that all releases describe their Schemas alike.
import * as Shape from "../../../packages/domain/src/core/values/Shape.ts"
import type * as Plans from "../../../packages/server/src/collections/plan.ts"
import type * as Payloads from "../../../packages/server/src/protocol/calls/payloads.ts"
import type * as RawRpcs from "../../../packages/server/src/protocol/rawRpcs.ts"
import { api } from "./api.ts"

export interface CallShapes {
  /** The calls of the raw store travel in `SchemaBinary`, and the others as JSON. */
  readonly isBinary: boolean
  readonly request: Shape.Shape
  readonly response: Shape.Shape
  readonly error: Shape.Shape
}

/** Loads a module of this release's server that its package does not export. */
const load = <Module>(path: string): Promise<Module> => import(new URL(path, import.meta.resolve("@weft/server")).href)

const shapesOf = (rpc: Rpc.AnyWithProps, payload: Schema.Top, isBinary: boolean): CallShapes => {
  const { error, success } = RpcSchema.isStreamSchema(rpc.successSchema)
    ? rpc.successSchema
    : { success: rpc.successSchema, error: rpc.errorSchema }
  const shapeOf = (schema: Schema.Top) => Shape.of(Schema.toEncoded(schema))
  return { isBinary, request: shapeOf(payload), response: shapeOf(success), error: shapeOf(error) }
}

export const messageShapes = async (): Promise<Record<string, CallShapes>> => {
  const { planOf } = await load<typeof Plans>("./collections/plan.ts")
  const { structOf } = await load<typeof Payloads>("./protocol/calls/payloads.ts")
  const { rawRpcs } = await load<typeof RawRpcs>("./protocol/rawRpcs.ts")
  const { group, served } = planOf(api)
  // The Schema of a typed call hides its fields, so they come from the table.
  const typed = served.flatMap(([member, { table }]) =>
    Object.entries(table).map(([name, { payload }]) => {
      const rpc = group.requests.get(`${member}.${name}`)!
      return [rpc._tag, shapesOf(rpc, JsonCodec.unambiguous(structOf(payload)), false)]
    })
  )
  const raw = Array.from(rawRpcs.requests, ([tag, rpc]) => [tag, shapesOf(rpc, rpc.payloadSchema, true)])
  return Object.fromEntries([...raw, ...typed])
}
