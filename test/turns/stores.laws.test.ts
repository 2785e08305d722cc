/**
 * Tests hot keys on each store that is reached over a network. Processes must take turns, and receive changed values
 * for their read caches without a fetch. A server must grant both only within a user's permissions.
 */
import { assert, describe, it } from "@effect/vitest"
import { Array, Context, Effect, Layer, Option, Redacted, Schema, type Scope } from "effect"
import * as PostgresBackend from "@weft/backends/PostgresBackend"
import * as RedisBackend from "@weft/backends/RedisBackend"
import { DMap, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import { shared } from "@weft/domain/core/SystemKeys"
import { BackendSuite } from "@weft/domain/testing"
import * as RemoteStore from "@weft/server/RemoteStore"
import { isolated } from "../../packages/backends/test/postgres/operations/support.ts"
import { onPgBouncer, onPostgres, type OnPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { onRedis } from "../../packages/backends/test/services/onRedis.ts"
import { permissions } from "../../packages/server/src/auth/Permissions.ts"
import { serve } from "../../packages/server/test/support/served.ts"

type Open = () => Layer.Layer<Backend, unknown>

const numbers = DMap.make("numbers", { key: Schema.Int, value: Schema.Int })
const secrets = DMap.make("secrets", { key: Schema.Int, value: Schema.Int })
const increment = (key: number) => numbers.update(key, (n) => n + 1)
const keyOf = (map: string, key: number) => encode([map, true, key])

/** Opens a process, and counts its reads of cells. It has no reports, whose attempts would count, too. */
const openProcess = Effect.fnUntraced(function* (layer: Layer.Layer<Backend, unknown>) {
  const backend = Context.get(yield* Layer.build(layer), Backend)
  const counts = { fetches: 0 }
  const read: typeof backend.read = (request) => {
    if (request.turn === undefined && request.keys.some((key) => key.startsWith(encode(["numbers", true]))))
      counts.fetches++
    return backend.read(request)
  }
  const context = yield* Layer.build(Store.layer(Layer.succeed(Backend, { ...backend, read }), { reportInterval: 0 }))
  return { backend, counts, stats: Context.get(context, Store).engine.stats, run: Effect.provideContext(context) }
})

const testsFor = (location: Effect.Effect<Open, unknown, Scope.Scope>, hasTurns = true): void => {
  it.live("a writer's cache receives another process's changes with commit responses, without a fetch", () =>
    Effect.gen(function* () {
      const open = yield* location
      const [ada, bob] = [yield* openProcess(open()), yield* openProcess(open())]
      yield* ada.run(numbers.setMany([0, 1, 2].map((key) => [key, 0])))
      // The response to each commit of key 2 also brings the new values of the other two keys.
      const round = Effect.all([
        bob.run(increment(0)),
        bob.run(increment(1)),
        ada.run(Effect.forEach([2, 0, 1], increment))
      ])
      yield* Effect.replicateEffect(round, 4)
      const [fetches, attempts] = [ada.counts.fetches, ada.stats.attempts]
      yield* Effect.replicateEffect(round, 10)
      assert.deepStrictEqual([ada.counts.fetches - fetches, ada.stats.attempts - attempts], [0, 30])
      assert.deepStrictEqual(yield* bob.run(numbers.values()), [28, 28, 14])
    })
  )

  it.live(
    `five processes that change one key ${hasTurns ? "take turns" : "take turns without the store's support for turns"}, and lose no change`,
    () =>
      Effect.gen(function* () {
        const open = yield* location
        const all = yield* Effect.forEach(Array.range(1, 5), () => openProcess(open()))
        yield* all[0].run(numbers.set(0, 0))
        yield* Effect.forEach(all, ({ run }) => run(Effect.replicateEffect(increment(0), 60)), { concurrency: 5 })
        assert.deepStrictEqual(yield* all[0].run(numbers.get(0)), Option.some(300))
        assert.isTrue(all.some(({ stats }) => stats.turns > 0))
        assert.strictEqual(all[0].backend.capabilities.hasKeyTurns, hasTurns)
      })
  )
}

const postgresLocation = ({ fresh }: OnPostgres) =>
  Effect.sync((): Open => {
    const { schema, url } = fresh()
    return () => PostgresBackend.layer(isolated(url, { schema }))
  })

onPostgres("PostgreSQL", (on) => testsFor(postgresLocation(on)))

onPgBouncer("behind PgBouncer", (on) => testsFor(postgresLocation(on), false))

onRedis("Redis", ({ fresh }) =>
  testsFor(
    Effect.sync(() => {
      const options = fresh()
      return () => RedisBackend.layer(options)
    })
  )
)

describe("a server", () => {
  const at = (port: number, token?: Redacted.Redacted) => RemoteStore.layer({ url: `weft://127.0.0.1:${port}`, token })
  testsFor(Effect.map(serve({}), (port) => () => at(port)))

  BackendSuite.suite("passes the backend suite for turns", {
    methods: ["effect"],
    themes: ["turns"],
    layer: () => Layer.unwrap(Effect.map(serve({}), at))
  })

  const [token, ada] = [Redacted.make("secret"), Redacted.make("ada's")]
  const withUser = Effect.gen(function* () {
    const port = yield* serve({ token, users: { ada } })
    const admin = yield* openProcess(at(port, token))
    yield* admin.run(permissions.set("ada", { read: ["prices"], write: ["numbers"] }))
    return { admin, user: yield* openProcess(at(port, ada)) }
  })

  it.live("gives a user turns only on keys that it may write, and none on system keys", () =>
    Effect.gen(function* () {
      const { backend } = (yield* withUser).user
      const hasTurn = (...keys: ReadonlyArray<string>) =>
        Effect.map(
          backend.read({ keys: [], ranges: [], turn: { client: "c", keys } }),
          (reply) => reply.hasTurn === true
        )
      const own = keyOf("numbers", 0)
      assert.isTrue(yield* hasTurn(own))
      const others = [keyOf("prices", 0), keyOf("secrets", 0), encode([permissions.name, true, "ada"])]
      for (const key of [...others, shared.priority + encode(["ada"])]) assert.isFalse(yield* hasTurn(own, key))
    })
  )

  it.live("sends a user only values that it may read, whatever it asks for", () =>
    Effect.gen(function* () {
      const { admin, user } = yield* withUser
      const cache = user.backend.readCache!
      const nothing = user.backend.read({ keys: [], ranges: [] })
      yield* Effect.andThen(nothing, nothing)
      Object.assign(cache, { ask: () => ({ since: cache.version(), channels: [""], valueChannels: [""] }) })
      yield* admin.run(Effect.andThen(secrets.set(0, 1), numbers.set(0, 1)))
      yield* nothing
      assert.isObject(cache.cell(keyOf("numbers", 0)))
      assert.strictEqual(cache.cell(keyOf("secrets", 0)), "unknown")
    })
  )
})
