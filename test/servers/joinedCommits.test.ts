/**
 * Tests `withJoinedCommits`, a server's group commit: it joins the batches of its clients into one call to the store.
 * Each batch must have the replies and the effect that it would have had alone, and only its own errors.
 */
import { Array, Clock, Context, Effect, Exit, Fiber, Layer, Redacted, type Scope } from "effect"
import { expect, it } from "vitest"
import { Store } from "@weft/domain"
import { Backend, type Capabilities } from "@weft/domain/Backend"
import type { CommitRequest, Write } from "@weft/domain/core/commits/Commit"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import { commitUnknown, corrupt, unavailable } from "@weft/domain/internal/errors"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { chooseSeed, Prng } from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import { Sim } from "@weft/domain/testing/Sim"
import { BatchMaker, comparable } from "../../packages/domain/testing/backend/Histories.ts"
import { add, Client, contents, set } from "../../packages/domain/testing/backend/Law.ts"
import { Model } from "../../packages/domain/testing/backend/Model.ts"
import { permissions } from "../../packages/server/src/auth/Permissions.ts"
import * as RemoteStore from "../../packages/server/src/RemoteStore.ts"
import { withJoinedCommits } from "../../packages/server/src/serve/store/withJoinedCommits.ts"
import { run, serve } from "../../packages/server/test/support/served.ts"

type Requests = ReadonlyArray<CommitRequest>
type Replies = ReturnType<Backend["Service"]["commit"]>

const concurrently = { concurrency: "unbounded" } as const
const lost = Effect.fail(commitUnknown("lost", { client: "another", sequence: 0 }))

const test = (name: string, body: () => Generator<Effect.Effect<any, any, Scope.Scope>, void, never>) =>
  it(name, () => new Sim({ idleIterations: 1 }).run(Effect.scoped(Effect.gen(body))))

/** A store that makes one sync of 5 ms for each call, one after the other. `around` adds faults. */
const slowStore = (
  around: (call: Replies, requests: Requests) => Replies = (call) => call,
  durability: Capabilities["durability"] = "disk"
) => {
  const inner = MemoryBackend.make({ limits: { batchRequests: 24 } })
  let busyUntilMillis = 0
  const sync = Effect.flatMap(Clock.currentTimeMillis, (now) => {
    busyUntilMillis = Math.max(now, busyUntilMillis) + 5
    return Effect.sleep(busyUntilMillis - now)
  })
  const calls: Array<Requests> = []
  const commit = (requests: Requests) =>
    Effect.suspend(() => {
      calls.push(requests)
      return around(Effect.tap(inner.commit(requests), sync), requests)
    })
  return { calls, store: { ...inner, sync: undefined, commit, capabilities: { ...inner.capabilities, durability } } }
}

const setUp = Effect.fnUntraced(function* (...options: Parameters<typeof slowStore>) {
  const { calls, store } = slowStore(...options)
  const joined = yield* withJoinedCommits(store)
  const clients = Array.makeBy(16, (i) => new Client(joined, `${i}`))
  const start = (i: number, write: Write = add("n", 1)) =>
    Effect.forkChild(clients[i]!.write(write), { startImmediately: true })
  /** Starts the maximum number of calls in flight, so that the next batches wait. */
  const occupy = Effect.replicateEffect(start(0, add("busy", 1)), 4)
  return { calls, clients, joined, occupy, start }
})

test("random batches get the same replies as from a reference store that commits them one by one", function* () {
  const random = new Prng(chooseSeed())
  let saved = 0
  for (let history = 0; history < (isFullScale ? 3000 : 60); history++) {
    const { calls, joined } = yield* setUp()
    const [drawn, reference] = [new Model({}, 0), new Model({}, 0)]
    const maker = new BatchMaker(drawn, random.fork(), "h")
    // A request's `atMillis` identifies its batch.
    const batches = Array.makeBy(30, (atMillis) => {
      const batch = maker.nextBatch().map((request) => ({ ...request, atMillis }))
      drawn.commit(batch)
      return batch
    })
    const replies = yield* Effect.forEach(batches, (batch, i) => Effect.delay(joined.commit(batch), i), concurrently)
    for (const i of new Set(calls.flat().map(({ atMillis }) => atMillis)))
      expect(replies[i]!.map(comparable)).toEqual(reference.commit(batches[i]!).map(comparable))
    saved += batches.length - calls.length
  }
  expect(saved).toBeGreaterThan(500)
})

test("with lost calls and responses, a joined commit is applied once, and a refused one never", function* () {
  const random = new Prng(chooseSeed())
  const { clients, joined } = yield* setUp((call) =>
    random.pick([call, call, lost, Effect.andThen(call, lost), Effect.fail(unavailable("away"))])
  )
  const work = Effect.fnUntraced(function* (client: Client) {
    let count = 0
    for (let i = 0; i < 20; i++) {
      const commit = joined.commit([client.request(0, { writes: [add(client.name, 1)] })])
      const settled = Effect.catchReason(commit, "StoreError", "CommitUnknown", () => Effect.eventually(commit))
      if (yield* Effect.isSuccess(settled)) count++
    }
    expect(yield* contents(joined, client.name)).toEqual([count])
  })
  yield* Effect.forEach(clients, work, concurrently)
})

for (const [durability, perSync] of [
  ["disk", 7],
  ["quorum", 4],
  ["memory", 4]
] as const)
  test(`16 sequential clients average at least ${perSync} commits per call (${durability})`, function* () {
    const { calls, clients } = yield* setUp(undefined, durability)
    const work = (client: Client, i: number) =>
      Effect.replicateEffect(Effect.delay(client.write(add("n", 1)), 1 + i / 10), 40)
    yield* Effect.forEach(clients, work, concurrently)
    expect((16 * 40) / calls.length).toBeGreaterThanOrEqual(perSync)
  })

test("a lone client's batches and a large batch are sent immediately, unjoined", function* () {
  const { calls, occupy, start } = yield* setUp()
  yield* occupy
  yield* start(1)
  expect(calls.length).toBe(4)
  yield* start(2, set("large", "x".repeat(100_000)))
  expect(calls.map(({ length }) => length)).toEqual([1, 1, 1, 1, 1])
})

const writes = (requests: Requests, key: string) =>
  requests.some((request) => request.writes.some((write) => "key" in write && write.key === key))

for (const [name, fault] of Object.entries({
  refusal: Effect.fail(corrupt("bad")),
  loss: lost,
  defect: Effect.die("bad")
}))
  test(`a batch that causes a ${name} fails no other batch of its joined call`, function* () {
    const { calls, occupy, start } = yield* setUp((call, requests) => (writes(requests, "bad") ? fault : call))
    yield* occupy
    const exits = yield* Fiber.awaitAll([yield* start(1), yield* start(2, add("bad", 1)), yield* start(3)])
    expect([calls[4]!.length, ...exits.map(Exit.isSuccess)]).toEqual([3, true, false, true])
  })

test("TooOld after a joined call without a response becomes CommitUnknown, with the client's own id", function* () {
  const { clients, occupy } = yield* setUp((call, { length }) => (length > 1 ? lost : call))
  yield* occupy
  const some = clients.slice(1)
  const errors = yield* Effect.forEach(
    some,
    (client) => Effect.flip(client.commit({ writes: [add("n", 1)], base: 1e6 })),
    concurrently
  )
  expect(errors).toMatchObject(some.map(({ name }) => ({ reason: { _tag: "CommitUnknown", client: name } })))
})

test("an interrupt withdraws a waiting batch, but does not cancel a joined call in flight", function* () {
  const { joined, occupy, start } = yield* setUp()
  yield* occupy
  const [early, late, staying] = [yield* start(1, add("early", 1)), yield* start(2), yield* start(3)]
  yield* Fiber.interrupt(early)
  yield* Effect.delay(Fiber.interrupt(late), 7)
  yield* Fiber.join(staying)
  expect(yield* contents(joined, "early", "n")).toEqual([undefined, 2])
})

test("on a disk store, new batches wait while even a small joined call is in flight", function* () {
  const { calls, occupy, start } = yield* setUp()
  const first = yield* occupy
  yield* Effect.all([start(1), start(2), Fiber.awaitAll(first)])
  yield* Fiber.awaitAll([yield* start(3), yield* start(4)])
  expect(calls.map(({ length }) => length)).toEqual([1, 1, 1, 1, 2, 2])
})

test("a batch does not wait for calls that hang", function* () {
  const { occupy, start } = yield* setUp((call, requests) => (writes(requests, "busy") ? Effect.never : call))
  yield* occupy
  yield* Effect.timeout(Fiber.join(yield* start(1)), 300)
})

it("a server joins the batches of different users, and checks each user's own permissions", () =>
  run(
    Effect.gen(function* () {
      const names = Array.makeBy(8, (i) => `user${i}`)
      const key = encode(["total", true])
      const { calls, store } = slowStore((call) => Effect.delay(call, 20))
      const users = Object.fromEntries(names.map((name) => [name, Redacted.make(name)]))
      const backend = Layer.succeed(Backend, store)
      const grants = permissions.setMany(
        names.map((name, i) => [name, { read: [], write: i % 2 === 0 ? ["total"] : [] }])
      )
      yield* Effect.provide(grants, Store.layer(backend))
      const url = `weft://127.0.0.1:${yield* serve({ token: Redacted.make("admin"), users }, backend)}`
      const remotes = yield* Effect.forEach(names, (name) =>
        Effect.map(Layer.build(RemoteStore.layer({ url, token: users[name]! })), Context.get(Backend))
      )
      const clients = remotes.map((remote) => new Client(remote, "the same id for all"))
      const isMixed = (call: Requests) => writes(call, key) && call.some(({ seal }) => seal)
      let rounds = 0
      for (; rounds < 200 && !calls.some(isMixed); rounds++) {
        const replies = yield* Effect.forEach(
          clients,
          (client) => client.commitOne({ writes: [add(key, 1)] }),
          concurrently
        )
        expect(replies.map(({ _tag }) => _tag)).toEqual(names.map((_, i) => (i % 2 === 0 ? "Committed" : "Refused")))
      }
      expect([calls.some(isMixed), ...(yield* contents(store, key))]).toEqual([true, 4 * rounds])
    })
  ))
