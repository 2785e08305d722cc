/**
 * Tests the `weft` commands that show what the dashboard shows (`problems`, `find`, `clients` and others), for an
 * administrator and for a user who may only read. Each result begins with the exit code: 1 for an error, 2 if nothing
 * was found, 3 if there are problems.
 */
import { Effect, Layer, Logger, Redacted, Schema } from "effect"
import { expect, it } from "vitest"
import { DJobs, DMap, DTopic, Sessions, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as Lock from "@weft/domain/Lock"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { withLongLease } from "@weft/domain/test/timeouts"
import { permissions } from "../../src/auth/Permissions.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import { runWeft } from "../support/runWeft.ts"
import { run, serve } from "../support/served.ts"

const mails = DJobs.make("mails", { value: Schema.String })
const news = DTopic.make("news", { value: Schema.String })
const people = DMap.indexed("people", {
  key: Schema.Int,
  value: Schema.Struct({ email: Schema.String, left: Schema.optional(Schema.Date) }),
  indexes: { email: { key: Schema.String, of: ({ email }) => [email] }, left: { fields: ["email", "left"] } }
})

const seedData = Effect.gen(function* () {
  yield* Effect.all([people.set(7, { email: "ada@example.org" }), news.subscribe("archive"), news.publish("hello")])
  yield* Effect.andThen(mails.add("hi", { maxAttempts: 1 }), Effect.flip(mails.process(() => Effect.fail("full"))))
  yield* Lock.write("/reports").scoped
}).pipe(Effect.provideService(Sessions.Owner, "billing 1"), withLongLease)

it("problems, job queues, find, topic lag, topic skip and clients work within the user's permissions", () =>
  run(
    Effect.gen(function* () {
      const backend = Layer.succeed(Backend, MemoryBackend.make())
      const users = { billing: Redacted.make("billing"), reader: Redacted.make("reader") }
      const url = `weft://127.0.0.1:${yield* serve({ token: Redacted.make("root"), users }, backend)}`
      const allow = permissions.setMany([
        ["billing", { write: ["*"], locks: [{ path: "/" }] }],
        ["reader", { read: ["people", "news"] }]
      ])
      yield* Effect.provide(allow, Store.layer(backend))
      const store = Store.layer(RemoteStore.layer({ url, token: users.billing }))
      yield* Effect.provideContext(seedData, yield* Layer.build(Layer.merge(store, Logger.layer([]))))
      const weft = (token: string, ...args: ReadonlyArray<string>) =>
        Effect.map(
          Effect.promise(() => runWeft({ WEFT_STORE: url, WEFT_TOKEN: token })(...args, "--json")),
          ({ exitCode, printed }) => [
            exitCode,
            ...printed.split("\n").flatMap((line) => (line ? [JSON.parse(line)] : []))
          ]
        )
      expect((yield* weft("root", "problems")).slice(0, 2)).toMatchObject([
        3,
        { kind: "failing", list: "dead", cause: "full" }
      ])
      expect(yield* weft("reader", "problems")).not.toContainEqual(expect.objectContaining({ collection: "mails" }))
      expect(yield* weft("root", "job", "queues")).toMatchObject([0, { name: "mails", dead: 1, paused: false }])
      expect(yield* weft("reader", "find", "people", "ada@")).toMatchObject([0, { key: 7 }])
      expect(yield* weft("reader", "find", "people", "bob", "--index", "email")).toEqual([2])
      for (const search of ["ada@example.org", '["ada@example.org", null]'])
        expect(yield* weft("reader", "find", "people", search, "--index", "left")).toMatchObject([0, { key: 7 }])
      expect(yield* weft("reader", "topic", "lag", "news")).toMatchObject([0, { name: "archive", unread: 1 }])
      const [, { next }] = yield* weft("reader", "topic", "lag", "news")
      const skip = (user: string, ...args: ReadonlyArray<string>) => weft(user, "topic", "skip", "news", ...args)
      expect(yield* skip("reader", "archive", next)).not.toEqual([0])
      for (const wrong of [
        ["archive", "1.1"],
        ["other", next]
      ])
        expect(yield* skip("billing", ...wrong)).toEqual([1])
      expect(yield* skip("billing", "archive", next)).toEqual([0])
      expect(yield* weft("reader", "topic", "lag", "news")).toMatchObject([0, { unread: 0 }])
      expect(yield* skip("billing", "archive", next)).toEqual([1])
      const client = expect.objectContaining({ name: "billing 1", user: "billing", locks: 1 })
      expect(yield* weft("root", "clients")).toContainEqual(client)
      expect(yield* weft("reader", "clients")).toEqual([1])
    })
  ))
