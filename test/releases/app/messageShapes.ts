/**
 * Describes each RPC of this release as data, which a test compares with that of another release. Leased work and
 * batches travel as plain JSON inside their calls, so only the tests that run workers check their fields.
 */
import { globSync } from "node:fs"
import { join } from "node:path"
import { fileURLToPath, pathToFileURL } from "node:url"
import type * as Rpc from "effect/rpc/Rpc"
import * as RpcSchema from "effect/rpc/RpcSchema"
import * as Schema from "effect/Schema"
// By its path, so that all releases describe their Schemas alike.
import * as Shape from "../../../packages/domain/src/core/values/Shape.ts"
import type * as Batches from "../../../packages/server/src/collections/batches/batches.ts"
import type * as Plans from "../../../packages/server/src/collections/plan.ts"
import type * as Payloads from "../../../packages/server/src/protocol/calls/payloads.ts"
import type * as Errors from "../../../packages/server/src/protocol/protocolError.ts"
import type * as RawRpcs from "../../../packages/server/src/protocol/rawRpcs.ts"
import { api } from "./api.ts"

export interface CallShapes {
  /** The calls of the raw store travel in `SchemaBinary`, and the others as JSON. */
  readonly isBinary: boolean
  readonly request: Shape.Shape
  readonly response: Shape.Shape
  readonly error: Shape.Shape
}

const sources = fileURLToPath(new URL(".", import.meta.resolve("@weft/server")))

/** Loads a module of this release's server that its package does not export. Its folder may differ between releases. */
const load = <Module>(name: string): Promise<Module> =>
  import(pathToFileURL(join(sources, globSync(`**/${name}`, { cwd: sources })[0]!)).href)

/** The encoded side is what travels. */
const shapesOf = (isBinary: boolean, ...schemas: ReadonlyArray<Schema.Constraint>): CallShapes => {
  const [request, response, error] = schemas.map((schema) => Shape.of(Schema.toEncoded(schema)))
  return { isBinary, request: request!, response: response!, error: error! }
}

const shapesOfRpc = ({ errorSchema, payloadSchema, successSchema }: Rpc.AnyWithProps): CallShapes =>
  RpcSchema.isStreamSchema(successSchema)
    ? shapesOf(true, payloadSchema, successSchema.success, successSchema.error)
    : shapesOf(true, payloadSchema, successSchema, errorSchema)

export const messageShapes = async (): Promise<Record<string, CallShapes>> => {
  const { planOf } = await load<typeof Plans>("collections/**/plan.ts")
  const { structOf } = await load<typeof Payloads>("payloads.ts")
  const { failuresOf } = await load<typeof Errors>("protocolError.ts")
  const { rawRpcs } = await load<typeof RawRpcs>("rawRpcs.ts")
  const { withBatchRpc } = await load<typeof Batches>("batches.ts")
  const raw = Array.from(withBatchRpc(rawRpcs).requests, ([tag, rpc]) => [tag, shapesOfRpc(rpc)])
  // The RPC of a typed call only says that it is JSON, so its Schemas come from the table.
  const typed = planOf(api).served.flatMap(([member, { table }]) =>
    Object.entries(table).map(([name, { error, payload, success }]) => [
      `${member}.${name}`,
      shapesOf(false, structOf(payload), success, failuresOf(error))
    ])
  )
  return Object.fromEntries([...raw, ...typed])
}
