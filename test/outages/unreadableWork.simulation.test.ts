/**
 * A consumer skips work that it can't decode, such as work from a newer release, and leaves it to other consumers.
 * Tested for items, tuples and jobs, locally and over RPC. Each value is a string, its target, and a release can decode
 * only the targets that it lists.
 */
import { Effect, Schema, SchemaGetter } from "effect"
import { describe, expect, it } from "vitest"
import { DJobs, DQueue, Sessions } from "@weft/domain"
import { Collections } from "@weft/server"
import { StoreTupleSpace } from "@weft/tuplespace"
import { any } from "@weft/tuplespace/TupleSpace"
import { onStage, type Stage } from "./stage.ts"
import type { Step } from "./table.ts"

const releaseOf = (value: Schema.Codec<string>) => ({
  item: DQueue.make("item", { value }),
  tuple: StoreTupleSpace.make("tuple", { tuple: Schema.Tuple([value]) }),
  job: DJobs.make("job", { value })
})
const release = (...targets: Array<string>) => releaseOf(Schema.Literals(targets))
/** A release whose Schema throws for one value, like a decrypting Schema that lacks the key. */
const lacking = (unknown: string) => {
  const decode = SchemaGetter.transformEffect((target: string) =>
    Effect.flatMap(Effect.yieldNow, () =>
      target === unknown ? Effect.die(new Error("unknown key")) : Effect.succeed(target)
    )
  )
  return releaseOf(Schema.String.pipe(Schema.decode({ decode, encode: SchemaGetter.passthrough() })))
}
type Release = ReturnType<typeof release>
type Handler = (target: string, delivery: number) => Step

/** `many` is more items than one search for work reads. */
const kinds: Record<
  string,
  { many: number; put(h: Release, target: string): Step; process(h: Release, handler: Handler): Step }
> = {
  items: {
    many: 130,
    put: (h, target) => h.item.offer(target),
    process: (h, handler) => h.item.process((target, { deliveries }) => handler(target, deliveries))
  },
  tuples: {
    many: 8,
    put: (h, target) => h.tuple.out([target]),
    process: (h, handler) => h.tuple.process([any], ([target], { deliveries }) => handler(target, deliveries))
  },
  jobs: {
    many: 34,
    put: (h, target) => h.job.add(target),
    process: (h, handler) => h.job.process((target, { attempts }) => handler(target, attempts))
  }
}

describe.each(Object.entries(kinds))("%s", (_, kind) =>
  describe.each(["locally", "over RPC"])("%s", (way) => {
    const setUp = Effect.fnUntraced(function* (stage: Stage, newest = release("js", "ts", "wasm")) {
      const producer = yield* stage.healthy
      const connect = yield* stage.server(newest)
      /** Starts workers of a release. `handled` gets the target and the number of each delivery. */
      const start = Effect.fnUntraced(function* (api: Release, concurrency = 1, fails = () => false) {
        const worker = yield* way === "locally" ? stage.healthy : connect(api)
        // The handles differ only in the service that they need.
        const h = way === "locally" ? api : (Collections.remote(api) as unknown as Release)
        const handled: Array<string> = []
        const one = kind.process(h, (target, delivery) =>
          Effect.suspend(() => {
            handled.push(`${target} ${delivery}`)
            return fails() ? Effect.fail("failed") : Effect.void
          })
        )
        const loop = Effect.forever(
          Effect.catchIf(
            one,
            (error) => error === "failed",
            () => Effect.void
          )
        )
        yield* Effect.forkScoped(worker.run(Effect.all(Array(concurrency).fill(loop), { concurrency })))
        yield* Effect.sleep("1 second")
        return { handled }
      })
      const put = (...targets: Array<string>) =>
        Effect.andThen(
          producer.run(Effect.forEach(targets, (each) => kind.put(newest, each))),
          Effect.sleep("3 seconds")
        )
      return { newest, put, start }
    })

    it(
      "an old worker skips much new work to reach its own, and a new worker gets the rest as first deliveries",
      onStage(function* (stage) {
        const { newest, put, start } = yield* setUp(stage)
        const old = yield* start(release("js"))
        yield* put(...Array(kind.many).fill("wasm"), "js", "js")
        // By then an idle taker has parked, and a process no longer remembers what it has skipped.
        yield* Effect.sleep("35 seconds")
        yield* put("js")
        expect(old.handled).toEqual(Array(3).fill("js 1"))
        expect(stage.logs.join()).toContain("cannot read")
        const { handled } = yield* start(newest)
        yield* Effect.sleep("10 seconds")
        expect(handled).toEqual(Array(kind.many).fill("wasm 1"))
      })
    )

    it(
      "old workers that have waited longer don't block a new worker",
      onStage(function* (stage) {
        const { newest, put, start } = yield* setUp(stage)
        yield* start(release("js"), 4)
        const { handled } = yield* start(newest)
        for (let count = 1; count <= 3; count++) {
          yield* put("wasm")
          expect(handled).toEqual(Array(count).fill("wasm 1"))
        }
      })
    )

    it(
      "a worker skips work for which its decoder throws",
      onStage(function* (stage) {
        const { newest, put, start } = yield* setUp(stage, lacking(""))
        const old = yield* start(lacking("wasm"))
        yield* put("wasm", "js")
        expect(old.handled).toEqual(["js 1"])
        expect((yield* start(newest)).handled).toEqual(["wasm 1"])
      })
    )

    it(
      "a worker retries work that it temporarily could not decode",
      onStage(function* (stage) {
        const { put, start } = yield* setUp(stage)
        let isDown = true
        const api = releaseOf(Schema.Literals(["js"]).check(Schema.makeFilter(() => !isDown)))
        // With a short lease, the taker is parked when it must try again.
        const { handled } = yield* Effect.provideService(start(api), Sessions.Lease, "3 seconds")
        yield* put("js", "js")
        expect(handled).toEqual([])
        isDown = false
        yield* Effect.sleep("61 seconds")
        expect(handled).toEqual(["js 1", "js 1"])
      })
    )

    it(
      "two old releases each get what they can read, also after a backoff",
      onStage(function* (stage) {
        const { put, start } = yield* setUp(stage)
        let failures = 1
        const [first, second] = [yield* start(release("js"), 1, () => failures-- > 0), yield* start(release("ts"))]
        yield* put("wasm", "ts", "js", "wasm", "ts")
        yield* Effect.sleep("10 seconds")
        expect([first.handled, second.handled]).toEqual([
          ["js 1", "js 2"],
          ["ts 1", "ts 1"]
        ])
      })
    )
  })
)
