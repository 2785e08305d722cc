/** Tests that the payloads, results and errors of workflows round-trip through storage unchanged. */
import { assert, it } from "@effect/vitest"
import { Cause, Effect, Exit, Layer, Schema } from "effect"
import { Activity, Workflow } from "effect/workflow"
import { Store } from "../../../src/stm/store/Store.ts"
import { decodeExit, encodeExit, jsonCodec, stalls } from "../../../src/work/workflows/stored/outcomes.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"

const values: ReadonlyArray<readonly [string, Schema.Codec<unknown, unknown>, unknown]> = [
  ["undefined in a union with null", Schema.NullishOr(Schema.String), undefined],
  ["null in a union with undefined", Schema.Union([Schema.Undefined, Schema.Null]), null],
  ["an optional field", Schema.Struct({ note: Schema.optional(Schema.NullOr(Schema.String)) }), { note: undefined }],
  ["undefined without a Schema", Schema.Any, undefined],
  ["a string in a union with bigint", Schema.Union([Schema.String, Schema.BigInt]), "007"]
]

it.live.each(values)("%s stays the same as a payload, an error and a result", ([, schema, value]) => {
  const Echo = Workflow.make("Echo", { payload: { given: schema }, success: schema, idempotencyKey: () => "a" })
  const worker = Echo.toLayer(({ given }) =>
    Effect.orDie(Effect.flip(Activity.make({ name: "fail", error: schema, execute: Effect.fail(given) })))
  )
  return Effect.map(Echo.execute({ given: value }), (result) => assert.deepStrictEqual(result, value)).pipe(
    Effect.provide(worker.pipe(Layer.provideMerge(WeftWorkflow.layer()), Layer.provide(Store.layerMemory)))
  )
})

it.effect("a stored undefined decodes as undefined after its Schema also allows null", () =>
  Effect.gen(function* () {
    const json = yield* jsonCodec(Schema.UndefinedOr(Schema.String)).encode(undefined)
    assert.isUndefined(yield* jsonCodec(Schema.NullishOr(Schema.String)).decode(json))
  })
)

it.effect("`stalls` treats a connection error as an outage, unless it is a stored outcome", () =>
  Effect.gen(function* () {
    const schemas = { successSchema: Schema.Void, errorSchema: Schema.Never }
    const cause = Cause.die(new Error("Connection terminated unexpectedly"))
    const stored = yield* decodeExit(schemas, yield* encodeExit(schemas, Exit.failCause(cause)))
    assert(Exit.isFailure(stored))
    assert.deepStrictEqual([stalls(cause), stalls(stored.cause)], [true, false])
  })
)
