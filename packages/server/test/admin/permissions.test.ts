/** Who may see and change what on the dashboard, and how to mount the dashboard in another HTTP server. */
import { assert, it } from "@effect/vitest"
import { Effect, Layer, Logger, Redacted, Schema, Stream } from "effect"
import * as HttpRouter from "effect/http/HttpRouter"
import { DJobs, DMap, DQueue, Sessions, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as Lock from "@weft/domain/Lock"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { StoreError } from "@weft/domain/StoreError"
import { audit, permissions } from "../../src/auth/Permissions.ts"
import * as Dashboard from "../../src/Dashboard.ts"
import { loggedIn, served } from "./servedDashboard.ts"

const mails = DJobs.make("mails", { value: Schema.String })
const notes = DMap.make("notes", { key: Schema.String, value: Schema.String })
const secretJobs = DJobs.make("secret jobs", { value: Schema.String })
const secretItems = DQueue.make("secret items", { value: Schema.String })

const token = Redacted.make("root")
const users = { ada: Redacted.make("ada") }

const fill = Effect.gen(function* () {
  yield* Effect.all([mails.add("hello", { id: "m1" }), notes.set("a", "text"), secretItems.offer("secret")])
  yield* Effect.all([secretJobs.add("secret", { id: "s1" }), secretJobs.pause, Lock.write("/secret").scoped])
}).pipe(Effect.provideService(Sessions.Owner, "secret process"))

type Admin = Effect.Success<ReturnType<typeof loggedIn>>
type Call = Effect.Effect<unknown, Effect.Error<ReturnType<Admin["Admin.status"]>>>

const changes = (admin: Admin, version: number): ReadonlyArray<Call> => [
  admin["Admin.edit"]({ collection: "notes", id: '"a"', version, value: "changed" }),
  admin["Admin.change"]({ collection: "notes", section: "entries", id: '"a"', action: "remove" }),
  admin["Admin.changeJob"]({ queue: "mails", id: "m1", action: "cancel" }),
  admin["Admin.changeQueue"]({ queue: "mails", action: "pause" }),
  admin["Admin.changeJobs"]({ queue: "mails", list: "cancelled", action: "remove" })
]

const assertDenied = (calls: ReadonlyArray<Call>) =>
  Effect.forEach(calls, (call, i) =>
    Effect.map(Effect.flip(call), (error) =>
      assert.strictEqual(error instanceof StoreError && error.reason._tag, "Denied", `call ${i}`)
    )
  )

const note = (admin: Admin) => Effect.map(admin["Admin.entry"]({ collection: "notes", id: '"a"' }), (entry) => entry!)

it.live("a user sees and changes on the dashboard only what its permissions allow", () =>
  Effect.gen(function* () {
    yield* Effect.andThen(fill, permissions.set("ada", { read: ["mails", "notes"] }))
    const reporting = Store.layer(Layer.effect(Backend, Backend), { reportInterval: 10_000 })
    const other = DJobs.make("secret runs", { value: Schema.String })
    yield* Effect.provide(
      Effect.andThen(
        other.add("a"),
        other.process(() => Effect.void)
      ),
      reporting
    )
    const [root, ada] = yield* Effect.all([loggedIn("root"), loggedIn("ada")])
    const everything = (admin: Admin) =>
      Effect.all([
        admin["Admin.status"](),
        admin["Admin.stats"]({ span: "hour", kind: "queue" }),
        admin["Admin.locks"](),
        admin["Admin.clients"](),
        admin["Admin.collections"]({ names: ["notes", "secret items"] })
      ])
    for (const result of yield* everything(root)) assert.include(JSON.stringify(result), "secret")
    const seen = yield* everything(ada)
    assert.notInclude(JSON.stringify(seen), "secret")
    const [{ collections, mayWrite, queues }, , locks, clients] = seen
    assert.deepStrictEqual([mayWrite, queues[0]!.mayWrite, collections[0]!.sections[0]!.actions], [false, false, []])
    assert.deepStrictEqual([locks.total, clients.total], [0, 0])
    const { readOnly, version } = yield* note(ada)
    assert.isDefined(readOnly)
    yield* assertDenied([
      ...changes(ada, version),
      ...["secret items", "missing", permissions.name].map((collection) =>
        ada["Admin.rows"]({ collection, section: "waiting" })
      ),
      ada["Admin.searchEntries"]({ collection: permissions.name, text: "ada" }),
      ada["Admin.job"]({ queue: "secret jobs", id: "s1" }),
      ada["Admin.jobs"]({ queue: "secret jobs", list: "waiting" }),
      ada["Admin.history"]({ afterMillis: 0 }),
      ada["Admin.stats"]({ span: "hour", kind: "transaction" }),
      ada["Admin.hotKeys"]({ span: "hour" }),
      Stream.runHead(ada["Admin.overview"]({ past: 1 }))
    ])

    yield* permissions.set("ada", { write: ["mails", "notes"], locks: [{ path: "/secret" }] })
    yield* Effect.all(changes(ada, version))
    assert.strictEqual((yield* ada["Admin.locks"]()).total, 1)
    assert.deepStrictEqual(
      (yield* audit.values({ limit: 1_000 })).map(({ user }) => user),
      ["ada", "ada", "ada", "ada", "ada"]
    )
    const { session } = (yield* root["Admin.locks"]()).requests[0]!
    yield* assertDenied([ada["Admin.endSession"]({ session: session! })])
    yield* permissions.remove("ada")
    yield* assertDenied([note(ada)])
  }).pipe(Effect.scoped, Effect.provide(served({ token, users, audit: true })))
)

it.live("the audit log tells apart the administrators of a dashboard, by the labels of their tokens", () =>
  Effect.gen(function* () {
    yield* fill
    for (const [who, action] of [
      ["first", "pause"],
      ["second", "resume"],
      ["root", "pause"]
    ] as const)
      yield* (yield* loggedIn(who))["Admin.changeQueue"]({ queue: "mails", action })
    assert.deepStrictEqual(
      (yield* audit.values({ limit: 1_000 })).map(({ administrator }) => administrator),
      ["ada", "bob", undefined]
    )
  }).pipe(
    Effect.scoped,
    Effect.provide(
      served({
        token: [Redacted.make("first", { label: "ada" }), Redacted.make("second", { label: "bob" }), token],
        audit: true
      })
    )
  )
)

it.live("a readOnly dashboard denies writes even to an administrator", () =>
  Effect.gen(function* () {
    const root = yield* Effect.andThen(fill, loggedIn("root"))
    assert.isFalse((yield* root["Admin.status"]()).mayWrite)
    const { session } = (yield* root["Admin.locks"]()).requests[0]!
    const end = root["Admin.endSession"]({ session: session! })
    yield* assertDenied([...changes(root, (yield* note(root)).version), end])
  }).pipe(Effect.scoped, Effect.provide(served({ token, readOnly: true })))
)

it.effect("two users can't share a token", () =>
  Effect.gen(function* () {
    const dashboard = Layer.provide(Dashboard.routes({ users: { ...users, bob: users.ada } }), [
      HttpRouter.layer,
      MemoryBackend.layer()
    ])
    assert.include((yield* Effect.flip(Layer.build(dashboard))).message, "the same token")
  }).pipe(Effect.scoped, Effect.provide(Logger.layer([])))
)

it("the dashboard works under a path, as a web handler, and in several processes with one secret", async ({
  onTestFinished
}) => {
  const start = (secret: string) => {
    const dashboard = Dashboard.routes({
      path: "/ops/weft",
      token,
      secret: Redacted.make(secret),
      names: ["shop.example"]
    })
    const { dispose, handler } = HttpRouter.toWebHandler(Layer.provide(dashboard, MemoryBackend.layer()), {
      disableLogger: true
    })
    onTestFinished(dispose)
    return (path: string, cookie = "", body?: string | URLSearchParams) =>
      handler(
        new Request(`https://shop.example${path}`, {
          headers: { host: "shop.example", cookie },
          ...(body && { method: "POST", body })
        })
      )
  }
  const [first, second, other] = [start("shared"), start("shared"), start("other")]
  assert.strictEqual((await first("/ops/weft")).headers.get("location"), "./weft/")
  assert.include(await (await first("/ops/weft/")).text(), 'action="login"')
  assert.strictEqual((await first("/dashboard.js")).status, 404)
  const entered = await first("/ops/weft/login", "", new URLSearchParams({ token: "root" }))
  assert.include(entered.headers.getSetCookie()[0], "; Secure")
  const cookie = entered.headers.getSetCookie()[0]!.split(";")[0]!
  const call = JSON.stringify({ _tag: "Request", id: "1", tag: "Admin.status", payload: null, headers: [] })
  assert.include(await (await second("/ops/weft/rpc", cookie, call)).text(), '"queues":[]')
  assert.strictEqual((await other("/ops/weft/rpc", cookie, call)).status, 401)
})
