/** Subscribers of one live query share its runs and its encoding, but none gets a result that is meant for another. */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Layer from "effect/Layer"
import * as Redacted from "effect/Redacted"
import * as RpcServer from "effect/rpc/RpcServer"
import * as Schema from "effect/Schema"
import * as SchemaGetter from "effect/SchemaGetter"
import * as Stream from "effect/Stream"
import { expect, expectTypeOf, it } from "vitest"
import { DMap, Store, Tx } from "@weft/domain"
import { until } from "@weft/domain/test/until"
import { currentRemote } from "../../src/client/Remote.ts"
import * as Collections from "../../src/Collections.ts"
import { maxPushes } from "../../src/protocol/connection/pushes.ts"
import { liveTag, maxLiveQueries } from "../../src/protocol/live/liveFrames.ts"
import { permissions, User } from "../../src/Permissions.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"
import { listen, protocol } from "../support/connection.ts"
import { run } from "../support/served.ts"
import { world } from "./world.ts"

const Message = Schema.Struct({ n: Schema.Int, from: Schema.String, text: Schema.String })
const messages = DMap.make("messages", { key: Schema.Tuple([Schema.String, Schema.Int]), value: Message })
const messageOf = (n: number) => ({ n, from: `user ${n % 97}`, text: "x".repeat(60) })
const say = (room: string, n: number) => messages.set([room, n], messageOf(n))
const last = (room: string) => messages.values({ prefix: [room], reverse: true, limit: 50 })

const users = { ada: Redacted.make("a"), bob: Redacted.make("b") }

const chat = Effect.fnUntraced(function* (options: Parameters<typeof world>[1] = {}) {
  const counts = { runs: 0, encodings: 0 }
  const encode = SchemaGetter.transform((list: ReadonlyArray<typeof Message.Type>) => {
    counts.encodings++
    return list
  })
  const List = Schema.Array(Message)
  const success = List.pipe(Schema.decodeTo(List, { decode: SchemaGetter.passthrough(), encode }))
  const all = {
    latest: ServerQuery.make("latest", {
      payload: { room: Schema.String },
      success,
      // On a slow machine, a new subscriber would cause another run.
      lifetime: Infinity,
      run: ({ room }) => {
        counts.runs++
        return last(room)
      }
    }),
    hanging: ServerQuery.make("hanging", { payload: { name: Schema.String }, success, run: () => Effect.never }),
    /** Reads the user's identity only once the lobby has a message, and catches any failure of that read. */
    mine: ServerQuery.make("mine", {
      payload: {},
      success,
      run: () =>
        Effect.flatMap(last("lobby"), (lobby) =>
          lobby.length === 0
            ? last("public")
            : Effect.catchCause(
                Effect.flatMap(User, (user) => last(user)),
                () => last("public")
              )
        )
    })
  }
  const made = yield* world(all, options)
  yield* made.local(permissions.setMany(Object.keys(users).map((user) => [user, { functions: ["*"] }] as const)))
  yield* made.local(Effect.forEach(Array.from({ length: 50 }), (_, n) => say("hall", n)))
  const remote = Collections.remote(all)
  return { ...made, counts, remote, hall: remote.latest.with({ room: "hall" }) }
})

it.each([false, true])(
  "a write runs and encodes a query once for all users, and sends each what is new (audit: %s)",
  (audit) =>
    run(
      Effect.gen(function* () {
        const { client, counts, hall, local } = yield* chat({ users, audit })
        const subscribers = yield* Effect.forEach(Array.from({ length: 12 }), (_, i) =>
          client({ token: i % 2 ? users.ada : users.bob })
        )
        for (const { follow } of subscribers) yield* follow(hall)
        expect(counts).toEqual({ runs: 1, encodings: 1 })
        const before = subscribers.map(({ link }) => link.received)
        for (let n = 50; n < 70; n++) {
          yield* local(say("hall", n))
          yield* until(() => subscribers.every(({ valueOf }) => valueOf(hall)?.[0]?.n === n))
        }
        expect(counts).toEqual({ runs: 21, encodings: 21 })
        for (const [i, { link, valueOf }] of subscribers.entries()) {
          expect(valueOf(hall)).toEqual(yield* local(last("hall")))
          // The limit is twice the bytes that a plain WebSocket would need for the new message.
          expect((link.received - before[i]!) / 20).toBeLessThan(2 * (JSON.stringify([messageOf(60)]).length + 2))
        }
      })
    )
)

it("a shared query that begins to read the identity runs for each subscriber from then on", () =>
  run(
    Effect.gen(function* () {
      const { client, local, remote } = yield* chat({ users })
      const mine = remote.mine.with({})
      yield* local(Effect.all([say("public", 0), say("ada", 1), say("bob", 2)]))
      const seen: Array<Set<unknown>> = []
      const join = Effect.fnUntraced(function* (token: Redacted.Redacted) {
        const { follow, live, valueOf } = yield* client({ token })
        const own = new Set()
        seen.push(own)
        live.onSnapshot(() => void (live.snapshot().get(mine) && own.add(valueOf(mine)?.[0]?.n)))
        yield* follow(mine)
      })
      yield* Effect.forEach([users.ada, users.bob], join)
      yield* local(say("lobby", 9))
      yield* until(() => seen.every(({ size }) => size > 1))
      yield* Effect.forEach([users.bob, users.ada], join)
      expect(seen.map((own) => [...own])).toEqual([[0, 1], [0, 2], [2], [1]])
    })
  ))

it("a query whose payload Schema reads the identity runs for each subscriber", () =>
  run(
    Effect.gen(function* () {
      const decode = SchemaGetter.transformEffect((name: string) =>
        name === "me" ? Effect.orDie(User) : Effect.succeed(name)
      )
      const owner = Schema.String.pipe(Schema.decodeTo(Schema.String, { decode, encode: SchemaGetter.passthrough() }))
      const run = (payload: { owner: string }) => Effect.succeed(payload.owner)
      const all = { whose: ServerQuery.make("whose", { payload: { owner }, success: Schema.String, run }) }
      const { client, local } = yield* world(all, { users })
      const mine = Collections.remote(all).whose.with({ owner: "me" })
      for (const [user, token] of Object.entries(users)) {
        yield* local(permissions.set(user, { functions: ["*"] }))
        const { follow, valueOf } = yield* client({ token })
        yield* follow(mine)
        expect(valueOf(mine)).toBe(user)
      }
    })
  ))

it("the unsent results of a user's subscribers are bounded, also over TCP, and the largest backlog is dropped", () =>
  run(
    Effect.gen(function* () {
      const { client, hall, local } = yield* chat({ users, maxClientBytes: 640_000 })
      const { follow, use, valueOf } = yield* client({ token: users.ada }, "weft")
      yield* follow(hall)
      const { call, feed } = yield* use(currentRemote)
      const ended: Array<string> = []
      // One query never ends, so such a stream has no frame after its first.
      const stall = Effect.fnUntraced(function* (name: string, calls: number, refusals: number) {
        const answered = Array.from({ length: calls }, (_, i) => i)
        const added = Array.from({ length: refusals }, (_, id) => ({ id, tag: "unknown", payload: "{}" }))
        const opening = { name, added: [], answered: [0], minVersion: -1 }
        const next = yield* Stream.toPull(feed(`${liveTag(Store.key)}.open`, opening))
        yield* next
        yield* Effect.forkScoped(Effect.catch(next, () => Effect.sync(() => ended.push(name))))
        const change = (fields: object) =>
          call(`${liveTag(Store.key)}.change`, { name, added, answered, removed: [], ...fields })
        yield* change({ added: [{ id: -1, tag: "hanging", payload: JSON.stringify({ name }) }], answered: [] })
        yield* change({})
      })
      yield* stall("first", 0, 10)
      yield* stall("second", maxLiveQueries, 0)
      yield* stall("third", 6000, 0)
      yield* local(say("hall", 50))
      yield* until(() => valueOf(hall)?.[0]?.n === 50 && ended.length > 0)
      expect(ended).toEqual(["second"])
    })
  ))

it("each subscriber of a shared query needs permission, and sees nothing of the commit that revokes it", () =>
  run(
    Effect.gen(function* () {
      const { client, hall, local } = yield* chat({ users })
      const [ada, bob] = [yield* client({ token: users.ada }), yield* client({ token: users.bob })]
      // Bob subscribes first, so the shared query was started by the user who loses the permission.
      yield* Effect.andThen(bob.follow(hall), ada.follow(hall))
      const seen: Array<unknown> = []
      bob.live.onSnapshot(() => seen.push(bob.valueOf(hall)?.[0]?.n))
      yield* local(Tx.transact(Effect.andThen(say("hall", 50), permissions.remove("bob"))))
      const late = yield* client({ token: users.bob })
      yield* late.follow(hall)
      yield* until(() => seen.length > 0 && ada.valueOf(hall)?.[0]?.n === 50)
      expect(seen).toEqual([undefined])
      for (const { live } of [bob, late]) {
        const exit = live.snapshot().get(hall)!
        expect(Exit.isFailure(exit) && String(Cause.squash(exit.cause))).toContain('may not call "latest"')
      }
    })
  ))

it("a subscriber that stops reading delays no other, and later gets a short backlog and the newest result", () =>
  run(
    Effect.gen(function* () {
      const { client, counts, hall, local } = yield* chat()
      const [slow, fast] = [yield* client(), yield* client()]
      yield* Effect.andThen(slow.follow(hall), fast.follow(hall))
      for (const upstream of slow.link.upstreams) upstream.pause()
      let snapshots = 0
      slow.live.onSnapshot(() => snapshots++)
      for (let n = 50; n < 200; n++) {
        yield* local(say("hall", n))
        yield* until(() => fast.valueOf(hall)?.[0]?.n === n)
      }
      for (const upstream of slow.link.upstreams) upstream.resume()
      yield* until(() => slow.valueOf(hall)?.[0]?.n === 199)
      expect(slow.valueOf(hall)).toEqual(yield* local(last("hall")))
      // The first result was a push, too. One more frame waits for its acknowledgement, and the last one has the rest.
      expect(snapshots).toBe(maxPushes + 1)
      expect(counts.runs).toBe(151)
    })
  ))

it("a query stops when its last subscriber leaves, and each subscription counts towards maxCalls", () =>
  run(
    Effect.gen(function* () {
      const { client, counts, local, remote } = yield* chat({ maxCalls: 4 })
      const { follow, live, valueOf } = yield* client()
      const rooms = ["a", "b", "c", "d"].map((room) => remote.latest.with({ room }))
      const leave = live.subscribe(rooms[0]!)
      yield* until(() => valueOf(rooms[0]!) !== undefined)
      yield* follow(...rooms.slice(1))
      // The stream of frames is a call, too.
      expect(rooms.map((room) => valueOf(room))).toEqual([[], [], [], undefined])
      leave()
      yield* follow(remote.latest.with({ room: "e" }))
      expect([valueOf(rooms[0]!), valueOf(remote.latest.with({ room: "e" }))]).toEqual([undefined, []])
      const { runs } = counts
      yield* local(Effect.andThen(say("a", 1), say("e", 1)))
      yield* until(() => valueOf(remote.latest.with({ room: "e" }))?.length === 1)
      expect(counts.runs).toBe(runs + 1)
    })
  ))

it("functions and queries get the services of the server's Layer, and subscribers still share a run", () =>
  run(
    Effect.gen(function* () {
      class Rates extends Context.Service<Rates, { readonly next: () => number }>()("shop/Rates") {}
      const options = { payload: {}, success: Schema.Int, run: () => Rates.useSync(({ next }) => next()) }
      const all = {
        rate: ServerQuery.make("rate", { ...options, lifetime: "1 hour" }),
        quote: ServerFunction.make("quote", options)
      }
      const handlers = Collections.layerHandlers(all)
      expectTypeOf<Layer.Services<typeof handlers>>().toEqualTypeOf<Rates | Store>()
      let runs = 0
      const { client } = yield* Effect.provideService(world(all), Rates, { next: () => ++runs })
      const { quote, rate } = Collections.remote(all)
      const subscribers = [yield* client(), yield* client()] as const
      for (const { follow } of subscribers) yield* follow(rate.with({}))
      expect(subscribers.map(({ valueOf }) => valueOf(rate.with({})))).toEqual([1, 1])
      expect(yield* subscribers[0].use(quote({}))).toBe(2)
    })
  ))

it("a subscriber shares no runs if its connection provides an application service", () =>
  run(
    Effect.gen(function* () {
      const Tenant = Context.Reference("shop/Tenant", { defaultValue: () => "none" })
      const all = { tenant: ServerQuery.make("tenant", { payload: {}, success: Schema.String, run: () => Tenant }) }
      const handlers = Layer.succeedContext(
        yield* Layer.build(Layer.provide(Collections.layerHandlers(all), Store.layerMemory))
      )
      for (const tenant of ["a", "b"]) {
        const server = Layer.provide(RpcServer.layer(Collections.rpcs(all)), handlers)
        const port = yield* Effect.provideService(listen(server), Tenant, tenant)
        const client = yield* Layer.build(Layer.provide(Collections.layerRemote(all), protocol(port)))
        const next = yield* Effect.provideContext(Stream.toPull(Collections.remote(all).tenant.live({})), client)
        expect(yield* next).toEqual([tenant])
      }
    })
  ))
