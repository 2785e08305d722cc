/** Writes that return stored values, from a client whose Schema differs from the server's. */
import { Effect, Option, Schema, SchemaGetter, Tracer } from "effect"
import { expect, it } from "vitest"
import { DList, DMap, DQueue } from "@weft/domain"
import { StoreTupleSpace } from "@weft/tuplespace"
import { any } from "@weft/tuplespace/TupleSpace"
import * as Collections from "../../src/Collections.ts"
import { clientOf, oneStore } from "../support/releases.ts"
import { run } from "../support/served.ts"

const Small = Schema.Int.check(Schema.isLessThan(100))

const apiOf = <A>(value: Schema.Codec<A, any>) => ({
  list: DList.make("list", { value }),
  map: DMap.make("map", { key: Schema.String, value }),
  queue: DQueue.make("queue", { value }),
  space: StoreTupleSpace.make("space", { tuple: Schema.Tuple([value]) })
})

const connect = Effect.fnUntraced(function* <A, B>(ofServer: Schema.Codec<A, any>, ofClient: Schema.Codec<B, any>) {
  const [server, api] = [apiOf(ofServer), apiOf(ofClient)]
  const { local, serve } = yield* oneStore()
  return { server, client: Collections.remote(api), local, use: yield* clientOf(api, yield* serve(server)) }
})

/** `Small`, which runs `hook.onRead` whenever the client decodes a value. */
const watched = () => {
  const hook: { onRead: Effect.Effect<unknown, unknown> } = { onRead: Effect.void }
  const decode = SchemaGetter.transformEffect((value: number) => Effect.as(Effect.orDie(hook.onRead), value))
  return { hook, schema: Small.pipe(Schema.decodeTo(Small, { decode, encode: SchemaGetter.passthrough() })) }
}

it.each([
  ["an equal Schema", Schema.Int, [1, 1]],
  ["a Schema that reads all of the server's values", Schema.Finite, [2, 1]],
  ["a narrower Schema", Small, [2, 2]]
])("round trips of two removals with %s", (_, schema, expected) =>
  run(
    Effect.gen(function* () {
      const { client, local, server, use } = yield* connect(Schema.Int, schema)
      yield* local(server.list.appendAll([0, 1]))
      for (const [value, count] of expected.entries()) {
        const calls: Array<string> = []
        const tracer = Tracer.make({
          span: (options) => {
            calls.push(options.name)
            return new Tracer.NativeSpan(options)
          }
        })
        const removed = use(client.list.removeFirst).pipe(Effect.withSpan("test"), Effect.withTracer(tracer))
        expect(yield* removed).toEqual(Option.some(value))
        expect(calls.filter((name) => name.includes("list.remove"))).toHaveLength(count)
      }
    })
  )
)

it("a value that becomes unreadable between the read and the write stays", () =>
  run(
    Effect.gen(function* () {
      const { hook, schema } = watched()
      const { client, local, server, use } = yield* connect(Schema.Int, schema)
      yield* local(server.map.set("k", 1))
      hook.onRead = local(server.map.set("k", 100))
      expect((yield* use(Effect.flip(client.map.getAndSet("k", 2)))).reason._tag).toBe("Undecodable")
      expect(yield* local(server.map.get("k"))).toEqual(Option.some(100))
    })
  ))

it("a take of all that there is ends although a producer is faster than the client", () =>
  run(
    Effect.gen(function* () {
      const { hook, schema } = watched()
      const { client, local, server, use } = yield* connect(Schema.Int, schema)
      const produce = local(Effect.andThen(server.queue.offer(1), server.space.out([1])))
      yield* produce
      hook.onRead = produce
      expect(yield* use(client.space.takeAll([any]))).toEqual([[1]])
      expect(yield* use(client.queue.pollUpTo(10_000))).toHaveLength(3)
      expect(yield* use(client.queue.takeBetween(1, 10_000))).toHaveLength(6)
    })
  ))

it("concurrent takes get each item once", () =>
  run(
    Effect.gen(function* () {
      const { client, local, server, use } = yield* connect(Schema.Int, Small)
      const items = Array.from({ length: 20 }, (_, i) => i)
      yield* local(server.queue.offerAll(items))
      const taken = yield* use(Effect.forEach(items, () => client.queue.take, { concurrency: "unbounded" }))
      expect(taken.toSorted((a, b) => a - b)).toEqual(items)
    })
  ))

it("a value whose JSON differs each time is confirmed by its content", () =>
  run(
    Effect.gen(function* () {
      let nonce = 0
      const encrypted = (value: Schema.Codec<number>) =>
        Schema.Tuple([Schema.Int, Schema.Int]).pipe(
          Schema.decodeTo(value, {
            decode: SchemaGetter.transform(([, plain]) => plain),
            encode: SchemaGetter.transform((plain) => [nonce++, plain] as const)
          })
        )
      const { client, local, server, use } = yield* connect(encrypted(Schema.Int), encrypted(Small))
      yield* local(server.list.append(7))
      expect(yield* use(client.list.removeFirst)).toEqual(Option.some(7))
    })
  ))

it("if only the code of a check differs, a take is still requeued", () =>
  run(
    Effect.gen(function* () {
      const below = (max: number) => Schema.Int.check(Schema.makeFilter((value: number) => value < max))
      const { client, local, server, use } = yield* connect(below(1_000), below(100))
      yield* local(server.queue.offer(100))
      expect((yield* use(Effect.flip(client.queue.take))).reason._tag).toBe("Undecodable")
      expect(yield* local(server.queue.values())).toEqual([100])
    })
  ))
