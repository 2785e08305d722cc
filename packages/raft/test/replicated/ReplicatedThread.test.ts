/**
 * Tests `ReplicatedThread`, which runs a node of replicated objects in a worker thread. Also tests a `stepped` node,
 * which works only when its caller runs `node.step`.
 */
import { randomUUID } from "node:crypto"
import { once } from "node:events"
import { BroadcastChannel } from "node:worker_threads"
import { assert, describe, it } from "@effect/vitest"
import { Context, Effect, Fiber, Layer, Schema, Stream } from "effect"
import { LocalNetwork } from "../../src/LocalNetwork.ts"
import * as Objects from "../../src/Objects.ts"
import * as ReplicatedThread from "../../src/ReplicatedThread.ts"
import { startNode } from "../support/objects.ts"
import { objects, Taken } from "./threadObjects.ts"

const module = new URL("./nodeWorker.ts", import.meta.url)

class Cluster extends Context.Service<Cluster, ReplicatedThread.ReplicatedThread<typeof objects>>()("test/Cluster") {}

describe("a node in a thread", () => {
  it.live("has the API of a local node, replicates to another node, and stops with its scope", () =>
    Effect.gen(function* () {
      const a = Context.get(yield* Layer.build(ReplicatedThread.layer(Cluster, { module, objects })), Cluster)
      yield* a.objects.names.claim("ada")
      assert.deepStrictEqual(yield* Effect.flip(a.objects.names.claim("ada")), new Taken({ name: "ada" }))
      assert.deepStrictEqual([...(yield* a.objects.names.read())], [["ada", new Date(0)]])
      const sums = yield* Effect.forEach([1, 2, 3], a.objects.visits.add, { concurrency: 3 })
      assert.deepStrictEqual(sums, [1, 3, 6])
      assert.deepStrictEqual(yield* a.bestEffort.visits.add(0), { _tag: "Unconfirmed" })

      const seed = (yield* a.status).configuration.configuration.addresses["a"]!
      const b = yield* Effect.gen(function* () {
        const joined = yield* ReplicatedThread.make({ module, objects, argv: ["b", "127.0.0.1:0", seed] })
        assert.strictEqual(yield* joined.objects.visits.add(4), 10)
        assert.deepStrictEqual([yield* a.objects.visits.read(), yield* a.objects.visits.read("local")], [10, 10])
        assert.strictEqual((yield* Effect.flip(a.switchVersion(2))).reason._tag, "Refused")
        yield* Effect.eventually(joined.switchVersion(1))
        assert.strictEqual((yield* joined.status).codeVersion, 1)
        assert.strictEqual(yield* Effect.eventually(a.transfer("b")), "b")
        return joined
      }).pipe(Effect.scoped)
      yield* b.stopped
      assert.strictEqual((yield* Effect.flip(b.objects.visits.add(1))).reason._tag, "Stopped")
    })
  )

  it.live("fails its callers when it dies", () =>
    Effect.gen(function* () {
      const { objects: handles, stopped } = yield* ReplicatedThread.make({ module, objects })
      yield* Effect.andThen(handles.visits.add(1), handles.visits.read())
      assert.strictEqual((yield* Effect.flip(handles.names.endThread())).reason._tag, "OutcomeUnknown")
      assert.include((yield* Effect.flip(stopped)).message, "code 7")
      assert.strictEqual((yield* Effect.flip(handles.visits.read())).reason._tag, "Stopped")
      assert.strictEqual(yield* handles.visits.read("local"), 1)
    })
  )

  it.live("has a stream of changes, which fails when the thread dies", () =>
    Effect.gen(function* () {
      const { names, visits } = (yield* ReplicatedThread.make({ module, objects })).objects
      const pull = yield* Stream.toPull(visits.changes)
      assert.deepStrictEqual(yield* pull, [0])
      yield* visits.add(2)
      assert.deepStrictEqual(yield* pull, [2])
      yield* Effect.ignore(names.endThread())
      assert.include(String(yield* Effect.flip(pull)), "code 7")
    })
  )

  it.live("does not propose a command again whose caller is interrupted", () =>
    Effect.gen(function* () {
      const channel = new BroadcastChannel(randomUUID())
      yield* Effect.addFinalizer(() => Effect.sync(() => channel.close()))
      const network = (order: "cut off" | "heal") =>
        Effect.promise(() => {
          channel.postMessage(order)
          return once(channel, "message")
        })
      const outageWorker = new URL("./outageWorker.ts", import.meta.url)
      const thread = yield* ReplicatedThread.make({ module: outageWorker, objects, argv: [channel.name] })
      const { visits } = thread.objects
      yield* Effect.andThen(visits.add(1), network("cut off"))
      const leaving = yield* Effect.forkChild(visits.add(10), { startImmediately: true })
      // The thread answers in order, so the two commands get separate entries.
      yield* Effect.andThen(thread.status, Fiber.interrupt(leaving))
      const waiting = yield* Effect.forkChild(visits.add(100), { startImmediately: true })
      yield* Effect.all([thread.status, network("heal"), Fiber.join(waiting)])
      // An entry that is still being retried would take effect within these round trips.
      yield* Effect.replicateEffect(Effect.delay(visits.read(), 20), 12)
      assert.strictEqual(yield* visits.read(), 101)
    })
  )

  it.live("must have the same Schemas as the main thread", () =>
    Effect.gen(function* () {
      const error = yield* Effect.flip(ReplicatedThread.make({ module, objects: { visits: Objects.set(Schema.Int) } }))
      assert.include(error.message, "the same objects")
    })
  )

  it.live("says why it can't start", () =>
    Effect.gen(function* () {
      const error = yield* Effect.flip(ReplicatedThread.make({ module, objects, argv: ["a", "nowhere"] }))
      assert.include(error.message, "cannot listen on nowhere")
    })
  )
})

it.live("a stepped node changes its state only in a step, and needs no step to stop", () =>
  Effect.gen(function* () {
    const [transport, counter] = [new LocalNetwork(), { visits: Objects.counter }]
    const a = yield* startNode("a", counter, { transport })
    yield* startNode("b", counter, { transport })
    const { node, objects: stepped } = yield* startNode("c", counter, { transport, stepped: true })
    const stepUntil = <A, E>(request: Effect.Effect<A, E>) =>
      Effect.raceFirst(request, Effect.forever(Effect.delay(node.step, 2)))
    const leads = (id: string) => Effect.eventually(a.node.transfer(id))
    assert.strictEqual(yield* stepUntil(stepped.visits.add(1)), 1)
    yield* stepUntil(leads("a"))

    const waiting = yield* Effect.forkChild(stepped.visits.add(100))
    for (let i = 0; i < 5; i++) yield* a.objects.visits.add(1)
    assert.deepStrictEqual([yield* stepped.visits.read("local"), waiting.pollUnsafe()], [1, undefined])
    assert.strictEqual(yield* stepUntil(Fiber.join(waiting)), 106)

    // A leader transfers leadership when it stops.
    yield* stepUntil(leads("c"))
    yield* node.stop
    assert.strictEqual(yield* a.objects.visits.add(1), 107)
  })
)
