/**
 * Tests the `Atoms` of a browser client against a real server. In the expected texts, "…" marks a waiting result.
 * `test/billing/portal.browser.test.ts` tests them with React in Chromium.
 */
import { once } from "node:events"
import { createServer, type RequestListener } from "node:http"
import type { AddressInfo } from "node:net"
import { RegistryContext, useAtomSet } from "@effect/atom-react"
import { assert, it } from "@effect/vitest"
import { Cause, Context, Effect, Layer, Schema } from "effect"
import { type AsyncResult, Atom, AtomRegistry } from "effect/reactivity"
import { SocketServer } from "effect/socket"
import { createElement } from "react"
import { renderToString } from "react-dom/server"
import { expectTypeOf } from "vitest"
import { DCounter, DMap, Store, type StoreError, Tx } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { until } from "@weft/domain/test/until"
import * as Api from "../../src/Api.ts"
import * as Atoms from "../../src/Atoms.ts"
import { copyOf } from "../../src/client/calls/copyOf.ts"
import * as Login from "../../src/Login.ts"
import * as Paging from "../../src/Paging.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { proxy } from "../support/connection.ts"

class Negative extends Schema.TaggedError<Negative>()("Negative", {}) {}

const { Int } = Schema
const api = {
  likes: Api.query("likes", { payload: { times: Int }, success: Int, error: Negative }),
  like: Api.fn("like", { payload: { by: Int }, success: Int, error: Negative }),
  feed: Api.query("feed", { payload: { reverse: Schema.Boolean, ...Paging.payload }, success: Paging.page(Int) }),
  post: Api.fn("post", { payload: { id: Int }, success: Schema.Void }),
  keys: Api.query("keys", { payload: { of: Schema.Record(Schema.String, Int) }, success: Schema.String }),
  me: Api.query("me", { payload: {}, success: Schema.String })
}

const blockingCount = 100
const likes = DCounter.make("likes")
const posts = DMap.make("posts", { key: Int, value: Int })
const login = Login.make({
  // A token is a user name, optionally followed by an expiry time.
  authenticate: ({ token = "" }) => {
    const [user, expiry = Infinity] = token.split(" ")
    return Effect.succeed(user ? { user, expiresAtMillis: Number(expiry) } : undefined)
  },
  permissions: { default: { functions: ["*"] } }
})
const served = Api.implement(api, {
  likes: ServerQuery.make("likes", {
    ...api.likes.options,
    run: ({ times }) =>
      Effect.flatMap(likes.get, (count) =>
        count < 0 ? new Negative() : Effect.as(Tx.check(count !== blockingCount), count * times)
      )
  }),
  like: ServerFunction.make("like", {
    ...api.like.options,
    run: ({ by }) => (by < 0 ? new Negative() : likes.addAndGet(by))
  }),
  feed: ServerQuery.make("feed", {
    ...api.feed.options,
    run: (range) =>
      Effect.map(posts.page({ ...range, limit: 2 }), (page) => ({ ...page, entries: page.entries.map(([id]) => id) }))
  }),
  post: ServerFunction.make("post", { ...api.post.options, run: ({ id }) => posts.set(id, id) }),
  keys: ServerQuery.make("keys", { ...api.keys.options, run: ({ of }) => Effect.succeed(Object.keys(of).join()) }),
  me: ServerQuery.make("me", { ...api.me.options, run: () => Effect.map(login.identity, ({ user }) => user) })
})

const textOf = (result: AsyncResult.AsyncResult<unknown, unknown>): string => {
  const error: any = result._tag === "Failure" && Cause.squash(result.cause)
  const text =
    result._tag === "Success" ? JSON.stringify(result.value) : (error.reason?._tag ?? error._tag ?? error.message)
  return `${text ?? ""}${result.waiting ? "…" : ""}`
}

const start = Effect.gen(function* () {
  const backend = Layer.succeedContext(yield* Layer.build(MemoryBackend.layer()))
  const server = yield* Layer.build(
    Layer.provide(StoreServer.layerWith(served, { port: 0, login }), Store.layer(backend))
  )
  const { address } = Context.get(server, SocketServer.SocketServer)
  const link = yield* proxy(() => ("port" in address ? address.port : 0))
  const local = Effect.provideContext(yield* Layer.build(Store.layer(backend)))
  const registry = Context.get(yield* Layer.build(AtomRegistry.layer), AtomRegistry.AtomRegistry)
  const user = { token: "ada" }
  const client = Atoms.make(api, `ws://127.0.0.1:${link.port}`, { credentials: Effect.sync(() => user.token) })

  /** Records what an atom tells its listener. */
  const watch = <A>(atom: Atom.Atom<A>, format: (value: A) => string) => {
    const texts: Array<string> = []
    registry.subscribe(atom, (value) => texts.push(format(value)), { immediate: true })
    return { texts, shows: (text: string) => until(() => texts.at(-1) === text) }
  }
  const like = client.mutation("like", {
    optimistic: ({ by }) => ({ likes: (count, { times }) => count + by * times })
  })
  return { client, like, link, local, registry, user, watch }
})

it.live("an optimistic update is replaced by the real result in one step, in all queries", () =>
  Effect.gen(function* () {
    const { client, like, registry, watch } = yield* start
    const both = Atom.make((get) => [1, 10].map((times) => textOf(get(client.query("likes", { times })))).join(" "))
    const [counts, result] = [watch(both, String), watch(like, textOf)]
    yield* counts.shows("0 0")
    counts.texts.length = 0
    for (const by of [1, 2, 3]) registry.set(like, { by })
    assert.strictEqual(counts.texts.at(-1), "6 60")
    yield* result.shows("6")
    assert.deepStrictEqual(counts.texts, ["1 10", "3 30", "6 60"])
  })
)

it.live("a mutation whose response is lost takes effect once, and its optimistic update stays visible", () =>
  Effect.gen(function* () {
    const { client, like, link, local, registry, watch } = yield* start
    const [count, result] = [watch(client.query("likes", { times: 1 }), textOf), watch(like, textOf)]
    const connection = watch(client.connection, String)
    yield* count.shows("0")
    link.swallowResponses()
    registry.set(like, { by: 1 })
    yield* until(local(likes.get), (stored) => stored === 1)
    link.cut()
    yield* result.shows("1")
    assert.deepStrictEqual([...new Set(count.texts)], ["…", "0", "1"])
    assert.deepStrictEqual(connection.texts, ["connecting", "connected", "reconnecting", "connected"])
  })
)

it.live("a mutation lists its own pending calls, and says which of them have left the page", () =>
  Effect.gen(function* () {
    const { client, like, link, registry, user, watch } = yield* start
    const pending = watch(like.pending, (calls) => calls.map(({ isSent, payload }) => `${payload.by} ${isSent}`).join())
    const others = watch(client.mutation("like").pending, String)
    const connection = watch(client.connection, String)
    yield* connection.shows("connected")
    link.swallowResponses()
    registry.set(like, { by: 1 })
    yield* pending.shows("1 true")
    user.token = ""
    link.cut()
    yield* connection.shows("denied")
    registry.set(like, { by: 2 })
    assert.strictEqual(pending.texts.at(-1), "1 true,2 false")
    user.token = "ada"
    yield* pending.shows("")
    assert.deepStrictEqual(others.texts, [""])
  })
)

/** Serves a logout route, and returns its URL. */
const siteThat = Effect.fnUntraced(function* (responds: RequestListener) {
  const site = createServer(responds)
  yield* Effect.addFinalizer(() => Effect.sync(() => site.close().closeAllConnections()))
  yield* Effect.promise(() => once(site.listen(0, "127.0.0.1"), "listening"))
  return `http://127.0.0.1:${(site.address() as AddressInfo).port}`
})

it.live("a logout ends if there is no session to end, but not after another refusal", () =>
  Effect.gen(function* () {
    const { client, registry, watch } = yield* start
    const [statuses, accepted] = [[403, 404, 401, 200], new Set<string | undefined>()]
    const logout = client.logout(
      yield* siteThat(({ headers }, response) => {
        accepted.add(headers.accept)
        response.writeHead(statuses.shift()!).end()
      })
    )
    const state = watch(logout, String)
    registry.set(logout, undefined)
    yield* Effect.andThen(state.shows("retrying"), state.shows("idle"))
    assert.deepStrictEqual([statuses, [...accepted]], [[200], ["application/json"]])
  })
)

it.live("a logout ends the connection that another tab has opened while the request was under way", () =>
  Effect.gen(function* () {
    const { client, registry, user } = yield* start
    const otherTab = Context.get(yield* Layer.build(Layer.fresh(AtomRegistry.layer)), AtomRegistry.AtomRegistry)
    const responses: Array<() => void> = []
    const logout = client.logout(yield* siteThat((_, response) => responses.push(() => response.end())))
    const me = client.query("me", {})
    const shows = (text: string) => until(() => textOf(otherTab.get(me)) === text)
    registry.set(logout, undefined)
    yield* until(() => responses.length > 0)
    // Node has no cookies, so this tab finds no note of the logout.
    otherTab.mount(me)
    yield* shows('"ada"')
    user.token = ""
    responses[0]!()
    yield* shows("Unauthenticated")
  })
)

it.live("a logout drops the pending calls of all tabs, and repeats its request until that succeeds", () =>
  Effect.gen(function* () {
    const { client, like, link, local, registry, user, watch } = yield* start
    const otherTab = Context.get(yield* Layer.build(Layer.fresh(AtomRegistry.layer)), AtomRegistry.AtomRegistry)
    const methods: Array<string | undefined> = []
    const site = yield* siteThat(async ({ method }, response) => {
      await Promise.all(calls)
      const hasFailed = methods.push(method) === 1
      // The old token lets the client in while the logout is not confirmed.
      user.token = hasFailed ? "ada" : ""
      response.writeHead(hasFailed ? 503 : 200).end()
    })
    const logout = client.logout(site)
    const [state, tabs] = [watch(logout, String), [registry, otherTab]]
    for (const tab of tabs) for (const atom of [logout, client.connection]) tab.mount<unknown>(atom)
    const allAre = (wanted: string) => until(() => tabs.every((tab) => tab.get(client.connection) === wanted))
    yield* allAre("connected")
    user.token = ""
    link.cut()
    yield* allAre("denied")
    const calls = tabs.map((tab) =>
      tab
        .get(like.promise)({ by: 1 })
        .catch(({ reason }) => reason._tag)
    )

    for (let click = 0; click < 2; click++) registry.set(logout, undefined)
    assert.deepStrictEqual(yield* Effect.promise(() => Promise.all(calls)), ["Closed", "Closed"])
    yield* state.shows("idle")
    yield* until(() => registry.get(client.connection) === "denied")
    assert.deepStrictEqual(state.texts, ["idle", "sending", "retrying", "idle"])
    // Both tabs repeat the request.
    assert.deepStrictEqual([[...new Set(methods)], yield* local(likes.get)], [["POST"], 0])
  })
)

it.live("a logout reaches the clients of its server and of its route, and no others", () =>
  Effect.gen(function* () {
    const { client, link, registry } = yield* start
    const site = yield* siteThat(() => {})
    const at = (path: string) => Atoms.make(api, `ws://127.0.0.1:${link.port}${path}`)
    const [stranger, sameRoute, sameServer] = [at("/staff"), at("/chat"), at("")]
    const states = [stranger.logout(`${site}/staff`), sameRoute.logout(site), sameServer.logout(`${site}/all`)]
    const isIdle = () => states.map((state) => registry.get(state) === "idle")
    assert.deepStrictEqual(isIdle(), [true, true, true])
    registry.set(client.logout(site), undefined)
    yield* until(() => !isIdle()[1] && !isIdle()[2])
    assert.isTrue(isIdle()[0])
  })
)

it.live("during a logout, queries load and calls fail, and the next client keeps only their count", () =>
  Effect.gen(function* () {
    const { client, like, local, registry, user, watch } = yield* start
    const responses: Array<() => void> = []
    const logout = client.logout(yield* siteThat((_, response) => responses.push(() => response.end())))
    const [me, result] = [watch(client.query("me", {}), textOf), watch(like, textOf)]
    const dropped = watch(client.droppedMutations, String)
    const heartbeat = client.mutation("like", { warnOnLeave: false })
    const own = client.runtime.fn(() => Api.remote(api).like({ by: 1 }))
    yield* me.shows('"ada"')
    for (const next of ["ada", "bob"]) {
      registry.set(logout, undefined)
      for (const mutation of [like, heartbeat]) registry.set(mutation, { by: 1 })
      registry.set(own, undefined)
      assert.deepStrictEqual(
        [me.texts.at(-1), result.texts.at(-1), textOf(registry.get(own))],
        ["…", "Closed", "Closed"]
      )
      yield* until(() => responses.length > 0)
      user.token = next
      responses.pop()!()
      yield* me.shows(`"${next}"`)
      assert.deepStrictEqual([result.texts.at(-1), dropped.texts.at(-1)], ["", next === "ada" ? "1" : "0"])
    }
    assert.strictEqual(yield* local(likes.get), 0)
  })
)

it.live("a failed call rolls back only its own optimistic update, and a later success does not hide the error", () =>
  Effect.gen(function* () {
    const { client, like, registry, watch } = yield* start
    const [count, result] = [watch(client.query("likes", { times: 1 }), textOf), watch(like, textOf)]
    yield* count.shows("0")
    for (const by of [-1, 5]) registry.set(like, { by })
    yield* result.shows("Negative")
    assert.deepStrictEqual([...new Set(count.texts)], ["…", "0", "-1", "4", "5"])
    registry.set(like, { by: 1 })
    yield* result.shows("6")
  })
)

it.live("overlapping calls of mutation.promise each get their own outcome", () =>
  Effect.gen(function* () {
    const { client, like, registry, watch } = yield* start
    const pending = watch(client.pendingMutations, String)
    const calls = [1, -1, 1].map((by) =>
      registry
        .get(like.promise)({ by })
        .catch(({ _tag }) => _tag)
    )
    assert.deepStrictEqual(yield* Effect.promise(() => Promise.all(calls)), [1, "Negative", 2])
    assert.deepStrictEqual(pending.texts, ["0", "1", "2", "3", "2", "1", "0"])
    assert.strictEqual(yield* yield* Effect.promise(() => registry.get(like.promiseExit)({ by: 1 })), 3)
  })
)

it.live("each promise of useAtomSet gets its own call's outcome, even across a runtime refresh", () =>
  Effect.gen(function* () {
    const { client, like, link, local, registry } = yield* start
    let call: (payload: { readonly by: number }) => Promise<number>
    const Button = () => void (call = useAtomSet(like, { mode: "promise" }))
    renderToString(createElement(RegistryContext, { value: registry }, createElement(Button)))
    const outcomeOf = (by: number) => call({ by }).catch((error) => (error.reason ?? error)._tag)
    assert.deepStrictEqual(yield* Effect.promise(() => Promise.all([1, -1, 1].map(outcomeOf))), [1, "Negative", 2])
    link.swallowResponses()
    const lost = outcomeOf(1)
    yield* until(local(likes.get), (stored) => stored === 3)
    registry.refresh(client.runtime)
    assert.strictEqual(yield* Effect.promise(() => lost), "CommitUnknown")
  })
)

it.live("a queued mutation is not affected by later changes to its payload object", () =>
  Effect.gen(function* () {
    const { like, registry } = yield* start
    const form = { by: 0 }
    const calls = [1, 10].map((by) => registry.get(like.promise)(Object.assign(form, { by })))
    form.by = 0
    assert.deepStrictEqual(yield* Effect.promise(() => Promise.all(calls)), [1, 11])
  })
)

it.live("query returns the same atom only for payloads with equal content and key order", () =>
  Effect.gen(function* () {
    const { client, registry } = yield* start
    const keys = (of: Record<string, number>) => client.query("keys", { of })
    const reused = { a: 1 }
    const atoms = [keys(reused), keys(Object.assign(reused, { b: 1 })), keys({ b: 1, a: 1 })]
    const results = yield* Effect.forEach(atoms, (atom) => AtomRegistry.getResult(registry, atom))
    assert.deepStrictEqual(results, ["a", "a,b", "b,a"])
    assert.strictEqual(keys({ a: 1 }), atoms[0])
  })
)

it("copyOf deep-copies a payload, but keeps class instances by reference", () => {
  const make = () => {
    const row = { at: new Date(1), bytes: Uint8Array.of(1), parents: [] as Array<unknown> }
    row.parents.push(row)
    return { row, byId: new Map([[1, row]]), chosen: new Set([row]) }
  }
  const form = make()
  const copy = copyOf(new Proxy(form, {}))
  form.row.at.setTime(2)
  form.row.bytes.fill(2)
  form.row.parents.pop()
  assert.deepStrictEqual(copy, make())
  const error = new Negative()
  assert.strictEqual(copyOf({ error }).error, error)
})

it.live("a call that a listener makes runs after the call that triggered the listener", () =>
  Effect.gen(function* () {
    const { client, like, registry, watch } = yield* start
    const count = client.query("likes", { times: 1 })
    yield* watch(count, textOf).shows("0")
    const stop = registry.subscribe(count, () => {
      stop()
      registry.set(like, { by: 10 })
    })
    assert.strictEqual(yield* Effect.promise(() => registry.get(like.promise)({ by: 1 })), 1)
  })
)

it.live.each(["ada returns", "bob stays"])("a call never runs as another user: %s", (end) =>
  Effect.gen(function* () {
    const { client, like, link, local, registry, user, watch } = yield* start
    const connection = watch(client.connection, String)
    yield* connection.shows("connected")
    user.token = "bob"
    link.cut()
    yield* connection.shows("denied")
    const call = registry
      .get(like.promise)({ by: 1 })
      .catch(({ reason }) => reason._tag)
    if (end === "ada returns") user.token = "ada"
    else registry.refresh(client.runtime)
    yield* connection.shows("connected")
    const ended = [yield* Effect.promise(() => call), yield* local(likes.get)]
    assert.deepStrictEqual(ended, end === "ada returns" ? [1, 1] : ["Closed", 0])
  })
)

it.live("mutations with the same idempotency key apply their update and their write once", () =>
  Effect.gen(function* () {
    const { client, local, registry, watch } = yield* start
    const form = { id: "first" }
    const like = client.mutation("like", {
      idempotencyKey: () => form.id,
      optimistic: ({ by }) => ({ likes: (count) => count + by })
    })
    const [count, result] = [watch(client.query("likes", { times: 1 }), textOf), watch(like, textOf)]
    yield* count.shows("0")
    for (const by of [1, 1]) registry.set(like, { by })
    yield* result.shows("1")
    assert.deepStrictEqual([...new Set(count.texts)], ["…", "0", "1"])

    // As after a reload. The call waits for its client, and keeps the key that it had.
    registry.refresh(client.runtime)
    registry.set(like, { by: 1 })
    form.id = "second"
    yield* result.shows("1")
    assert.strictEqual(yield* local(likes.get), 1)
    registry.set(like, { by: 1 })
    yield* result.shows("2")
  })
)

it.live("an optimistic update stays visible while its query is blocked, unless its call fails", () =>
  Effect.gen(function* () {
    const { client, like, local, registry, watch } = yield* start
    const [count, result] = [watch(client.query("likes", { times: 1 }), textOf), watch(like, textOf)]
    yield* count.shows("0")
    registry.set(like, { by: blockingCount })
    yield* result.shows("100")
    registry.set(like, { by: -1 })
    yield* result.shows("Negative")
    yield* local(likes.add(1))
    yield* count.shows("101")
    assert.deepStrictEqual(count.texts, ["…", "0", "100", "100…", "99…", "100…", "101"])
  })
)

it.live("a query recovers from its own error, and from an optimistic update that throws", () =>
  Effect.gen(function* () {
    const { client, local, registry, watch } = yield* start
    const count = watch(client.query("likes", { times: 1 }), textOf)
    yield* local(likes.add(-1))
    yield* count.shows("Negative")
    yield* local(likes.add(1))
    yield* count.shows("0")
    const broken = client.mutation("like", { optimistic: () => ({ likes: () => assert.fail("broken") }) })
    registry.set(broken, { by: 1 })
    assert.strictEqual(count.texts.at(-1), "broken")
    yield* count.shows("1")
  })
)

it.live("a list loads more, stays live, and shows an optimistic entry once", () =>
  Effect.gen(function* () {
    const { client, local, registry, watch } = yield* start
    yield* local(posts.setMany([1, 2, 3].map((id) => [id, id])))
    const feed = client.pages("feed", { reverse: true })
    const list = watch(feed, textOf)
    const count = watch(client.query("likes", { times: 1 }), textOf)
    const page = (entries: Array<number>, hasMore: boolean) => JSON.stringify({ entries, hasMore })
    yield* list.shows(page([3, 2], true))
    registry.set(feed, undefined)
    yield* list.shows(page([3, 2, 1], false))
    assert.deepStrictEqual(list.texts, ["…", page([3, 2], true), `${page([3, 2], true)}…`, page([3, 2, 1], false)])

    yield* local(likes.add(1))
    yield* count.shows("1")
    assert.lengthOf(list.texts, 4, "a change of another query does not render the list")

    const post = client.mutation("post", { optimistic: ({ id }) => ({ feed: (ids) => [id, ...ids] }) })
    const result = watch(post, ({ _tag }) => _tag)
    registry.set(post, { id: 4 })
    yield* result.shows("Success")
    assert.deepStrictEqual([...new Set(list.texts.slice(4))], [page([4, 3, 2, 1], false)])
    yield* local(Tx.transact(Effect.andThen(posts.remove(1), posts.set(5, 5))))
    yield* list.shows(page([5, 4, 3, 2], false))
  })
)

it.live("a refresh of the runtime logs in again, and forgets what the previous user saw", () =>
  Effect.gen(function* () {
    const { client, like, registry, user, watch } = yield* start
    const result = watch(like, textOf)
    registry.set(like, { by: 1 })
    yield* result.shows("1")
    const [me, connection] = [watch(client.query("me", {}), textOf), watch(client.connection, String)]
    const logIn = (name: string) => {
      user.token = name
      registry.refresh(client.runtime)
      assert.deepStrictEqual([me.texts.at(-1), result.texts.at(-1)], ["…", ""])
    }
    yield* me.shows(`"ada"`)
    logIn("")
    yield* connection.shows("denied")
    yield* me.shows("Unauthenticated")
    logIn("bob")
    yield* me.shows(`"bob"`)
    yield* connection.shows("connected")
  })
)

it.live("queries resume when the same user has logged in again", () =>
  Effect.gen(function* () {
    const { client, link, user, watch } = yield* start
    const [me, connection] = [watch(client.query("me", {}), textOf), watch(client.connection, String)]
    yield* me.shows(`"ada"`)
    user.token = ""
    link.cut()
    yield* me.shows("Unauthenticated")
    user.token = "ada"
    yield* me.shows(`"ada"`)
    assert.deepStrictEqual(connection.texts, ["connecting", "connected", "reconnecting", "denied", "connected"])
  })
)

it.live("a client whose login is denied shows no stale result", () =>
  Effect.gen(function* () {
    const { client, link, user, watch } = yield* start
    const both = Atom.make((get) => `${get(client.connection)} ${textOf(get(client.query("me", {})))}`)
    const page = watch(both, String)
    yield* page.shows(`connected "ada"`)
    user.token = ""
    link.cut()
    yield* page.shows("denied Unauthenticated")
    assert.notInclude(page.texts, `denied "ada"`)
  })
)

it.live("a client stays connected while its login is renewed", () =>
  Effect.gen(function* () {
    // A slow machine may miss the renewal, and then gets a longer login.
    for (let millis = 1000; ; millis *= 2) {
      const { client, local, user, watch } = yield* start
      const expiry = Date.now() + millis
      user.token = `ada ${expiry}`
      const [count, connection] = [watch(client.query("likes", { times: 1 }), textOf), watch(client.connection, String)]
      yield* until(() => count.texts.length > 1)
      user.token = "ada"
      yield* until(() => Date.now() > expiry)
      yield* local(likes.add(1))
      yield* count.shows("1")
      if (connection.texts.join() === "connecting,connected" || millis > 30_000)
        return assert.deepStrictEqual(connection.texts, ["connecting", "connected"])
    }
  })
)

it.for(["/weft", "ws://127.0.0.1:1"])("a render on the server shows loading, and builds no connection to %s", (url) => {
  const [client, registry] = [Atoms.make(api, url), AtomRegistry.make()]
  const rendered = Atom.getServerValue(registry)
  assert.strictEqual(textOf(rendered(client.query("me", {}))), "…")
  assert.strictEqual(textOf(rendered(client.pages("feed", { reverse: true }))), "…")
  assert.strictEqual(textOf(rendered(client.mutation("like"))), "")
  assert.strictEqual(rendered(client.connection), "connecting")
  assert.strictEqual(rendered(client.pendingMutations), 0)
  assert.deepStrictEqual(rendered(client.mutation("like").pending), [])
  assert.strictEqual(rendered(client.logout("/logout")), "idle")
  assert.isFunction(rendered(client.mutation("like").promise))
  assert.isFalse(registry.getNodes().has(client.runtime))
  if (url === "/weft") assert.strictEqual(rendered(Atom.map(client.query("me", {}), textOf)), "…")
  registry.dispose()
})

it("Atoms.make has the types of the declarations, and a weft:// URL fails with InvalidInput", () => {
  const client = Atoms.make(api, "weft://host")
  const count = client.query("likes", { times: 1 })
  expectTypeOf(count).toEqualTypeOf<Atom.Atom<AsyncResult.AsyncResult<number, Negative | StoreError>>>()
  expectTypeOf<Parameters<typeof client.query>[0]>().toEqualTypeOf<"keys" | "likes" | "me">()
  expectTypeOf<Parameters<typeof client.pages>[0]>().toEqualTypeOf<"feed">()
  expectTypeOf<Parameters<typeof client.mutation>[0]>().toEqualTypeOf<"like" | "post">()
  const registry = AtomRegistry.make()
  assert.strictEqual(textOf(registry.get(count)), "InvalidInput")
  registry.dispose()
})
