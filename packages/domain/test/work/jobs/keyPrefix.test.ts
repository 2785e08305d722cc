/** An idempotency key stands for one value. */
import { Effect, Logger, Schedule, Schema, SchemaTransformation } from "effect"
import { describe, expect, it } from "vitest"
import { DJobs, Store } from "../../../src/index.ts"
import * as Sim from "../../../testing/Sim.ts"

const retry = Schedule.spaced("1 second")
const prices = DJobs.make("prices", { value: Schema.String, retry })
const kept = DJobs.make("kept", { value: Schema.String, keepCompleted: "1 day" })

/** Encodes differently each time, as an encrypted field does. */
let salt = 0
const Salted = Schema.String.pipe(
  Schema.decodeTo(
    Schema.String,
    SchemaTransformation.transform({ decode: (text) => text.slice(1), encode: (text) => `${salt++ % 10}${text}` })
  )
)
const salted = DJobs.make("salted", { value: Salted, retry })

type Queue = typeof prices
const id = "tea"
const succeed = (queue: Queue) => queue.process((_, run) => Effect.succeed(run.idempotencyKey))
const fail = (queue: Queue) => Effect.flip(queue.process((_, run) => Effect.fail(run.idempotencyKey)))
const play = <A>(test: Effect.Effect<A, unknown, Store>) =>
  Sim.make().run(Effect.provide(test, [Store.layerMemory, Logger.layer([])]))

/** Adds each value after the job before it is done. */
const keysInTurn = (queue: Queue, values: ReadonlyArray<string>, options: DJobs.AddOptions) =>
  play(
    Effect.forEach(values, (value) =>
      Effect.andThen(queue.add(value, { id, ...options }), Effect.tap(succeed(queue), Effect.sleep("2 seconds")))
    )
  )

/** Adds `second` while the job of `first` runs. */
const keysOfNext = (queue: Queue, first: string, second: string, options: DJobs.AddOptions = {}) =>
  play(
    Effect.gen(function* () {
      yield* queue.add(first, { id, ...options })
      const key = yield* queue.process((_, run) => Effect.as(queue.add(second, { id, ...options }), run.idempotencyKey))
      return new Set([key, yield* succeed(queue)])
    })
  )

const series: Record<string, DJobs.AddOptions> = {
  replace: { onDuplicate: "replace" },
  debounce: { onDuplicate: "debounce", delay: 10 },
  throttle: { uniqueFor: "1 second" }
}

describe.each(Object.entries(series))("%s", (name, options) => {
  it.each([prices, kept])("gives each job of $name its own key, even if a value returns", async (queue) => {
    expect(new Set(await keysInTurn(queue, ["100", "200", "100", "100"], options)).size).toBe(4)
  })

  it("keeps the key in each attempt, and in a retry of the dead job", async () => {
    const keys = await play(
      Effect.gen(function* () {
        yield* prices.add("100", { id, maxAttempts: 2, ...options })
        return [yield* fail(prices), yield* fail(prices), yield* Effect.andThen(prices.retry(id), succeed(prices))]
      })
    )
    expect(new Set(keys).size).toBe(1)
    expect(keys[0]).toMatch(/^[\w.-]+:prices:tea$/)
  })

  if (name === "throttle") return

  it.each(["1", "1".repeat(50_000)].map((value) => ({ value, size: value.length })))(
    "changes the key of a failed job only for another value, of $size characters",
    async ({ value }) => {
      const attempt = (value: string) => Effect.andThen(prices.add(value, { id, ...options }), fail(prices))
      const [first, same, other] = await play(Effect.forEach([value, value, value.replace("1", "2")], attempt))
      expect(same).toBe(first)
      expect(other).not.toBe(first)
    }
  )

  it("gives a value that follows a running job its own key", async () => {
    expect((await keysOfNext(prices, "100", "200", options)).size).toBe(2)
  })
})

describe("a plain id", () => {
  it.each([{}, { uniqueFor: 0 }])("keeps its key when it is added again with %o", async (options) => {
    expect(await keysInTurn(prices, ["100", "100"], options)).toEqual(["prices:tea", "prices:tea"])
  })

  it("that is unique forever has the plain key", async () => {
    expect(await keysInTurn(prices, ["100"], { uniqueFor: "Infinity" })).toEqual(["prices:tea"])
  })

  it("gets a new key where the store sees that its value has changed", async () => {
    const [first, same, other, again] = await keysInTurn(kept, ["100", "100", "200", "200"], {})
    expect([first, same, again]).toEqual(["kept:tea", "kept:tea", other])
    expect(other).not.toBe(first)
    expect((await keysOfNext(prices, "100", "200")).size).toBe(2)
  })

  it("keeps its key for an equal value, whatever its bytes", async () => {
    expect(await keysOfNext(prices, "100", "100")).toEqual(new Set(["prices:tea"]))
    expect(await keysOfNext(salted, "100", "100")).toEqual(new Set(["salted:tea"]))
  })
})

it("a job that has failed keeps its key if an equal value with other bytes replaces it", async () => {
  const replace = (value: string) => salted.add(value, { id, onDuplicate: "replace" })
  const [first, same, other] = await play(
    Effect.forEach(["100", "100", "200"], (value) => Effect.andThen(replace(value), fail(salted)))
  )
  expect(same).toBe(first)
  expect(other).not.toBe(first)
})
