/** Documents, topics, jobs, indexes and priorities over RPC, as a client's program uses them. */
import * as Cron from "effect/Cron"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { expect, it } from "vitest"
import { DDoc, DJobs, DMap, DPriorityQueue, DTopic, Store } from "@weft/domain"
import * as Collections from "../../src/Collections.ts"
import { protocol, serve } from "../support/connection.ts"

const Theme = Schema.Struct({ dark: Schema.Boolean, since: Schema.Date })
const collections = {
  settings: DDoc.make("settings", {
    value: Schema.Struct({ themes: Schema.Record(Schema.String, Theme) }),
    initial: { themes: {} }
  }),
  news: DTopic.make("news", { value: Schema.Date }),
  jobs: DJobs.make("jobs", { value: Schema.BigInt, result: Schema.Date }),
  alarms: DPriorityQueue.make("alarms", { value: Schema.String }),
  users: DMap.indexed("users", {
    key: Schema.BigInt,
    value: Schema.String,
    indexes: {
      length: { key: Schema.Int, of: (name) => [name.length] },
      name: { key: Schema.String, of: (name) => [name] }
    }
  })
}
const { alarms, jobs, news, settings, users } = Collections.remote(collections)
const day = new Date(0)

for (const format of ["ndjson", "binary"] as const) {
  it(`${format}: documents, topics, jobs, priority queues and indexes work through a client`, () =>
    Effect.gen(function* () {
      const port = yield* serve(Collections.rpcs(collections), Collections.layerHandlers(collections), format)
      const use = Effect.gen(function* () {
        const themes = settings.at("themes")
        yield* themes.at("ada").set({ dark: false, since: day })
        const [changes] = yield* Effect.all(
          [
            Stream.runCollect(Stream.take(settings.changes({ from: { version: 1, index: -1 } }), 3)),
            themes.at("ada").update((theme) => ({ since: day, dark: theme?.dark === false }))
          ],
          { concurrency: 2 }
        )
        expect(changes.some((change) => "value" in change && change.value instanceof Date)).toBe(true)
        expect(yield* themes.get).toEqual({ ada: { dark: true, since: day } })

        const reader = yield* news.subscribe("reader")
        const reading = yield* Effect.forkChild(reader.process(({ value }) => Effect.succeed(value)))
        yield* news.publish(day)
        expect(yield* Fiber.join(reading)).toEqual(day)
        const seen = yield* Stream.runCollect(Stream.take(news.messages({ from: "start" }), 1))
        yield* reader.seek(seen[0]!.position)
        expect(yield* news.subscriptions).toEqual(["reader"])

        yield* jobs.add(7n, { id: "seven", at: day })
        yield* jobs.repeat("daily", Cron.parseUnsafe("0 7 * * *", "Europe/Berlin"), 1n)
        yield* collections.jobs.process(() => Effect.succeed(day))
        const job = Option.getOrThrow(yield* jobs.get("seven"))
        expect([job.value, job.result]).toEqual([Option.some(7n), Option.some(day)])
        expect(yield* jobs.list("completed", { after: job })).toEqual([])
        expect(yield* jobs.counts).toMatchObject({ completed: 1, delayed: 1 })

        yield* alarms.offer("later", { priority: 2 })
        yield* alarms.offer("now", { priority: 1 })
        expect(yield* alarms.take).toBe("now")

        yield* users.set(1n, "ada")
        expect(yield* users.by.length.get(3)).toEqual([[1n, "ada"]])
        yield* users.set(2n, "bob")
        for (const page of [users.by.length.page, users.page]) {
          const first = yield* page({ limit: 1 })
          const second = yield* page({ limit: 1, cursor: first.next })
          expect(second).toMatchObject({ entries: [[2n, "bob"]], next: undefined })
          expect((yield* page({ limit: 1, cursor: second.previous })).entries).toEqual([[1n, "ada"]])
          expect(yield* page({ limit: 2, untilCursor: first.next })).toEqual(first)
        }
        yield* users.set(3n, "b\0😀!")
        expect(yield* users.by.name.entries({ prefix: "b\0😀" })).toEqual([[3n, "b\0😀!"]])
        expect((yield* Effect.flip(users.by.name.entries({ prefix: "\ud83d" }))).reason._tag).toBe("InvalidInput")
      })
      const remote = Collections.layerRemote(collections).pipe(Layer.provide(protocol(port, format)))
      yield* Effect.provide(use, remote)
    }).pipe(Effect.provide(Store.layerMemory), Effect.scoped, Effect.runPromise))
}
