/**
 * A server that is given an API serves only those collections. Its raw store is closed to all but administrators,
 * unless it has the option `rawStore`.
 */
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Redacted from "effect/Redacted"
import * as RpcClient from "effect/rpc/RpcClient"
import type * as RpcGroup from "effect/rpc/RpcGroup"
import * as Schema from "effect/Schema"
import { SocketServer } from "effect/socket/SocketServer"
import * as Stream from "effect/Stream"
import { describe, expect, it } from "vitest"
import { DJobs, DMap, Store, type StoreError } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import * as Permissions from "../../src/auth/Permissions.ts"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import { CatalogRpcs } from "../../src/protocol/CatalogRpcs.ts"
import { MemberRpcs } from "../../src/protocol/operators/MemberRpcs.ts"
import { StoreRpcs } from "../../src/protocol/store/StoreRpcs.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { oldestProtocol } from "../../src/protocol/connection/protocols.ts"
import { ada as ofAda, authority, bob as ofBob, server as ofServer } from "../support/certificates.ts"
import { mails } from "../support/flowModule.ts"
import { run } from "../support/served.ts"
import { serveHere } from "../support/serveHere.ts"

const [token, ada] = [Redacted.make("secret"), Redacted.make("ada's")]

const passwords = DMap.make("passwords", { key: Schema.String, value: Schema.String })
const payouts = DJobs.make("payouts", { value: Schema.Int, result: Schema.Int })
const spaceOf = (name: string) => StoreTupleSpace.make(name, { tuple: Schema.Tuple([Schema.String]) })

const exposedApi = {
  mails,
  board: spaceOf("board"),
  // Serving a query named "payouts" must not expose the job queue of the same name.
  size: ServerQuery.make("payouts", { payload: {}, success: Schema.Int, run: () => passwords.size }),
  broken: ServerQuery.make("broken", { payload: {}, success: Schema.Int, run: () => Effect.die("her hash") })
}
const remote = Collections.remote(exposedApi)

const serve = Effect.fnUntraced(function* (
  options: StoreServer.OptionsWithCollections = {},
  store: Layer.Layer<Backend> = MemoryBackend.layer()
) {
  const backend = Layer.succeedContext(yield* Layer.build(store))
  const server = yield* Layer.build(
    Layer.provide(StoreServer.layerWith(exposedApi, { port: 0, ...options }), Store.layer(backend))
  )
  const { address } = Context.get(server, SocketServer)
  const local = Effect.provideContext(yield* Layer.build(Store.layer(backend)))
  yield* local(
    Effect.andThen(
      passwords.set("ada", "her hash"),
      Permissions.permissions.set("ada", { write: ["*"], functions: ["*"] })
    )
  )
  return { local, at: `localhost:${"port" in address ? address.port : 0}` }
})

const refusal = { reason: { _tag: "Denied", message: expect.stringContaining("`rawStore` (--raw-store)") } }

const everything = { keys: [], ranges: [{ start: "", end: "\xff" }] }
const id = { client: "s", sequence: 1 }
const wipe = { _tag: "DeleteRange", start: "", end: "\xff" }
const payloads: Readonly<Record<string, unknown>> = {
  "Store.open": { protocol: oldestProtocol },
  "Store.read": { request: everything },
  "Store.readInChunks": { request: everything, ticket: "" },
  "Store.commit": { requests: [{ id, resolvedBelow: 0, base: 0, atMillis: 0, reads: [], ranges: [], writes: [wipe] }] },
  "Store.outcome": { id },
  "Store.raiseEpoch": { above: 0 },
  "Store.sql": { call: "awaitOpen" },
  "Store.problems": undefined,
  "Store.changes": { request: { from: 0, values: true } },
  "Members.remove": { id: "a" },
  "Members.transfer": {}
}
const raw: RpcGroup.RpcGroup<any> = StoreRpcs.merge(MemberRpcs, CatalogRpcs)

it("the sources define no RPC group that this file does not cover", () => {
  const sources = path.join(import.meta.dirname, "../../src")
  const groups = fs
    .globSync("**/*.ts", { cwd: sources })
    .filter((file) => /^(?! *\*).*RpcGroup\.make\(/m.test(fs.readFileSync(path.join(sources, file), "utf8")))
  // `plan.ts` makes the RPC group of an API, and `decoderDefects.ts` the client's variant of that group. Only the
  // dashboard serves `AdminRpcs`.
  expect(groups.map((file) => path.basename(file, ".ts")).toSorted()).toEqual([
    "AdminRpcs",
    "CatalogRpcs",
    "MemberRpcs",
    "StoreRpcs",
    "decoderDefects",
    "plan"
  ])
})

const transports = {
  TCP: (at: string, token?: Redacted.Redacted) => RemoteStore.layerConnection({ url: `weft://${at}`, token }),
  WebSockets: (at: string, token?: Redacted.Redacted) => RemoteStore.layerConnection({ url: `ws://${at}`, token })
}

describe.each(Object.entries(transports))("over %s", (_, connect) => {
  it.each([
    ["a caller without a token", {}, undefined],
    ["a user with all permissions", { token, users: { ada } }, ada]
  ])("a server refuses every call of the raw store to %s", (_, options, given) =>
    run(
      Effect.gen(function* () {
        const { at, local } = yield* serve(options)
        const connection = yield* Layer.build(connect(at, given))
        const client: any = yield* Effect.provideContext(RpcClient.make(raw, { flatten: true }), connection)
        for (const tag of raw.requests.keys()) {
          const sent: Effect.Effect<unknown, StoreError> | Stream.Stream<unknown, StoreError> = client(
            tag,
            payloads[tag]
          )
          const error = yield* Effect.flip(Stream.isStream(sent) ? Stream.runHead(sent) : sent)
          expect(error, tag).toMatchObject(refusal)
        }
        expect(yield* local(passwords.get("ada"))).toEqual(Option.some("her hash"))
        expect(
          yield* Effect.provide(
            remote.size({}),
            Collections.layerRemote(exposedApi).pipe(Layer.provide(connect(at, given)))
          )
        ).toBe(1)
      }) as Effect.Effect<void>
    )
  )
})

it("an administrator reaches the raw store, and others only with the option rawStore", () =>
  run(
    Effect.gen(function* () {
      const reads = Effect.fnUntraced(function* (
        options: StoreServer.OptionsWithCollections,
        client: Partial<RemoteStore.Options> = {}
      ) {
        const url = `${options.tls === undefined ? "weft" : "wefts"}://${(yield* serve(options)).at}`
        const read = Effect.provide(passwords.has("ada"), Store.layer(RemoteStore.layer({ ...client, url })))
        return yield* Effect.catch(read, (error) =>
          Effect.sync(() => {
            expect(error).toMatchObject(refusal)
            return false
          })
        )
      })
      const tls = { ...ofServer, ca: authority }
      expect(yield* reads({})).toBe(false)
      expect(yield* reads({}, { token })).toBe(false)
      expect(yield* reads({ rawStore: true })).toBe(true)
      expect(yield* reads({ token }, { token })).toBe(true)
      expect(yield* reads({ users: { ada } }, { token: ada })).toBe(false)
      expect(yield* reads({ users: { ada }, rawStore: true }, { token: ada })).toBe(true)
      expect(yield* reads({ tls, skipPermissions: true }, { tls: { ca: authority, ...ofAda } })).toBe(false)
      expect(yield* reads({ tls, admin: "ada" }, { tls: { ca: authority, ...ofAda } })).toBe(true)
      expect(yield* reads({ tls, admin: "ada" }, { tls: { ca: authority, ...ofBob } })).toBe(false)
    })
  ))

it("only an administrator sees the backend's problems, such as being nearly full", () =>
  run(
    Effect.gen(function* () {
      const [store, problems] = [MemoryBackend.make(), [{ level: "error", message: "It is nearly full" } as const]]
      const limited = { ...store, capabilities: { ...store.capabilities, problems: Effect.succeed(problems) } }
      const { at } = yield* serve({ rawStore: true, token, users: { ada } }, Layer.succeed(Backend, limited))
      const seenWith = (own: Redacted.Redacted) =>
        Effect.provide(
          Backend.use(({ capabilities }) => capabilities.problems!),
          RemoteStore.layer({ url: `weft://${at}`, token: own })
        )
      expect([yield* seenWith(token), yield* seenWith(ada)]).toEqual([problems, []])
    })
  ))

it("a flow of jobs can't refer to a queue outside the API", () =>
  run(
    Effect.gen(function* () {
      const { at, local } = yield* serve()
      const child = payouts.ref(yield* local(payouts.add(1)))
      const mail = yield* local(mails.add(1))
      const parent = payouts.ref(yield* local(payouts.add(2, { children: [mails.ref(mail)] })))
      yield* Effect.gen(function* () {
        for (const children of [[child], [payouts.ref("missing")], [mails.ref(mail), child]]) {
          expect(yield* Effect.flip(remote.mails.add(0, { children }))).toMatchObject(refusal)
          expect(yield* Effect.flip(remote.mails.addMany([{ value: 0 }, { value: 0, children }]))).toMatchObject(
            refusal
          )
        }
        expect(yield* Effect.flip(remote.mails.childrenOf(parent))).toMatchObject(refusal)
        const own = mails.ref(yield* remote.mails.add(0, { children: [mails.ref(mail)] }))
        expect(yield* remote.mails.get(mail)).toMatchObject({ value: { parents: [own] } })
        expect(yield* remote.mails.list("waiting")).toMatchObject([{ parents: [own] }])
      }).pipe(Effect.provide(Client.layer(exposedApi, `ws://${at}`)))
      expect(yield* local(payouts.get(child.id))).toMatchObject({ value: { parents: [] } })
    })
  ))

it("an administrator's flow may have children outside the API", () =>
  run(
    Effect.gen(function* () {
      const { at, local } = yield* serve({ token })
      const children = [payouts.ref(yield* local(payouts.add(1)))]
      yield* Effect.provide(remote.mails.add(0, { children }), Client.layer(exposedApi, `weft://${at}`, { token }))
      expect(yield* local(mails.counts)).toMatchObject({ blocked: 1 })
    })
  ))

it("collect and copyCollect refuse a target space outside the API", () =>
  run(
    Effect.gen(function* () {
      const { at, local } = yield* serve()
      const vault = spaceOf("vault")
      const claimed = { ...exposedApi, vault }
      const { board, vault: into } = Collections.remote(claimed)
      yield* local(Effect.andThen(exposedApi.board.out(["a"]), vault.out(["b"])))
      for (const move of [board.collect, board.copyCollect]) {
        const error = yield* Effect.flip(Effect.provide(move(["a"], into), Client.layer(claimed, `ws://${at}`)))
        expect(error.message).toContain('has no space "vault"')
      }
      expect(yield* local(vault.count(["a"]))).toBe(0)
    })
  ))

it("a caller without a token does not get the message of a defect", () =>
  run(
    Effect.gen(function* () {
      const messageOf = Effect.fnUntraced(function* (options: { readonly token?: Redacted.Redacted }) {
        const client = Client.layer(exposedApi, `ws://${(yield* serve(options)).at}`, options)
        return String(yield* Effect.catchDefect(Effect.provide(remote.broken({}), client), Effect.succeed))
      })
      expect(yield* messageOf({})).not.toContain("her hash")
      expect(yield* messageOf({ token })).toContain("her hash")
    })
  ))

describe("weft serve --module", () => {
  const module = ["--module", path.join(import.meta.dirname, "../support/flowModule.ts")]

  /** Returns the responses of the dashboard and of its RPCs, after a login with a token. */
  const visit = (url: string, token?: string) =>
    Effect.promise(async () => {
      const body = new URLSearchParams({ token: token ?? "" })
      const login = await fetch(`${url}/login`, { method: "POST", body, redirect: "manual" })
      const headers = { cookie: login.headers.get("set-cookie")?.split(";")[0] ?? "" }
      const status = JSON.stringify({ _tag: "Request", id: "1", tag: "Admin.status", payload: null, headers: [] })
      const responses = [
        await fetch(url, { headers }),
        await fetch(`${url}/rpc`, { method: "POST", headers, body: status })
      ]
      return Promise.all(responses.map(async (each) => [each.status, (await each.text()).includes("--raw-store")]))
    })
  const [shown, refused] = [
    [200, false],
    [403, true]
  ].map((each) => [each, each])

  it("shows its dashboard only to administrators, unless it has --raw-store", () =>
    run(
      Effect.gen(function* () {
        const folder = yield* Effect.acquireRelease(
          Effect.sync(() => fs.mkdtempSync(path.join(os.tmpdir(), "weft-"))),
          (made) => Effect.sync(() => fs.rmSync(made, { recursive: true }))
        )
        const users = path.join(folder, "users.tokens")
        fs.writeFileSync(users, "ada:hers\n")
        const anyone = [...module, "--allow-anyone"]
        expect(yield* visit((yield* serveHere({}, ...anyone)).httpUrl)).toEqual(refused)
        expect(yield* visit((yield* serveHere({}, ...anyone, "--raw-store")).httpUrl)).toEqual(shown)
        const made = yield* serveHere({}, ...module)
        expect(yield* visit(made.httpUrl, made.loginUrl!.split("=")[1])).toEqual(shown)
        const { httpUrl } = yield* serveHere({ WEFT_TOKEN: "secret" }, ...module, "--users", users)
        expect(yield* visit(httpUrl, "secret")).toEqual(shown)
        expect(yield* visit(httpUrl, "hers")).toEqual(refused)
      })
    ))

  it("exposes the raw store with --raw-store, and otherwise has metrics only for the module's queues", () =>
    run(
      Effect.gen(function* () {
        const measured = Effect.fnUntraced(function* (token: Redacted.Redacted | undefined, ...flags: Array<string>) {
          const { get, url } = yield* serveHere(token ? { WEFT_TOKEN: Redacted.value(token) } : {}, ...module, ...flags)
          yield* Effect.provide(
            Effect.all([mails.add(1), payouts.add(1)]),
            Store.layer(RemoteStore.layer({ url, token }))
          )
          const text = yield* get("/metrics")
          return ["mails", "payouts"].filter((name) => text.includes(name))
        })
        expect(yield* Effect.flip(measured(undefined))).toMatchObject(refusal)
        expect(yield* measured(token)).toEqual(["mails"])
        expect(yield* measured(undefined, "--raw-store")).toEqual(["mails", "payouts"])
      })
    ))
})
