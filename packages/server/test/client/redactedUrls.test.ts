/** Each store and each client takes a `Redacted` URL, and no error shows its secret. */
import { inspect } from "node:util"
import { assert, it } from "@effect/vitest"
import { Config, ConfigProvider, Effect, Layer, Redacted } from "effect"
import { Backends, PostgresBackend, RedisBackend } from "@weft/backends"
import { builtIn, Registry } from "@weft/backends/BackendRegistry"
import * as InprocBackend from "@weft/backends/InprocBackend"
import { DCounter, Store } from "@weft/domain"
import * as Atoms from "../../src/Atoms.ts"
import * as BrowserClient from "../../src/BrowserClient.ts"
import * as Client from "../../src/Client.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import { serve } from "../support/served.ts"

const secret = "hunter2-hunter2-hunter2-hunter2-hunter2"
const hidden = (url: string) => Redacted.make(url.replace("~", secret))
const environment = (record: Record<string, string>) => ConfigProvider.layer(ConfigProvider.fromEnvRecord(record))

it.live("a Redacted URL with a token and settings opens the store of a server", () =>
  Effect.gen(function* () {
    const url = hidden(`weft://~@127.0.0.1:${yield* serve({ token: hidden("~") })}?timeout=60000ms`)
    const layers = [
      RemoteStore.layer({ url }),
      Backends.layer(url),
      Backends.layerConfig(Config.Redacted("URL")),
      Backends.layerConfig({ _tag: Config.succeed("weft"), url: Config.Redacted("URL") })
    ]
    const counts = yield* Effect.forEach(layers, (layer) =>
      Effect.provide(DCounter.make("visits").addAndGet(1), Store.layer(layer))
    ).pipe(Effect.provide(environment({ URL: Redacted.value(url) })))
    assert.deepStrictEqual(counts, [1, 2, 3, 4])
  })
)

/** Returns the settings with which a Layer would open a built-in store. */
const settingsOf = Effect.fnUntraced(function* (name: string, layer: Layer.Layer<never, Error>) {
  let found: unknown
  const open = async (settings: unknown) => {
    found = settings
    return InprocBackend.layer()
  }
  yield* Effect.provideService(Layer.build(layer), Registry, builtIn.with({ ...builtIn.plugins.get(name)!, open }))
  return found
})

it.effect("each URL, password and key among the settings may be Redacted", () =>
  Effect.gen(function* () {
    const all = <S>(s: S) =>
      [
        { _tag: "postgres", url: s, listenUrl: s, tls: { key: s } },
        { _tag: "redis", url: s, sentinelPassword: s },
        { _tag: "ceph", monitors: "m", pool: "p", key: s },
        { _tag: "raft", id: "a", password: s, certificates: { certificate: s, key: s, authority: s } }
      ] as const
    const found = yield* Effect.forEach(all(Redacted.make("-----BEGIN")), (store) =>
      settingsOf(store._tag, Backends.layer(store))
    )
    assert.deepStrictEqual<unknown>(
      found,
      all("-----BEGIN").map(({ _tag, ...settings }) => settings)
    )
  })
)

it.effect("an undefined setting is omitted, also in a nested object such as limits", () =>
  Effect.gen(function* () {
    const unset = Config.withDefault(Config.Int("UNSET"), undefined)
    const [_tag, url] = [Config.succeed("redis" as const), Config.Redacted("S_url")]
    const layers = [
      Backends.layer({
        _tag: "redis",
        url: hidden("u"),
        recentBytes: undefined,
        limits: { keyBytes: 9, valueBytes: undefined }
      }),
      Backends.layerConfig({
        _tag,
        url,
        recentBytes: unset,
        limits: { keyBytes: Config.succeed(9), valueBytes: unset }
      }),
      Backends.layerConfig(Config.all({ _tag, url, recentBytes: unset, limits: Config.succeed({ keyBytes: 9 }) })),
      Backends.layerConfig(Config.schema(Backends.BackendConfig, "S"))
    ]
    for (const layer of layers)
      assert.deepStrictEqual(yield* settingsOf("redis", layer), { url: "u", limits: { keyBytes: 9 } })
  }).pipe(Effect.provide(environment({ S__tag: "redis", S_url: "u", S_limits_keyBytes: "9" })))
)

const refusals: ReadonlyArray<readonly [expected: string, Layer.Layer<never, Error>]> = [
  ["sslmode", PostgresBackend.layer({ url: hidden("postgres://a:~@db/shop?sslmode=x") })],
  ["sslmode", PostgresBackend.layer({ url: "postgres://db/shop", listenUrl: hidden("postgres://a:~@db?sslmode=x") })],
  ["has a brace", RedisBackend.layer({ url: hidden("redis://:~@db?keyPrefix={") })],
  ["has a brace", RedisBackend.layer({ url: hidden("redis://:~@db"), keyPrefix: "{" })],
  ['"***"', RedisBackend.layer({ url: hidden("~?x=1") })],
  ['called "mongo"', Backends.layer(hidden("mongo://a:~@db"))],
  ["name of a store", Backends.layer(hidden("~"))],
  ["name of a store", Backends.layer(`host=db password=${secret}`)],
  ["Redacted.value", Backends.layer(`${String(hidden("redis://:~@db"))}?namespace=a`)],
  ["PEM", Backends.layer({ _tag: "redis", url: hidden("rediss://:~@db"), tls: { key: hidden("~") } })],
  ["timeout", Client.layer({}, hidden("weft://~@a?timeout=x"))],
  ["different schemes", Client.layer({}, [hidden("weft://~@a"), "ws://b"])],
  ["can't use TCP", BrowserClient.layer({}, hidden("weft://~@a"))]
]

it.effect.each(refusals.map(([expected, layer]) => ({ expected, layer })))(
  "the error for an invalid URL or setting says $expected, and shows no secret",
  ({ expected, layer }) =>
    Effect.map(Effect.flip(Layer.build(layer)), (error) => {
      assert.include(error.message, expected)
      assert.notInclude(inspect(error, { depth: 10 }), "hunter2")
    })
)

it("Atoms and withoutPassword take a Redacted URL", () => {
  assert.doesNotThrow(() => Atoms.make({}, hidden("ws://~@a")))
  assert.strictEqual(Backends.withoutPassword(hidden("redis://:~@db")), "redis://db")
  assert.strictEqual(Backends.withoutPassword(hidden("file:a.weft")), "file:a.weft")
})
