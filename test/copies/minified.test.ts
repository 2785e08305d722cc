/**
 * Next.js gives pages and routes each a minified copy of Effect and Weft, whose functions have other source text. Weft
 * must still recognize Effect's functions there: in compensations of workflows, and in the guards that refuse caches,
 * resolvers and timeouts in a transaction.
 */
import { writeFileSync } from "node:fs"
import { createRequire } from "node:module"
import { join } from "node:path"
import { Effect, Layer, Logger, Option, Schema } from "effect"
import { Activity, Workflow as OwnWorkflow, WorkflowEngine } from "effect/workflow"
import { build, type Plugin } from "esbuild"
import { expect, it } from "vitest"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import { weftVersion } from "@weft/domain/internal/copies"
import * as Sim from "../../packages/domain/testing/Sim.ts"
import { newFiles } from "../tuples/files.ts"
import * as original from "./minifiedProgram.ts"

const newFile = newFiles()

const bundle = async (plugins: Array<Plugin> = [], version = weftVersion): Promise<typeof original> => {
  const entryPoints = [join(import.meta.dirname, "minifiedProgram.ts")]
  const { outputFiles } = await build({ entryPoints, plugins, bundle: true, minify: true, format: "esm", write: false })
  const path = `${newFile()}.mjs`
  writeFileSync(path, outputFiles[0]!.text.replace(`"${weftVersion}"`, `"${version}"`))
  return createRequire(import.meta.url)(path)
}

const run = async ({ ends }: typeof original, { layer }: typeof original) => {
  const logs: Array<string> = []
  const logger = Logger.layer([Logger.make(({ message }) => void logs.push(String(message)))])
  const program = ends.pipe(Effect.timeout("1 minute"), Effect.provide(Layer.merge(layer, logger)))
  return { ...(await Sim.make().run(program)), logs }
}

const guarded = {
  fork: 100,
  cache: "SharedWorkInTransaction",
  resolver: "SharedWorkInTransaction",
  timeout: "WaitInRace",
  logs: []
}

const minified = await bundle()

it("the guards work in the original and the minified copy, whichever has opened the store", async () => {
  for (const opener of [original, minified])
    for (const user of [original, minified]) expect(await run(user, opener)).toEqual(guarded)
})

it("the guard of caches turns itself off and warns, if a lookup looks like an ordinary fork", async () => {
  const contents = `
    import * as Effect from "effect/Effect"
    import * as Fiber from "effect/Fiber"
    export const make = Effect.succeed
    export const get = ({ lookup }, key) =>
      Effect.flatMap(Effect.forkChild(Effect.ensuring(lookup(key), Effect.void), { startImmediately: true }), Fiber.join)`
  const otherCache: Plugin = {
    name: "another Cache",
    setup: ({ onLoad }) => onLoad({ filter: /effect.dist.Cache\.js$/ }, () => ({ contents }))
  }
  // With another version, this copy shares no samples of Effect's fibers with the other tests of this process.
  const copy = await bundle([otherCache], "0.0.0-cache")
  expect(await run(copy, copy)).toEqual({
    ...guarded,
    cache: 100,
    logs: [expect.stringContaining("can't notice every cache")]
  })
})

it("a workflow of another copy runs its compensations", async () => {
  const { Workflow } = minified
  const Order = Workflow.make("Order", { payload: {}, idempotencyKey: () => "1", error: Schema.String })
  const done: Array<string> = []
  const step = (name: string) =>
    Activity.make({
      name,
      execute: Effect.andThen(
        Effect.sync(() => done.push(name)),
        Effect.sleep(1000)
      )
    })
  const reserve = Activity.make({
    name: "reserve",
    error: Schema.String,
    execute: Effect.delay(Effect.fail("sold out"), 200)
  })
  const charge = Workflow.withCompensation(step("charge"), () => step("refund"))
  const worker = Order.toLayer(() => Effect.all([charge, reserve], { concurrency: 2, discard: true }))
  const layer = worker.pipe(Layer.provideMerge(WeftWorkflow.layer()), Layer.provide(original.layer))
  // The id is a digest by a promise, for which simulated time would not wait.
  const executionId = await Effect.runPromise(Order.executionId({}))
  const order = WorkflowEngine.WorkflowEngine.use((engine) => engine.execute(Order, { executionId, payload: {} }))
  expect(await Sim.make().run(Effect.provide(Effect.flip(order), layer))).toBe("sold out")
  expect(done).toEqual(["charge", "refund"])
})

it("withCompensation from a different copy of Effect suspends the workflow before its step runs", async () => {
  const Order = OwnWorkflow.make("Order", { payload: {}, idempotencyKey: () => "1" })
  let charges = 0
  const charge = Activity.make({ name: "charge", execute: Effect.sync(() => void charges++) })
  const worker = Order.toLayer(() => minified.Workflow.withCompensation(charge, () => Effect.void))
  const layer = worker.pipe(Layer.provideMerge(WeftWorkflow.layer()), Layer.provide([original.layer, Logger.layer([])]))
  const start = WorkflowEngine.WorkflowEngine.use((engine) =>
    engine.execute(Order, { executionId: "1", payload: {}, discard: true })
  )
  const program = Effect.andThen(start, Effect.delay(Order.poll("1"), 1000))
  const result = Option.getOrThrow(await Sim.make().run(Effect.provide(program, layer)))
  expect([result._tag === "Suspended" && String(result.cause), charges]).toEqual([
    expect.stringMatching(/withCompensation.*Workflow\.make/),
    0
  ])
})
