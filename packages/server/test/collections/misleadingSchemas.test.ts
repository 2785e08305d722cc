/**
 * Updates, idempotency keys and live queries compare values. That must work for Schemas that encode differently each
 * time (`Sealed`), for classes that are equal by their id (`Entity`), and for private fields (`Hidden`).
 */
import { Data, Effect, Exit, Layer, Schema, Stream } from "effect"
import { expect, it } from "vitest"
import { DDoc, DRef, Store } from "@weft/domain"
import { Sim } from "@weft/domain/testing/Sim"
import { Entity, Hidden, hiddenIn, Sealed } from "@weft/domain/test/schemas/misleading"
import type { Remote } from "../../src/client/Remote.ts"
import { Collections, ServerFunction, ServerQuery } from "../../src/index.ts"
import { protocol, serve } from "../support/connection.ts"

const entity = (card: string) => new Entity({ id: 1, card })
const payments = DRef.make("payments", { value: Schema.Int, initial: 0 })
const charge = () =>
  Effect.andThen(
    payments.update((n) => n + 1),
    payments.get
  )
const doc = DDoc.make("doc", { value: Schema.Struct({ owner: Entity }), initial: { owner: entity("a") } })
const hiddenDoc = (name: string, stored: Schema.Codec<string>) =>
  DDoc.make(name, { value: Schema.Struct({ card: hiddenIn(stored) }), initial: { card: new Hidden("a") } })
const api = {
  doc,
  opaque: hiddenDoc("opaque", Schema.String),
  sealed: hiddenDoc("sealed", Sealed),
  pay: ServerFunction.make("pay", { payload: { owner: Entity }, success: Schema.Int, run: charge }),
  paySealed: ServerFunction.make("paySealed", {
    payload: { card: hiddenIn(Sealed) },
    success: Schema.Int,
    run: charge
  }),
  owner: ServerQuery.make("owner", {
    payload: { token: Sealed },
    success: Entity.pipe(Schema.overrideToEquivalence(() => (a, b) => a.id === b.id)),
    run: () => doc.at("owner").get
  })
}
const remote = Collections.remote(api)

const withClient = (
  name: string,
  body: () => Generator<Effect.Effect<unknown, unknown, Remote | Store>, void, never>
) =>
  it(name, () =>
    Effect.gen(function* () {
      const port = yield* serve(Collections.rpcs(api), Collections.layerHandlers(api), "binary")
      yield* Effect.provide(Effect.gen(body), Layer.provide(Collections.layerRemote(api), protocol(port, "binary")))
    }).pipe(Effect.scoped, Effect.provide(Store.layerMemory), Effect.runPromise)
  )

withClient("DDoc.update detects a concurrent write that equality by id or a private field would hide", function* () {
  const run = Effect.runSyncWith(yield* Effect.context<Store>())
  yield* remote.doc.update(({ owner }) => {
    run(doc.set({ owner: entity("b") }))
    return { owner: entity(`${owner.card}!`) }
  })
  yield* remote.opaque.update(({ card }) => {
    run(api.opaque.set({ card: new Hidden("b") }))
    return { card: new Hidden(`${card.text}!`) }
  })
  expect([(yield* doc.get).owner.card, (yield* api.opaque.get).card.text]).toEqual(["b!", "b!"])
})

withClient("an idempotency key is refused with another payload, even if the entities have the same id", function* () {
  const pay = (card: string) => remote.pay({ owner: entity(card) }, { idempotencyKey: "order" })
  expect([yield* pay("a"), yield* pay("a")]).toEqual([1, 1])
  expect(yield* Effect.flip(pay("b"))).toMatchObject({ reason: { code: "IdempotencyKeyReused" } })
})

withClient("the error asks for a deterministic encoding if neither JSON nor content can be compared", function* () {
  const pay = remote.paySealed({ card: new Hidden("a") }, { idempotencyKey: "order" })
  for (const call of [Effect.asVoid(pay), remote.sealed.update((same) => same)])
    expect(String(yield* Effect.flip(call))).toContain("has to be deterministic")
  expect(yield* payments.get).toBe(0)
})

for (const [where, query] of Object.entries({ server: api.owner, client: remote.owner }))
  withClient(`a live query on the ${where} emits a changed entity`, function* () {
    const live: Stream.Stream<Entity, unknown, Remote | Store> = query.live({ token: "a" })
    const change = () => doc.set({ owner: entity("b") })
    const seen = yield* live.pipe(Stream.tap(change), Stream.take(2), Stream.runCollect)
    expect(seen.map(({ card }) => card)).toEqual(["a", "b"])
  })

it("equal payloads give a live query the same key, although they encode differently each time", () => {
  expect(new Set(["a", "a", "b"].map((token) => remote.owner.with({ token }).key)).size).toBe(2)
})

class Total extends Data.Class<{ readonly n: number }> {}

it.each<[string, Schema.Codec<any, any>, (n: number) => unknown]>([
  ["a Data class", Schema.Struct({ n: Schema.Int }), (n) => new Total({ n })],
  ["an Exit", Schema.Exit(Schema.Int, Schema.String, Schema.Defect()), Exit.succeed],
  ["a private field", hiddenIn(Schema.String), (n) => new Hidden(String(n))]
])("a live query on the server emits only the changes of %s", (_, success, make) =>
  Effect.gen(function* () {
    const run = () => Effect.map(payments.get, (n) => make(Math.floor(n / 2)))
    const live = ServerQuery.make("half", { payload: {}, success, run }).live({})
    yield* Effect.forkChild(Effect.forEach([1, 2, 3], (n) => Effect.delay(payments.set(n), 100)))
    expect(yield* Stream.runCount(Stream.interruptWhen(live, Effect.sleep("5 seconds")))).toBe(2)
  }).pipe(Effect.provide(Store.layerMemory), (self) => new Sim({ seed: 1 }).run(self))
)
