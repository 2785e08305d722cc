/** In a program with several typed clients, each remote handle uses the connection of its own API. */
import { describe, expect, it } from "@effect/vitest"
import { Effect, Exit, Fiber, Layer, Option, Schema, type Scope, Stream } from "effect"
import { AtomRegistry } from "effect/reactivity"
import { Coordination, DCounter, DJobs, DMap, DQueue, DTopic, Lock } from "@weft/domain"
import type { StoreError } from "@weft/domain/StoreError"
import { Collections } from "@weft/server"
import * as Api from "@weft/server/Api"
import * as Atoms from "@weft/server/Atoms"
import * as RemoteStore from "@weft/server/RemoteStore"
import * as Live from "@weft/server/Live"
import * as ServerQuery from "@weft/server/ServerQuery"
import { StoreTupleSpace } from "@weft/tuplespace"
import { serve } from "./twiceKit.ts"

const value = Schema.String
const settingsOf = () => DMap.make("settings", { key: value, value })

const service = () => {
  const settings = settingsOf()
  return {
    settings,
    queue: DQueue.make("queue", { value }),
    jobs: DJobs.make("jobs", { value }),
    topic: DTopic.make("topic", { value }),
    tuples: StoreTupleSpace.make("tuples", { tuple: Schema.Tuple([value]) }),
    locks: Lock.make("locks"),
    tools: Coordination.make(),
    size: ServerQuery.make("size", { payload: {}, success: Schema.Int, run: () => settings.size })
  }
}

describe("with two APIs whose members have the same names", () => {
  const [billing, shipping] = [service(), service()]
  const remote = Collections.remote(billing)
  type Row = Effect.Effect<unknown, unknown, any>
  const thenRead = (call: Row, read: Row) => ({ call, read })
  const write = remote.settings.set("k", "v")

  /** `call` uses billing's handles. `read` then looks at billing's store, and returns 1 if the call has arrived there. */
  const rows: Record<string, { readonly call: Row; readonly read: Row }> = {
    call: thenRead(write, billing.settings.size),
    update: thenRead(
      Effect.andThen(
        write,
        remote.settings.update("k", () => "w")
      ),
      billing.settings.size
    ),
    stream: thenRead(Effect.andThen(write, Stream.runHead(remote.size.live({}))), billing.settings.size),
    "leased item": thenRead(
      Effect.andThen(
        remote.queue.offer("a"),
        remote.queue.process(() => write)
      ),
      billing.settings.size
    ),
    job: thenRead(
      Effect.andThen(
        remote.jobs.add("a"),
        remote.jobs.process((_, run) => Effect.andThen(run.progress(1), write))
      ),
      billing.settings.size
    ),
    subscription: thenRead(
      Effect.flatMap(Effect.tap(remote.topic.subscribe("s"), remote.topic.publish("a")), (it) =>
        it.process(() => write)
      ),
      billing.settings.size
    ),
    "leased tuple": thenRead(
      Effect.flatMap(Effect.andThen(remote.tuples.out(["a"]), remote.tuples.takeLeased(["a"])), (it) =>
        Effect.andThen(it.done, write)
      ),
      billing.settings.size
    ),
    lock: thenRead(
      Effect.flatMap(remote.locks.write("/a").scoped, (held) =>
        Effect.andThen(held.downgrade({ read: ["/a"] }), held.guard(write))
      ),
      Effect.map(billing.locks.status, (all) => all.filter(({ path }) => String(path).includes("a")).length)
    ),
    permit: thenRead(
      remote.tools.semaphore("s", { permits: 2 }).take().scoped,
      billing.tools.semaphore("s", { permits: 2 }).available
    )
  }

  // Shipping's client reaches no server. So a call, a session or a release that uses it fails or never ends.
  const nowhere = Collections.layerRemote(shipping).pipe(
    Layer.provide(RemoteStore.layerConnection({ url: "ws://127.0.0.1:1" }))
  )

  it.live.each(Object.entries(rows))(
    "a remote %s uses the connection of its own API",
    ([, { call, read }]) =>
      Effect.gen(function* () {
        const { client, local } = yield* serve(billing)
        const both = yield* Layer.build(Layer.merge(client, nowhere))
        yield* Effect.provideContext(call, both)
        expect(yield* local(read)).toBe(1)
      }) as Effect.Effect<void, unknown, Scope.Scope>
  )

  it.live("a job's run and a held lock keep their connection where another client of the API is provided", () =>
    Effect.gen(function* () {
      const [first, second] = [yield* serve(billing), yield* serve(billing)]
      const { jobs, locks } = Collections.remote({ jobs: billing.jobs, locks: billing.locks })
      const inSecond = Effect.provide(second.clientOf(billing))
      const work = Effect.gen(function* () {
        yield* jobs.add("a")
        yield* jobs.process((_, run) => inSecond(run.complete()))
        expect(yield* first.local(billing.jobs.counts)).toMatchObject({ active: 0, waiting: 0 })
        yield* inSecond((yield* locks.read("/a").scoped).upgrade({ write: ["/a"] }))
        expect(yield* first.local(billing.locks.read("/a").withLockIfFree(Effect.void))).toEqual(Option.none())
      })
      yield* Effect.provide(
        Effect.scoped(work),
        first.clientOf({ jobs: billing.jobs, locks: billing.locks, queue: billing.queue })
      )
    })
  )

  it.live("a subscription keeps its connection where another client of the API is provided", () =>
    Effect.gen(function* () {
      const [first, second] = [yield* serve(billing), yield* serve(billing)]
      const subscribed = (text: string) => Effect.tap(remote.topic.subscribe("s"), remote.topic.publish(text))
      const reader = yield* Effect.provideContext(subscribed("ours"), yield* Layer.build(first.client))
      const handled = Effect.andThen(
        subscribed("theirs"),
        reader.process(({ value }) => remote.settings.set("k", value))
      )
      yield* Effect.provide(Effect.andThen(handled, reader.remove), second.client)
      expect(yield* second.local(billing.settings.values())).toEqual(["ours"])
      expect(yield* first.local(billing.topic.subscriptions)).toEqual([])
    })
  )

  it.live("live queries and atoms use the client of their own API", () =>
    Effect.gen(function* () {
      const [ours, theirs] = [yield* serve(billing), yield* serve(shipping)]
      yield* ours.local(billing.settings.set("k", "v"))
      const inBoth = Effect.provideContext(yield* Layer.build(Layer.merge(ours.client, theirs.client)))
      expect(yield* inBoth(Stream.runHead(remote.size.live({})))).toEqual(Option.some(1))

      expect((yield* Effect.flip(inBoth(Live.client))).message).toContain("Live.clientOf(query)")
      const live = yield* inBoth(Live.clientOf(remote.size))
      live.subscribe(remote.size.with({}))
      yield* inBoth(remote.settings.set("l", "v"))
      expect(live.snapshot().get(remote.size.with({}))).toEqual(Exit.succeed(2))

      const registry = AtomRegistry.make()
      yield* Effect.addFinalizer(() => Effect.sync(() => registry.dispose()))
      const sizes = [
        Atoms.make(Api.of(billing), ours.webSocketUrl),
        Atoms.make(Api.of(shipping), theirs.webSocketUrl)
      ].map((atoms) => Effect.forkChild(AtomRegistry.getResult(registry, atoms.query("size", {}))))
      expect(yield* Effect.flatMap(Effect.all(sizes), Fiber.joinAll)).toEqual([2, 0])

      const other = Collections.remote({ size: shipping.size }).size.with({})
      expect(String(yield* Effect.flip(live.snapshot().get(other)!))).toContain("Use Live.clientOf")
    })
  )
})

describe("which client gets a write", () => {
  const settings = settingsOf()
  const invoices = DCounter.make("invoices")
  const billing = { settings, invoices }
  const shipping = { settings: settingsOf(), parcels: DCounter.make("parcels") }
  const sharing = { settings, parcels: shipping.parcels }
  const declared = { settings: Api.map("settings", { key: value, value }) }
  const twin = Api.implement(declared, { settings: settingsOf() })
  Api.implement(declared, billing)

  /**
   * Each row has the API of the handle, the APIs of the outer and the inner client, and which client gets the write or
   * what the error says.
   */
  const rows: Record<string, readonly [{ readonly settings: typeof settings }, object | undefined, object, string]> = {
    "its API is the outer one": [billing, billing, shipping, "outer"],
    "its API is the inner one": [billing, shipping, billing, "inner"],
    "nested clients of one API": [billing, billing, billing, "inner"],
    "both APIs have its collection": [billing, billing, sharing, "outer"],
    "equal APIs": [billing, billing, { ...billing }, "outer"],
    "some members of an API": [{ settings }, billing, shipping, "outer"],
    "a client of some members": [billing, { settings }, shipping, "outer"],
    "declarations of its API": [billing, Api.of(billing), shipping, "outer"],
    "declarations that its API implements": [billing, declared, shipping, "outer"],
    "only another API that implements its declarations": [billing, undefined, twin, "refused"],
    "only an API with the same names": [
      billing,
      undefined,
      { settings: settingsOf(), invoices: DCounter.make("invoices") },
      "refused"
    ],
    "no client of its API": [billing, undefined, shipping, "refused"],
    "only an API that shares its collection": [billing, undefined, sharing, "refused"],
    "members of two APIs": [{ settings }, billing, sharing, "refused"]
  }

  it.live("the client whose API matches the handle gets it, or else the write fails", () =>
    Effect.gen(function* () {
      const servers = { outer: yield* serve(billing), inner: yield* serve(billing) }
      for (const [name, [api, outer, inner, expected]] of Object.entries(rows)) {
        const write = Effect.provide(Collections.remote(api).settings.set(name, "v"), servers.inner.clientOf(inner))
        const all = outer === undefined ? write : Effect.provide(write, servers.outer.clientOf(outer))
        const error = yield* Effect.match(all, {
          onSuccess: () => undefined,
          onFailure: (it: StoreError) => it.message
        })
        const holders = yield* Effect.filter(["outer", "inner"] as const, (it) => servers[it].local(settings.has(name)))
        expect(holders, name).toEqual(expected in servers ? [expected] : [])
        if (expected === "refused") expect(error).toMatchSnapshot(name)
        else expect(error, name).toBeUndefined()
      }
    })
  )

  it.live("a service may keep `Remote`, and provide it under another client of the API", () =>
    Effect.gen(function* () {
      const [kept, other] = [yield* serve(billing), yield* serve(billing)]
      const connection = yield* Effect.provideContext(Collections.Remote, yield* Layer.build(kept.client))
      const write = Effect.provideService(
        Collections.remote(billing).settings.set("k", "v"),
        Collections.Remote,
        connection
      )
      yield* Effect.provide(write, other.client)
      expect([yield* kept.local(settings.size), yield* other.local(settings.size)]).toEqual([1, 0])
    })
  )
})
