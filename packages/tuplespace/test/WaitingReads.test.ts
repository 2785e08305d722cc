/** A new tuple wakes only the reads that may match it. */
import { assert, it } from "@effect/vitest"
import { Context, Effect, Fiber, Scheduler, Schema, SchemaGetter } from "effect"
import { Store } from "@weft/domain/Store"
import * as StoreTupleSpace from "../src/StoreTupleSpace.ts"
import { any, is } from "../src/TupleSpace.ts"

const settle = Effect.repeat(Effect.yieldNow, { times: 100 })

const space = StoreTupleSpace.make("work", { tuple: Schema.Tuple([Schema.String, Schema.Int]) })

/** Counts the steps of the fibers that use it. */
class CountingScheduler extends Scheduler.MixedScheduler {
  steps = 0

  override shouldYield(): boolean {
    this.steps++
    return false
  }
}

const stepsBeside = Effect.fnUntraced(
  function* (length: number) {
    const scheduler = new CountingScheduler()
    const reads = Array.from({ length }, (_, id) => space.read(["result", id]))
    const [first] = yield* Effect.forEach(reads, (read) =>
      Effect.forkScoped(Effect.provideService(read, Scheduler.Scheduler, scheduler))
    )
    yield* Effect.repeat(Effect.andThen(settle, space.interests), { until: (all) => all.length === length })
    yield* settle
    scheduler.steps = 0
    yield* Effect.all([space.out(["task", 1]), space.out(["result", 0]), Fiber.join(first!), settle])
    return scheduler.steps
  },
  Effect.scoped,
  Effect.provide(Store.layerMemory)
)

it.effect("a tuple costs as many steps beside 1,000 waiting reads as beside 2", () =>
  Effect.gen(function* () {
    const few = yield* stepsBeside(2)
    assert.isAbove(few, 0)
    assert.strictEqual(yield* stepsBeside(1000), few)
  })
)

it.effect("a tuple reaches each form of template, after reads with the same form have left", () =>
  Effect.gen(function* () {
    const reads = [
      space.read(["a", 1]),
      space.read([any, 1]),
      space.read(["a", is(Schema.Int)]),
      space.read([any, any])
    ]
    const staying = yield* Effect.forkChild(Effect.all(reads, { concurrency: "unbounded" }))
    yield* Effect.raceAll([...reads, space.read(["b", 1]), settle])
    yield* space.out(["a", 1])
    assert.deepStrictEqual(
      yield* Fiber.join(staying),
      reads.map(() => ["a", 1] as const)
    )
  }).pipe(Effect.provide(Store.layerMemory))
)

it.effect("a read gets its tuple although the setting of a later read decodes it to other values", () =>
  Effect.gen(function* () {
    const Suffix = Context.Reference("test/Suffix", { defaultValue: () => "" })
    const decode = SchemaGetter.transformEffect((text: string) =>
      Effect.andThen(
        Effect.promise(async () => {}),
        Effect.map(Suffix, (suffix) => text + suffix)
      )
    )
    const tuple = Schema.Tuple([Schema.String.pipe(Schema.decode({ decode, encode: SchemaGetter.passthrough() }))])
    const names = StoreTupleSpace.make("names", { tuple })
    const plain = yield* Effect.forkChild(names.read(["a"]))
    yield* Effect.forkChild(Effect.provideService(names.read(["b"]), Suffix, "!"))
    yield* settle
    yield* names.out(["a"])
    assert.deepStrictEqual(yield* Fiber.join(plain), ["a"])
  }).pipe(Effect.provide(Store.layerMemory))
)
