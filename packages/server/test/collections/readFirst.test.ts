/**
 * Writes that return stored values, from a client whose Schema differs from the server's. If the server can't tell that
 * the client decodes a value, the client reads it first. So it removes no value that it can't read.
 */
import { Effect, type Exit, Option, Schema, SchemaGetter } from "effect"
import { describe, expect, it } from "vitest"
import { DDoc, DList, DMap, DPriorityQueue, DQueue, DRef, DSet } from "@weft/domain"
import type { StoreError } from "@weft/domain/StoreError"
import { StoreTupleSpace } from "@weft/tuplespace"
import { any } from "@weft/tuplespace/TupleSpace"
import * as Collections from "../../src/Collections.ts"
import { clientOf, oneStore, openPage, outcomeOf } from "../support/releases.ts"
import { recorder, run } from "../support/served.ts"

const Small = Schema.Int.check(Schema.isLessThan(100))
/** The server can't run this check. */
const Opaque = Schema.Int.check(Schema.makeFilter((value: number) => value < 100))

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

/** A Schema that runs `hook.onRead` whenever it decodes a value. */
const watched = (value: Schema.Codec<number> = Small) => {
  const hook: { onRead: Effect.Effect<unknown, unknown> } = { onRead: Effect.void }
  const decode = SchemaGetter.transformEffect((read: number) => Effect.as(Effect.orDie(hook.onRead), read))
  return { hook, schema: value.pipe(Schema.decodeTo(value, { decode, encode: SchemaGetter.passthrough() })) }
}

it.each([
  ["an equal Schema", Schema.Int, 1],
  ["a Schema that reads all of the server's values", Schema.Finite, 1],
  ["a narrower Schema", Small, 1],
  ["a check of its own", Opaque, 2]
])("a removal reads first only if it must, if the client has %s", (_, value, expected) =>
  run(
    Effect.gen(function* () {
      const { hook, schema } = watched(value)
      const { client, local, server, use } = yield* connect(watched(Schema.Int).schema, schema)
      yield* local(server.list.append(0))
      let reads = 0
      hook.onRead = Effect.sync(() => reads++)
      expect([yield* use(client.list.removeFirst), reads]).toEqual([Option.some(0), expected])
    })
  )
)

it("a client that lacks a literal gets each readable value at once, and removes no other", () =>
  run(
    Effect.gen(function* () {
      const releaseOf = (...kinds: ReadonlyArray<string>) => {
        const [key, value] = [Schema.Literals(kinds), Schema.Struct({ kind: Schema.Literals(kinds) })]
        const initial = { kind: "a" }
        return {
          ...apiOf(value),
          keyed: DMap.make("keyed", { key, value }),
          set: DSet.make("set", { value: key }),
          ref: DRef.make("ref", { value, initial }),
          doc: DDoc.make("doc", { value: Schema.Struct({ part: value }), initial: { part: initial } }),
          priorities: DPriorityQueue.make("priorities", { value })
        }
      }
      const [server, api] = [releaseOf("a", "b", "c"), releaseOf("a", "b")]
      const { local, serve } = yield* oneStore()
      const sent: Array<Buffer> = []
      const use = yield* clientOf(api, yield* recorder(yield* serve(server), sent))
      const { doc, keyed, list, map, priorities, queue, ref, set, space } = Collections.remote(api)
      const a = { kind: "a" }
      type Run = Effect.Effect<unknown, StoreError, any>
      const callsOf = (kind: string, value = { kind }): ReadonlyArray<readonly [prepare: Run, call: Run]> => [
        [server.map.set("k", value), map.getOrSet("k", () => a)],
        [server.map.set("k", value), map.getAndSet("k", a)],
        [server.map.set("k", value), map.remove("k")],
        [server.map.set("k", value), map.takeFirst()],
        [server.keyed.set(kind, a), keyed.takeFirst()],
        [server.set.add(kind), set.takeFirst()],
        [server.ref.set(value), ref.getAndSet(a)],
        [server.doc.set({ part: value }), doc.at("part").getAndSet(a)],
        [server.list.prepend(value), list.set(0, a)],
        [server.list.prepend(value), list.removeFirst],
        [server.queue.offerAll([a, value]), queue.takeN(2)],
        [server.priorities.offerAll([a, value]), priorities.pollUpTo(2)],
        [server.space.out([value]), space.takeAll([any])]
      ]
      for (const [prepare, call] of callsOf("b")) yield* Effect.andThen(local(prepare), use(call))
      expect(Buffer.concat(sent).includes("confirmed")).toBe(false)
      // The code `ResultOfWrite`, or a requeue, would show that the server has committed.
      for (const [prepare, call] of callsOf("c"))
        expect(outcomeOf(yield* Effect.andThen(local(prepare), use(Effect.exit(call))))).toBe("Undecodable")
      expect(Buffer.concat(sent).includes("requeue")).toBe(false)
    }) as Effect.Effect<void>
  ))

describe.each([
  ["wider", Schema.Finite],
  ["narrower", Small],
  ["custom", Opaque]
])("with a %s Schema, later writes do not overtake a write that must read first", (_, schema) => {
  it.each(["calls", "mutations"])("%s", (way) =>
    run(
      Effect.gen(function* () {
        const [server, api] = [apiOf(Schema.Int), apiOf(schema)]
        const { local, serve } = yield* oneStore()
        const { live, on } = yield* openPage(api, yield* serve(server))
        const { map } = Collections.remote(api)
        const inOrder = (...writes: ReadonlyArray<Effect.Effect<unknown, StoreError, any>>) =>
          on(
            Effect.forEach(writes, (write) => Effect.exit(way === "calls" ? write : live.mutate(write)), {
              concurrency: "unbounded"
            }) as Effect.Effect<Array<Exit.Exit<unknown, unknown>>>
          ).pipe(Effect.map((exits) => exits.map(outcomeOf)))
        const { some } = Option
        // In the first round, the client does not know yet that the Schemas differ.
        for (const key of ["first", "second"]) {
          yield* local(server.map.set(key, 1))
          const outcomes = yield* inOrder(
            map.remove(key),
            map.set(key, 2),
            map.getAndSet(key, 3),
            map.remove(key),
            map.set(key, 4)
          )
          expect(outcomes).toEqual([some(1), undefined, some(2), some(3), undefined])
          expect(yield* local(server.map.get(key))).toEqual(some(4))
        }
        if (schema === Schema.Finite) return
        // A removal that fails after its read does not block later writes.
        yield* local(server.map.set("unreadable", 100))
        expect(yield* inOrder(map.remove("unreadable"), map.set("next", 1))).toEqual(["Undecodable", undefined])
      })
    )
  )
})

it("a value that becomes unreadable between the read and the write is not overwritten", () =>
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

it("takeAll, pollUpTo and takeBetween terminate although a producer is faster than the client", () =>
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
      const { client, local, server, use } = yield* connect(Schema.Int, Opaque)
      const items = Array.from({ length: 20 }, (_, i) => i)
      yield* local(server.queue.offerAll(items))
      const taken = yield* use(Effect.forEach(items, () => client.queue.take, { concurrency: "unbounded" }))
      expect(taken.toSorted((a, b) => a - b)).toEqual(items)
    })
  ))

it("a removal succeeds for a value whose JSON differs each time, by comparing decoded values", () =>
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
      const { client, local, server, use } = yield* connect(encrypted(Schema.Int), encrypted(Opaque))
      yield* local(server.list.append(7))
      expect(yield* use(client.list.removeFirst)).toEqual(Option.some(7))
    })
  ))

it("if the Schemas differ only in the code of a filter, an undecodable take is requeued", () =>
  run(
    Effect.gen(function* () {
      const below = (max: number) => Schema.Int.check(Schema.makeFilter((value: number) => value < max))
      const { client, local, server, use } = yield* connect(below(1_000), below(100))
      yield* local(server.queue.offer(100))
      expect((yield* use(Effect.flip(client.queue.take))).reason._tag).toBe("Undecodable")
      expect(yield* local(server.queue.values())).toEqual([100])
    })
  ))

/** Like a Schema that decrypts, this throws for a value whose key it lacks. */
const withKeysBelow = (max: number) => {
  const decode = SchemaGetter.transform((value: number) => {
    if (value >= max) throw new Error("unknown key")
    return value
  })
  return Schema.Int.pipe(Schema.decode({ decode, encode: SchemaGetter.passthrough() }))
}

it("if only the client's decoder throws, a take is requeued, and a removal says that it took effect", () =>
  run(
    Effect.gen(function* () {
      const { client, local, server, use } = yield* connect(withKeysBelow(1_000), withKeysBelow(100))
      yield* local(Effect.all([server.queue.offer(100), server.map.set("a", 100)]))
      const [take, removal] = [
        yield* use(Effect.flip(client.queue.take)),
        yield* use(Effect.flip(client.map.remove("a")))
      ]
      expect([take.reason._tag, take.mayHaveTakenEffect]).toEqual(["Undecodable", false])
      expect(yield* local(server.queue.values())).toEqual([100])
      expect(removal.reason).toMatchObject({ _tag: "Undecodable", code: "ResultOfWrite" })
    })
  ))
