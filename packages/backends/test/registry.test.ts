/** `Backends.layer` and the registry of plugins: stores open by name, URL or settings, and errors show no secrets. */
import { assert, describe, expect, it } from "@effect/vitest"
import { Config, ConfigProvider, Effect, Layer, Schema } from "effect"
import { Backend } from "@weft/domain/Backend"
import * as Backends from "../src/Backends.ts"
import { builtIn, Registry, type Plugin } from "../src/BackendRegistry.ts"
import * as InprocBackend from "../src/InprocBackend.ts"
import { decodeUrl } from "../src/Settings.ts"
import type { StoreError } from "@weft/domain/StoreError"

const nameOf = <E>(layer: Layer.Layer<Backend, E>) =>
  Effect.provide(
    Backend.use(({ capabilities }) => Effect.succeed(capabilities.name)),
    layer
  )

const refusal = <E extends { readonly reason: StoreError["reason"] }>(layer: Layer.Layer<Backend, E>) =>
  Effect.map(Effect.flip(nameOf(layer)), ({ reason }) => `${reason._tag}: ${reason.message}`)

const toy: Plugin<{ readonly size: number }> = {
  name: "toy",
  summary: "a store of a third party",
  settings: Schema.Struct({ size: Schema.Int }),
  fromText: (text) => ({ size: Number(text) }),
  open: ({ size }) => Promise.resolve(InprocBackend.layer({ limits: { recentCommits: size } }))
}

const absent: Plugin<{}> = {
  name: "absent",
  summary: "a store whose package is not installed",
  settings: Schema.Struct({}),
  // No package has this name, so the import fails like that of a missing peer dependency.
  open: () => import("no-such-package-of-weft" as string),
  install: "npm install no-such-package-of-weft"
}

describe("Backends", () => {
  it.effect("opens a store by its name, by its alias, and by its settings", () =>
    Effect.gen(function* () {
      for (const store of ["memory", "inproc", { _tag: "memory" }] as const) {
        assert.strictEqual(yield* nameOf(Backends.layer(store)), "inproc")
      }
    })
  )

  it.effect.each([
    "postgres://host/shop?pgbouncer=true",
    "postgres://host/shop?listenUrl=postgres://direct/shop",
    "postgres://host/shop?password=secret",
    "redis://host?keyPrefix=shop",
    "ceph://monitor/pool?namespace=shop",
    "raft://a=host:7000?id=a&path=node",
    "weft://host?timeout=5s",
    "file:shop.weft?journal=wal"
  ])("refuses a setting after a second question mark: %s", (address) =>
    Effect.gen(function* () {
      const message = yield* refusal(Backends.layer(`${address}?namespace=acme`))
      assert.match(message, /^InvalidInput: .*has a second \? before a setting/)
      assert.notInclude(message, "secret")
    })
  )

  it.effect.each([
    "postgres://ada:why?not@host/shop?sslmode=require&namespace=a",
    "raft://:why?not@a=host:7000?id=a",
    "postgres://ada:a%3Fb=c@host/shop?namespace=a",
    "postgres://host/shop?password=why?not&namespace=a",
    "postgres://host/shop?password=a%3Fb=c",
    "postgres://host/shop?options=-c%20search_path=shop%20-c%20jit=off&namespace=a",
    "postgres://host/shop?listenUrl=postgres://direct/shop%3Fsslmode=require",
    "file:why?not.weft?journal=wal"
  ])("accepts question marks and equal signs within values: %s", (address) => decodeUrl(address, Schema.Unknown, {}))

  it.effect("lists every built-in store", () =>
    Effect.sync(() =>
      assert.deepStrictEqual(builtIn.names, [
        "ceph",
        "file",
        "inproc",
        "memory",
        "postgres",
        "postgresql",
        "raft",
        "redis",
        "rediss",
        "weft",
        "wefts"
      ])
    )
  )

  it.effect("an unknown name fails with an error that lists the known ones", () =>
    Effect.gen(function* () {
      const expected = `InvalidInput: There is no store called "mongo". Use one of ceph, file, inproc, memory, postgres, postgresql, raft, redis, rediss, weft, wefts, or add a plugin. A file needs \`file:\` before its path.`
      for (const store of ["mongo", "mongo:x", { _tag: "mongo" }]) {
        assert.strictEqual(yield* refusal(Backends.layer(store)), expected)
      }
    })
  )

  it.effect("an address without a known name says what is wrong with it, and shows no secret", () =>
    Effect.gen(function* () {
      assert.include(yield* refusal(Backends.layer("prisma+postgres://host/?key=secret")), `called "prisma+postgres"`)
      for (const address of [`"postgres://ada:secret@host/shop"`, "secret@host:7411", ""]) {
        const error = yield* refusal(Backends.layer(address))
        expect(error).toMatchSnapshot()
        assert.notInclude(error, "secret")
      }
    })
  )

  it.effect("invalid settings fail with an error that names them", () =>
    Effect.gen(function* () {
      assert.match(yield* refusal(Backends.layer("file")), /^InvalidInput: The settings of the store "file".*path/s)
      assert.match(yield* refusal(Backends.layer({ _tag: "file" })), /^InvalidInput.*path/s)
      assert.match(
        yield* refusal(Backends.layer("memory:x")),
        /^InvalidInput.*takes no settings after its name.*memory:x/
      )
    })
  )

  it.effect("a misspelled setting in an address is an error, not another store", () =>
    Effect.gen(function* () {
      for (const store of ["redis://h:1?namespce=desk", "rediss://h:1?namespce=desk", "ceph://h/weft?namespce=desk"])
        assert.match(yield* refusal(Backends.layer(store)), /^InvalidInput.*namespce/s)
      assert.match(yield* refusal(Backends.layer("file:desk.weft?journal=rolback")), /^InvalidInput.*journal/s)
    })
  )

  it.effect("opens a third-party store if its registry is provided", () =>
    Effect.gen(function* () {
      const registry = Layer.succeed(Registry, builtIn.with(toy))
      const kept = Backend.use(({ capabilities }) => Effect.succeed(capabilities.limits.recentCommits))
      const through = (store: string | { readonly _tag: string; readonly size: number }) =>
        Effect.provide(kept, Layer.provide(Backends.layer(store), registry))
      assert.strictEqual(yield* through("toy:7"), 7)
      assert.strictEqual(yield* through({ _tag: "toy", size: 9 }), 9)
      assert.match(yield* refusal(Layer.provide(Backends.layer("toy:x"), registry)), /^InvalidInput.*"toy"/s)
    })
  )

  it.effect("a store whose package is missing says what to install", () =>
    Effect.gen(function* () {
      const registry = Layer.succeed(Registry, builtIn.with(absent))
      const message = yield* refusal(Layer.provide(Backends.layer("absent"), registry))
      assert.strictEqual(
        message,
        `InvalidInput: The store "absent" needs a package that is not installed. Nothing was opened. Run: npm install no-such-package-of-weft`
      )
    })
  )

  it.effect("fails with a ConfigError if WEFT_STORE is not set or is empty, and its advice works", () =>
    Effect.gen(function* () {
      const open = (record: Record<string, string>) =>
        nameOf(Layer.provide(Backends.layerConfig(), ConfigProvider.layer(ConfigProvider.fromEnvRecord(record))))
      for (const record of [{}, { WEFT_STORE: "" }, { WEFT_STORE: " " }]) {
        const error = yield* Effect.flip(open(record))
        assert.strictEqual(error._tag, "ConfigError")
        assert.match(error.message, /WEFT_STORE is not set.* file:app\.weft.* inproc/)
      }
      assert.strictEqual(yield* open({ WEFT_STORE: "inproc" }), "inproc")
    })
  )

  it.effect("WEFT_STORE or another Config chooses the store", () =>
    Effect.gen(function* () {
      const env = (record: Record<string, string>) => ConfigProvider.layer(ConfigProvider.fromEnvRecord(record))
      const error = yield* Effect.flip(nameOf(Layer.provide(Backends.layerConfig(), env({ WEFT_STORE: "mongo" }))))
      assert.strictEqual(error._tag, "StoreError")
      const settings = Backends.layerConfig(Config.schema(Backends.BackendConfig, "store"))
      const given = ConfigProvider.layer(ConfigProvider.fromUnknown({ store: { _tag: "memory" } }))
      assert.strictEqual(yield* nameOf(Layer.provide(settings, given)), "inproc")
    })
  )

  it.effect("reads the settings of a Ceph store from an address, with a key as Ceph prints it", () =>
    Effect.sync(() => {
      const { fromText } = builtIn.plugins.get("ceph")!
      assert.deepStrictEqual(fromText!("//desk:AQ+/x==@10.0.0.1,10.0.0.2:3300/weft?name=a%20b"), {
        monitors: "10.0.0.1,10.0.0.2:3300",
        pool: "weft",
        client: "desk",
        key: "AQ+/x==",
        name: "a b"
      })
      assert.deepStrictEqual(fromText!("//10.0.0.1/weft"), { monitors: "10.0.0.1", pool: "weft" })
    })
  )

  it("reads the settings of a Raft node from the addresses of all nodes", () => {
    const { fromText } = builtIn.plugins.get("raft")!
    const members = { a: "10.0.0.1:7000", b: "[::1]:7000" }
    assert.deepStrictEqual(fromText!("//:secret@a=10.0.0.1:7000,b=[::1]:7000?id=b&path=/data/b.raft"), {
      id: "b",
      path: "/data/b.raft",
      password: "secret",
      members
    })
    assert.deepStrictEqual(fromText!("//a=10.0.0.1:7000,b=[::1]:7000?id=a"), { id: "a", members })
    assert.deepStrictEqual(fromText!("?id=a&path=a.raft"), { id: "a", path: "a.raft" })
    const passwords = { "p@ss@w": "p@ss@w", "p%40ss%3Fw": "p@ss?w", "100%": "100%" }
    for (const [text, password] of Object.entries(passwords))
      assert.deepStrictEqual(fromText!(`//:${text}@a=10.0.0.1:7000,b=[::1]:7000?id=a@x`), {
        id: "a@x",
        password,
        members
      })
  })

  it("messages name a store without its password", () => {
    assert.strictEqual(Backends.withoutPassword("raft://:secret@a=host:7000?id=a"), "raft://a=host:7000?id=a")
    assert.strictEqual(Backends.withoutPassword("ceph://desk:AQ+/x==@10.0.0.1/weft"), "ceph://10.0.0.1/weft")
    assert.strictEqual(Backends.withoutPassword("redis://:secret@host:6379"), "redis://host:6379")
    assert.strictEqual(Backends.withoutPassword("file:desk.weft"), "file:desk.weft")
  })

  it.effect("each call of Backends.layer makes a new store, and a reused Layer is the same store", () =>
    Effect.gen(function* () {
      const one = Backends.layer("memory")
      const id = Effect.map(Backend, (backend) => backend)
      const [a, b] = yield* Effect.provide(Effect.all([id, Effect.provide(id, one)]), one)
      assert.strictEqual(a, b)
      const other = yield* Effect.provide(id, Backends.layer("memory"))
      assert.notStrictEqual(a, other)
    })
  )
})
