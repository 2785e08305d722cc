/** A call sends the payload as it was when the call began, even if the caller mutates the object afterwards. */
import { Effect, Fiber, Layer, Option, Schema, SchemaGetter, Stream } from "effect"
import { AtomRegistry } from "effect/reactivity"
import { expect, it } from "vitest"
import { DMap } from "@weft/domain"
import { until } from "@weft/domain/test/until"
import * as Api from "../../src/Api.ts"
import * as Atoms from "../../src/Atoms.ts"
import * as Collections from "../../src/Collections.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import { run } from "../support/served.ts"
import { world } from "./world.ts"

class Draft extends Schema.Class<Draft>("Draft")({ tags: Schema.Array(Schema.String) }) {}

const Slow = Schema.Json.pipe(
  Schema.decode({
    decode: SchemaGetter.passthrough(),
    encode: SchemaGetter.transformEffect((json) => Effect.promise(async () => json))
  })
)

const api = {
  echo: Api.fn("echo", {
    payload: { draft: Draft, link: Schema.URL, json: Schema.Json, chosen: Schema.Option(Schema.Json) },
    success: Schema.String
  }),
  slow: Api.fn("slow", { payload: { json: Slow }, success: Schema.Json })
}
const served = Api.implement(api, {
  echo: ServerFunction.make("echo", { ...api.echo.options, run: (form) => Effect.succeed(JSON.stringify(form)) }),
  slow: ServerFunction.make("slow", { ...api.slow.options, run: ({ json }) => Effect.succeed(json) })
})

const filledIn = () => {
  const json = ["a"]
  const form = {
    draft: new Draft({ tags: ["a"] }),
    link: new URL("https://a.example"),
    json,
    chosen: Option.some(json)
  }
  const change = () => {
    Object.assign(form.draft.tags, ["b"])
    form.link.host = "b.example"
    json[0] = "b"
  }
  return { change, form, text: JSON.stringify(form) }
}

it("calls and mutations that wait for a connection send their original payload", () =>
  run(
    Effect.gen(function* () {
      const { disconnect, failOver, live, use } = yield* (yield* world(served)).client()
      const { change, form, text } = filledIn()
      const { echo, slow } = Api.remote(api)
      yield* disconnect
      yield* until(() => live.snapshot().connection !== "connected")
      const calls = [echo(form), live.mutate(echo(form)), echo(form, { idempotencyKey: "key" }), slow(form)]
      const fibers = calls.map((call) => Effect.runFork(use(call)))
      change()
      yield* failOver
      expect(yield* Effect.forEach(fibers, Fiber.join)).toEqual([text, text, text, ["a"]])
    })
  ))

it("a stream that waits for a connection sends its original range", () =>
  run(
    Effect.gen(function* () {
      const shop = { stock: DMap.make("stock", { key: Schema.String, value: Schema.Int }) }
      const { disconnect, failOver, live, use } = yield* (yield* world(shop)).client()
      const { stock } = Collections.remote(shop)
      yield* use(Effect.andThen(stock.set("a", 1), stock.set("b", 2)))
      yield* disconnect
      yield* until(() => live.snapshot().connection !== "connected")
      const range = { prefix: "a" }
      const fiber = Effect.runFork(use(Stream.runCollect(stock.stream(range))))
      range.prefix = "b"
      yield* failOver
      expect(yield* Fiber.join(fiber)).toEqual([["a", 1]])
    })
  ))

it("the call of an atom that waits for its client sends its original payload", () =>
  run(
    Effect.gen(function* () {
      const { ports } = yield* world(served)
      const atoms = Atoms.make(api, `ws://127.0.0.1:${ports[0]}`)
      // The client's Layer is ready only after the call has begun.
      const slowly = (layer: Layer.Layer<any, any, any>) => Layer.unwrap(Effect.promise(async () => layer))
      const { layer } = atoms.runtime
      const registry = AtomRegistry.make({ initialValues: [[layer, slowly(AtomRegistry.make().get(layer))]] })
      yield* Effect.addFinalizer(() => Effect.sync(() => registry.dispose()))
      const { change, form, text } = filledIn()
      const call = registry.get(atoms.mutation("echo").promise)(form)
      change()
      expect(yield* Effect.promise(() => call)).toBe(text)
    })
  ))
