/** Runs one step of `topics.processes.test.ts` under a release, and prints its result as JSON. */
import { Deferred, Effect, Fiber, Layer, Logger, Option, Schedule, Schema } from "effect"
import { SocketServer } from "effect/socket"
import { Backends } from "@weft/backends"
import { DTopic, Store } from "@weft/domain"
import { Client, Collections } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"

const api = { news: DTopic.make("news", { value: Schema.String }) }
const [step, url, ...words] = process.argv.slice(2) as [string, string, ...Array<string>]
const isClient = url.startsWith("weft:")
// The remote handle has the same methods. It needs the client where the other needs a store.
const { news } = isClient ? (Collections.remote(api) as unknown as typeof api) : api
const layer = isClient ? Client.layer(api, url) : Store.layer(Backends.layer(url))
const mail = news.subscribe("mail", { from: "start" })

const print = (result: unknown) => Effect.sync(() => console.log(JSON.stringify(result)))

/** Runs a worker until it gets the first word, such as `a#2`. It fails for messages that begin with the second. */
const work = Effect.fnUntraced(function* (options: object) {
  const [seen, done, stopping] = [[] as Array<string>, yield* Deferred.make<void>(), yield* Deferred.make<void>()]
  const worker = (yield* mail).worker(({ value }, delivery?: { readonly deliveries: number }) => {
    seen.push(delivery === undefined ? value : `${value}#${delivery.deliveries}`)
    const end =
      seen.at(-1) === words[0]
        ? Effect.andThen(Deferred.succeed(done, undefined), Deferred.await(stopping))
        : Effect.void
    return Effect.andThen(end, words[1] && value.startsWith(words[1]) ? Effect.fail("no") : Effect.void)
  }, options)
  const fiber = yield* Effect.forkChild(worker)
  yield* Effect.raceFirst(Deferred.await(done), Fiber.join(fiber))
  // The last handler ends during the stop, so that the worker takes no further message.
  yield* Effect.forkChild(Fiber.interrupt(fiber), { startImmediately: true })
  yield* Effect.all([Effect.yieldNow, Deferred.succeed(stopping, undefined), Fiber.await(fiber)])
  return seen
})

const steps: Record<string, Effect.Effect<unknown, unknown, any>> = {
  publish: Effect.as(news.publishAll(words), null),
  work: work({}),
  giveUp: work({ retry: Schedule.recurs(1) }),
  remove: Effect.flatMap(mail, ({ remove }) => Effect.as(remove, null)),
  retryOne: Effect.flatMap(mail, (it) => it.retryDeadLetters(1)),
  dead: Effect.flatMap(mail, (it) => it.deadLetters()).pipe(
    Effect.map((all) => all.map(({ value }) => Option.getOrThrow(value)))
  ),
  serve: Effect.gen(function* () {
    const server = yield* Layer.build(StoreServer.layerWith(api, { port: 0 }))
    yield* print(`weft://${(yield* Effect.provide(SocketServer.SocketServer, server)).address}`)
    return yield* Effect.never
  })
}

await Effect.flatMap(steps[step] as Effect.Effect<unknown, unknown>, print).pipe(
  Effect.scoped,
  Effect.provide([layer as Layer.Layer<never, unknown>, Logger.layer([])]),
  Effect.runPromise
)
