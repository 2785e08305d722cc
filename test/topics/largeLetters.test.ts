/** Dead letters of subscriptions near the limits of a store. */
import { Array, Context, Effect, Layer, Option, Schedule, Schema, type Scope } from "effect"
import { SocketServer } from "effect/socket/SocketServer"
import { expect, it } from "vitest"
import { DTopic, Store, Tx } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { giveUp } from "@weft/domain/test/collections/deadMessageLaws"
import * as Sim from "@weft/domain/testing/Sim"
import { Client, Collections } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"

const valueBytes = 10_000
const news = DTopic.make("news", { value: Schema.String, timeToLive: Infinity })

const run = (program: Effect.Effect<void, unknown, Store | Scope.Scope>) => {
  const store = Store.layer(MemoryBackend.layer({ limits: { valueBytes, requestBytes: 10 * valueBytes } }))
  return Sim.make().run(Effect.provide(Effect.scoped(program), store))
}

/** Publishes those of the values that the store accepts, and gives up on each. */
const buried = Effect.fnUntraced(function* (values: ReadonlyArray<string>) {
  const mail = yield* news.subscribe("mail")
  const published = yield* Effect.filter(values, (value) => Effect.isSuccess(news.publish(value)))
  const worker = mail.worker(() => Effect.fail("no"), { retry: Schedule.recurs(0) })
  yield* Effect.timeoutOption(worker, "1 second")
  return { mail, published }
})

it("a message at the limit of a value becomes a dead letter, without its error or its count", () =>
  run(
    Effect.gen(function* () {
      const { mail, published } = yield* buried(Array.makeBy(20, (i) => "x".repeat(valueBytes - 19 + i)))
      const letters = yield* mail.deadLetters()
      expect(letters.map(({ value }) => Option.getOrThrow(value))).toEqual(published)
      const histories = letters.map(({ deliveries, failure }) => `${deliveries} ${failure}`)
      expect(Array.dedupe(histories)).toEqual(["1 no", "1 undefined", "0 undefined"])
    })
  ))

it("a retry moves only as many letters as fit into a request, and later ones move the rest in order", () =>
  run(
    Effect.gen(function* () {
      const { mail, published } = yield* buried(Array.makeBy(12, (i) => String(i).padEnd(0.9 * valueBytes)))
      expect(yield* Effect.replicateEffect(mail.retryDeadLetters(), 4)).toEqual([5, 5, 2, 0])
      const taken = yield* Effect.replicateEffect(Tx.transact(mail.take), 12)
      expect(taken.map(({ value }) => value)).toEqual(published)
    })
  ))

it("a client removes a subscription with more letters than one commit can delete", () => {
  const store = Store.layer(MemoryBackend.layer({ limits: { requestWrites: 100 } }))
  const program = Effect.gen(function* () {
    const mail = yield* news.subscribe("mail")
    yield* Effect.replicateEffect(Effect.andThen(news.publish("x"), giveUp(news, "mail")), 240)
    yield* Effect.replicateEffect(mail.retryDeadLetters(30), 4)
    const server = yield* Layer.build(StoreServer.layerWith({ news }, { port: 0 }))
    const remove = Effect.flatMap(Collections.remote({ news }).news.subscribe("mail"), ({ remove }) => remove)
    yield* Effect.provide(remove, Client.layer({ news }, `weft://${Context.get(server, SocketServer).address}`))
    expect(yield* news.subscriptions).toEqual([])
    const again = yield* Effect.tap(news.subscribe("mail"), news.publish("new"))
    expect([yield* again.deadLetters(), (yield* Tx.transact(again.take)).value]).toEqual([[], "new"])
  })
  return Effect.runPromise(Effect.provide(Effect.scoped(program), store))
})
