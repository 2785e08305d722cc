/** Tests that a start which leases its own run (`start.ts`) keeps the promises of any other start. */
import { assert, describe, it } from "@effect/vitest"
import { Context, Effect, Fiber, Latch, Layer, Logger, Schema, type Scope } from "effect"
import { DurableDeferred } from "effect/workflow"
import { unavailable } from "../../../../src/backend/errors.ts"
import * as MemoryBackend from "../../../../src/backend/MemoryBackend.ts"
import * as Sessions from "../../../../src/data/sessions/Sessions.ts"
import * as Operation from "../../../../src/stm/operations/Operation.ts"
import { Store } from "../../../../src/stm/store/Store.ts"
import * as Tx from "../../../../src/stm/Tx.ts"
import * as WeftWorkflow from "../../../../src/work/workflows/WeftWorkflow.ts"
import { Sim } from "../../../../testing/Sim.ts"
import { openProcess } from "../../../support/FarStore.ts"
import { withoutReports } from "../../../support/withoutReports.ts"
import { executions, sleep, step, transactional } from "../../../support/workflows/support.ts"
import { inOrder, wait3s, type WorkflowCode } from "../laws.ts"
import { makeGauge, range } from "../scheduling/shop.ts"
import { Eager, EagerChild, type Node, type NodeOptions, noReply, openNode, type Payload } from "./nodes.ts"

const queue = executions.queue("Eager")
const soon = Effect.sleep(100)

const makeWorld = Effect.fnUntraced(function* () {
  const server = MemoryBackend.make()
  const log: Array<string> = []
  const logged = (text: string, millis = 0) =>
    step(
      text,
      Effect.andThen(
        Effect.sync(() => log.push(text)),
        Effect.sleep(millis)
      )
    )
  const { run } = yield* openProcess(server)
  const engine = yield* run(Layer.buildWithScope(WeftWorkflow.layer(), yield* Effect.scope))
  let warmUps = 0
  return {
    log,
    logged,
    /** Runs an effect in a process without workers. */
    elsewhere: <A, E>(self: Effect.Effect<A, E, any>) =>
      run(Effect.provideContext(self, engine as Context.Context<any>)),
    open: (body: (payload: Payload) => WorkflowCode, options?: NodeOptions) => openNode(server, body, options),
    /** Opens a node whose next start is eager, and guesses. By default, an execution logs its key. */
    openWarm: Effect.fnUntraced(function* (
      body: (payload: Payload) => WorkflowCode = ({ key }) => logged(key),
      options?: NodeOptions
    ) {
      const node = yield* openNode(server, body, options)
      while (node.eagerStarts < 5) yield* inOrder(node.execute(`warm ${warmUps++}`), Effect.sleep(20))
      node.eagerStarts = 0
      return node
    })
  }
})

const law = (
  name: string,
  body: (
    world: Effect.Success<ReturnType<typeof makeWorld>>
  ) => Generator<Effect.Effect<any, any, Scope.Scope>, void, never>
) =>
  it(name, () =>
    Effect.flatMap(makeWorld(), (world) => Effect.gen(() => body(world))).pipe(
      Effect.timeout("10 minutes"),
      Effect.scoped,
      withoutReports,
      Effect.provide(Logger.layer([])),
      (self) => new Sim().run(self)
    )
  )

const order = (...parts: ReadonlyArray<Effect.Effect<unknown, unknown, Scope.Scope>>) =>
  Effect.all(parts, { discard: true })

/** Runs rounds of concurrent executions, until a node that is alone has passed its trial (`Rivals.ts`). */
const passTrial = (node: Node) => {
  const round = (i: number) => Effect.forEach(range(2), (j) => node.execute(`warm ${i} ${j}`), { concurrency: 2 })
  return order(...range(40).map((i) => Effect.delay(round(i), 20)), wait3s)
}

describe("an eager run", () => {
  law("has the services of its worker, and outlives its caller", function* ({ log, logged, openWarm }) {
    const Who = Context.Reference("Who", { defaultValue: () => "nobody" })
    const body = () => Effect.flatMap(Who, (who) => inOrder(logged("begins", 500), logged(who)))
    const node = yield* openWarm(body, { services: Layer.succeed(Who, "worker") })
    yield* order(Effect.timeoutOption(Effect.provideService(node.execute("a"), Who, "caller"), 100), wait3s)
    assert.deepStrictEqual([node.eagerStarts, log], [1, ["begins", "worker"]])
  })

  law("gets its payload, and its caller the result, as the store has them", function* ({ elsewhere, openWarm }) {
    const [data, returned] = [{ list: [1] }, { list: [1] }]
    const node = yield* openWarm((it) => Effect.as(step("wait", soon), it.key === "a" ? it.data : returned))
    yield* node.start("a", { data })
    data.list.push(2)
    assert.deepStrictEqual(yield* elsewhere(Eager.execute({ key: "a", data: { list: [1] } })), { list: [1] })
    yield* soon
    const result = yield* node.execute("b")
    returned.list.push(2)
    assert.deepStrictEqual([node.eagerStarts, result], [2, { list: [1] }])
  })

  law("sees a signal from before its start", function* ({ elsewhere, openWarm }) {
    const Go = DurableDeferred.make("go", { success: Schema.String })
    const node = yield* openWarm(() =>
      DurableDeferred.into(Effect.succeed("late"), Go).pipe(Effect.andThen(DurableDeferred.await(Go)))
    )
    const token = yield* DurableDeferred.tokenFromPayload(Go, { workflow: Eager, payload: { key: "a" } })
    yield* elsewhere(DurableDeferred.succeed(Go, { token, value: "early" }))
    assert.deepStrictEqual([yield* node.execute("a"), node.eagerStarts], ["early", 1])
  })

  law("starts no step after an interrupt", function* ({ elsewhere, log, logged, openWarm }) {
    const node = yield* openWarm(() => inOrder(logged("first", 500), logged("second")))
    const id = yield* node.start("a")
    yield* order(soon, elsewhere(Eager.interrupt(id)), wait3s)
    assert.deepStrictEqual([node.eagerStarts, log], [1, ["first"]])
  })

  law("reports to a parent that has joined meanwhile", function* ({ logged, openWarm }) {
    const node = yield* openWarm(({ key }) =>
      key === "child" ? Effect.as(logged("work", 500), "done") : Eager.execute({ key: "child" })
    )
    yield* node.start("child")
    assert.deepStrictEqual([yield* node.execute("parent"), node.eagerStarts], ["done", 1])
  })

  law("leaves its caller waiting if it suspends", function* ({ openWarm }) {
    const node = yield* openWarm(() => Effect.as(sleep("nap", 5_000), "done"))
    assert.deepStrictEqual([yield* node.execute("a"), node.eagerStarts], ["done", 1])
  })

  law("waits for the end of an outage that began in its last step", function* ({ log, logged, openWarm }) {
    const begin = Effect.sync(() => log.push("run"))
    const node = yield* openWarm(() => inOrder(begin, logged("last", 200)))
    const result = yield* Effect.forkChild(node.execute("a"))
    yield* soon
    node.around = () => Effect.fail(unavailable("The store is down"))
    yield* Effect.sleep(1_000)
    node.around = (commit) => commit
    yield* Fiber.join(result)
    assert.deepStrictEqual([node.eagerStarts, log], [1, ["run", "last"]])
  })

  law("stores nothing after its lease is lost, and does not hold up its caller", function* ({ open, openWarm }) {
    const released = Latch.makeUnsafe()
    const node = yield* openWarm(() => step("work", Effect.as(Effect.uninterruptible(released.await), "paused")))
    const result = yield* Effect.forkChild(node.execute("a"))
    yield* soon
    node.around = (commit) => Effect.andThen(released.await, commit)
    yield* open(() => step("work", Effect.succeed("other")))
    assert.deepStrictEqual([yield* Effect.ensuring(Fiber.join(result), released.open), node.eagerStarts], ["other", 1])
    yield* wait3s
    assert.strictEqual(yield* node.execute("a"), "other")
  })
})

describe("a start", () => {
  law("in a transaction runs only after that has committed", function* ({ log, openWarm }) {
    const node = yield* openWarm()
    const inTransaction = (key: string, end: WorkflowCode) =>
      Effect.exit(node.run(Tx.transact(inOrder(Eager.execute({ key }, { discard: true }), soon, end))))
    yield* inTransaction("rolled back", Effect.fail("no"))
    yield* inTransaction(
      "committed",
      Effect.sync(() => log.push("commits"))
    )
    yield* wait3s
    assert.deepStrictEqual([node.eagerStarts, log.slice(log.lastIndexOf("commits"))], [0, ["commits", "committed"]])
    assert.notInclude(log, "rolled back")
  })

  law("of a key that another process has used starts nothing", function* ({ elsewhere, log, open, openWarm }) {
    const first = yield* open(() => Effect.succeed("first"))
    yield* order(elsewhere(Eager.execute({ key: "a" })), elsewhere(Eager.execute({ key: "b" })), first.stop)
    const node = yield* openWarm()
    assert.strictEqual(yield* node.execute("a"), "first")
    assert.include(String(yield* Effect.exit(node.execute("b", { data: 1 }))), "a different payload")
    yield* node.execute("c")
    assert.deepStrictEqual([node.eagerStarts, log], [1, ["c"]])
  })

  const faults: Record<string, Node["around"]> = {
    "reply is lost": (commit) => Effect.andThen(commit, Effect.fail(noReply)),
    "request is lost": () => Effect.fail(noReply)
  }
  for (const [what, fault] of Object.entries(faults))
    law(`whose ${what} runs once`, function* ({ log, openWarm }) {
      const node = yield* openWarm()
      let isFaulty = false
      node.around = (commit, isEagerStart) => {
        isFaulty ||= isEagerStart
        return isFaulty ? fault(commit, true) : commit
      }
      const result = yield* Effect.forkChild(node.execute("a"))
      yield* Effect.sleep(3_000)
      node.around = (commit) => commit
      yield* Fiber.join(result)
      assert.deepStrictEqual([isFaulty, log], [true, ["a"]])
    })

  for (const [what, millis] of [
    ["soon", 500],
    ["too late for its caller", 8_000]
  ] as const)
    law(`whose caller is interrupted runs once, if its reply comes ${what}`, function* ({ log, openWarm }) {
      const node = yield* Effect.provideService(openWarm(), Sessions.Lease, 600_000)
      node.around = (commit, isEagerStart) => (isEagerStart ? Effect.tap(commit, Effect.sleep(millis)) : commit)
      yield* order(Effect.exit(Effect.timeoutOption(node.start("a"), 100)), Effect.sleep(millis), wait3s)
      assert.deepStrictEqual([node.eagerStarts, log], [1, ["a"]])
    })

  law("leaves its run to another worker if its own stops meanwhile", function* ({ log, logged, open, openWarm }) {
    const node = yield* Effect.provideService(openWarm(), Sessions.Lease, 600_000)
    yield* node.run(Effect.map(Sessions.current(Store), (session) => session.pin()))
    node.around = (commit, isEagerStart) => (isEagerStart ? Effect.tap(commit, Effect.sleep(500)) : commit)
    const result = yield* Effect.forkChild(node.execute("a"))
    yield* order(
      soon,
      node.stop,
      open(() => logged("other")),
      Fiber.join(result)
    )
    assert.deepStrictEqual([node.eagerStarts, log], [1, ["other"]])
  })

  law("whose reply takes longer than a lease repeats no step", function* ({ log, logged, open, openWarm }) {
    const node = yield* openWarm()
    node.around = (commit) => Effect.tap(commit, Effect.sleep("1 minute"))
    const started = yield* Effect.forkChild(node.start("a"))
    yield* order(
      soon,
      open(() => logged("other")),
      Fiber.join(started),
      wait3s
    )
    assert.deepStrictEqual([node.eagerStarts, log], [1, ["other"]])
  })

  law("that runs again keeps one slot", function* ({ elsewhere, openWarm }) {
    const { counted, gauge } = makeGauge()
    const node = yield* openWarm(() => counted("work"), { concurrency: 2 })
    const Go = DurableDeferred.make("go")
    const token = yield* DurableDeferred.tokenFromPayload(Go, { workflow: Eager, payload: { key: "a" } })
    // The signal makes the start's guess wrong.
    yield* order(
      passTrial(node),
      elsewhere(DurableDeferred.succeed(Go, { token, value: undefined })),
      node.execute("a")
    )
    yield* Effect.forEach(["b", "c"], (key) => node.execute(key), { concurrency: 2 })
    assert.strictEqual(gauge.most, 2)
  })

  law("returns before its run begins", function* ({ log, openWarm }) {
    const node = yield* openWarm()
    yield* order(
      Effect.map(node.start("a"), () => log.push("returned")),
      soon
    )
    assert.deepStrictEqual([node.eagerStarts, log], [1, ["returned", "a"]])
  })

  law("leases nothing under a session that has ended", function* ({ elsewhere, openWarm }) {
    const node = yield* openWarm()
    const { existsKey } = yield* node.run(Sessions.ofWorker(Store))
    yield* order(elsewhere(Operation.make(Store, "end", (tx) => tx.delete(existsKey))), node.execute("a"))
    assert.strictEqual(node.eagerStarts, 0)
  })
})

describe("a start waits for", () => {
  law("the end of a pause", function* ({ elsewhere, log, openWarm }) {
    const node = yield* openWarm()
    yield* order(elsewhere(queue.pause), node.start("a"), wait3s)
    assert.deepStrictEqual(log, [])
    yield* order(elsewhere(queue.resume), node.execute("a"))
  })

  law("the rate limit", function* ({ elsewhere, log, openWarm }) {
    const node = yield* openWarm()
    yield* elsewhere(queue.setLimits({ rateLimit: { max: 1, per: "1 minute" } }))
    yield* order(node.execute("a"), soon, node.start("b"), wait3s)
    assert.deepStrictEqual(log, ["a"])
  })

  const limits: Record<string, readonly [NodeOptions, unknown, WorkflowCode?]> = {
    "a slot": [{ concurrency: 2 }, undefined],
    maxActive: [{}, undefined, queue.setLimits({ maxActive: 2 })],
    "its group": [{}, { group: { key: "g", concurrency: 2 } }],
    "its open key": [{}, { open: { key: "k", max: 2 } }]
  }
  for (const [what, [options, scheduling, limit = Effect.void]] of Object.entries(limits))
    law(what, function* ({ elsewhere, openWarm }) {
      const { counted, gauge } = makeGauge()
      const node = yield* openWarm(() => counted("work"), options)
      yield* order(scheduling === undefined ? passTrial(node) : Effect.void, elsewhere(limit))
      yield* Effect.forEach(range(4), (i) => node.execute(`${i}`, { scheduling: scheduling ?? {} }), { concurrency: 4 })
      assert.strictEqual(gauge.most, 2)
    })

  law("a more urgent execution of which its worker has not heard", function* ({ elsewhere, log, openWarm }) {
    const node = yield* openWarm(undefined, { concurrency: 1 })
    node.beforeChange = Effect.sleep(500)
    yield* elsewhere(Eager.execute({ key: "urgent", scheduling: { priority: -1 } }, { discard: true }))
    yield* node.execute("a")
    assert.deepStrictEqual(log, ["urgent", "a"])
  })
})

describe("a child", () => {
  const child = (key: string, priority = 0) => Eager.execute({ key, scheduling: { priority } })
  const both = (...children: ReadonlyArray<WorkflowCode>) => Effect.all(children, { concurrency: 2, discard: true })

  law("starts eagerly, and is stopped with its parent", function* ({ elsewhere, log, logged, openWarm }) {
    const node = yield* openWarm(({ key }) =>
      key === "parent" ? both(child("a"), child("b")) : inOrder(logged(key, 1_500), logged("too late"))
    )
    yield* passTrial(node)
    node.eagerStarts = 0
    const id = yield* node.start("parent")
    yield* order(soon, elsewhere(Eager.interrupt(id)), wait3s)
    assert.deepStrictEqual([node.eagerStarts, log], [2, ["a", "b"]])
  })

  law("that is eager knows that it is a child, and so keeps its failed step for a resume", function* ({ openWarm }) {
    const node = yield* openWarm(({ key }) => (key === "parent" ? child("a") : step("work", Effect.fail("no"))))
    yield* passTrial(node)
    node.eagerStarts = 0
    yield* Effect.flip(node.execute("parent"))
    const ref = ["Eager", yield* Eager.executionId({ key: "a" })] as const
    assert.isDefined(yield* node.run(executions.entry(ref, "repair")))
    assert.strictEqual(node.eagerStarts, 2)
  })

  for (const [first, second] of [
    [child("late", 1), child("urgent")],
    [child("urgent"), child("late", 1)]
  ] as const)
    law("leaves the last slot to a more urgent sibling", function* ({ log, logged, openWarm }) {
      const body = ({ key }: Payload) => (key === "parent" ? both(first, second) : logged(key, 200))
      const node = yield* openWarm(body, { concurrency: 2 })
      yield* order(passTrial(node), node.start("parent"), Effect.sleep(150))
      assert.strictEqual(log[0], "urgent")
    })

  const neverEager: Record<string, WorkflowCode> = {
    "has an open key": Eager.execute({ key: "urgent", scheduling: { open: { key: "k" } } }),
    "is detached": Eager.execute({ key: "urgent" }, { discard: true, detached: true })
  }
  for (const [what, urgent] of Object.entries(neverEager))
    law(`leaves the last slot to a more urgent sibling that ${what}`, function* ({ log, logged, openWarm }) {
      const body = ({ key }: Payload) => (key === "parent" ? both(urgent, child("late", 1)) : logged(key, 200))
      const node = yield* openWarm(body, { concurrency: 2 })
      yield* order(passTrial(node), node.start("parent"), Effect.sleep(150))
      assert.strictEqual(log[0], "urgent")
    })

  law("is eager beside a more urgent sibling of another workflow", function* ({ logged, openWarm }) {
    const siblings = both(EagerChild.execute({ key: "urgent" }), child("late", 1))
    const node = yield* openWarm(({ key }) => (key === "parent" ? siblings : logged(key)))
    yield* passTrial(node)
    node.eagerStarts = 0
    yield* order(node.start("parent"), soon)
    assert.strictEqual(node.eagerStarts, 2)
  })

  law("is not eager in the transaction of a step", function* ({ log, logged, openWarm }) {
    const start = transactional("start", Eager.execute({ key: "a" }, { discard: true }))
    const node = yield* openWarm(({ key }) => (key === "parent" ? start : logged(key)))
    yield* passTrial(node)
    node.eagerStarts = 0
    yield* order(node.execute("parent"), wait3s)
    assert.deepStrictEqual([node.eagerStarts, log], [1, ["a"]])
  })
})

describe("under load", () => {
  /** `bodyOf` makes the code of each process, which counts its executions. */
  const makeCounts = (millis: number) => {
    const counts = [0, 0]
    const count = (i: number) => Effect.sync(() => counts[i]!++)
    return { counts, bodyOf: (i: number) => () => step("work", Effect.andThen(count(i), Effect.sleep(millis))) }
  }
  const executeAll = (node: Node) => Effect.forEach(range(24), (i) => node.execute(`${i}`), { concurrency: 8 })

  law("the starts of a process that is alone are eager", function* ({ openWarm }) {
    const node = yield* openWarm(makeCounts(20).bodyOf(0))
    yield* passTrial(node)
    node.eagerStarts = 0
    yield* executeAll(node)
    assert.strictEqual(node.eagerStarts, 24)
  })

  const bursts = (node: Node, count: number) => {
    const burst = (i: number) => Effect.forEach(range(34), (j) => node.execute(`${i} ${j}`), { concurrency: 34 })
    return order(...range(count).map((i) => Effect.delay(burst(i), 20)))
  }

  law("large bursts become eager after a few takes", function* ({ openWarm }) {
    const node = yield* openWarm(() => Effect.void)
    yield* bursts(node, 10)
    assert.isAtLeast(node.eagerStarts, 34 + 9)
  })

  law("large bursts still wake a parked process", function* ({ open, openWarm }) {
    const { bodyOf, counts } = makeCounts(20)
    yield* open(bodyOf(1))
    yield* bursts(yield* openWarm(bodyOf(0)), 12)
    assert.isAtLeast(counts[1]!, (12 * 34) / 4)
  })

  law("each process runs a quarter of a backlog that one of them starts", function* ({ open, openWarm }) {
    const { bodyOf, counts } = makeCounts(200)
    const node = yield* openWarm(bodyOf(0), { concurrency: 4 })
    yield* order(open(bodyOf(1), { concurrency: 4 }), ...range(24).map((i) => node.start(`${i}`)), wait3s)
    assert.isAtLeast(Math.min(...counts), 24 / 4)
  })

  describe("a process with free slots shares its work with one that", () => {
    const keepAwake = (node: Node) => Effect.forEach(range(20), (i) => order(node.execute(`warm on ${i}`), wait3s))

    law("is parked", function* ({ open, openWarm }) {
      const { bodyOf, counts } = makeCounts(20)
      yield* open(bodyOf(1))
      const node = yield* openWarm(bodyOf(0))
      yield* order(keepAwake(node), executeAll(node))
      assert.isAtLeast(counts[1]!, 24 / 4)
    })

    law("has started after the trial, and has parked", function* ({ open, openWarm }) {
      const { bodyOf, counts } = makeCounts(20)
      const node = yield* openWarm(bodyOf(0))
      yield* order(passTrial(node), open(bodyOf(1)), keepAwake(node), executeAll(node))
      assert.isAtLeast(counts[1]!, 24 / 4)
    })

    law("was full during the trial", function* ({ openWarm }) {
      const { bodyOf, counts } = makeCounts(20)
      const released = Latch.makeUnsafe()
      const body = ({ key }: Payload) => (key === "long" ? step("long", released.await) : bodyOf(1)())
      yield* (yield* openWarm(body, { concurrency: 1 })).start("long")
      const node = yield* openWarm(bodyOf(0))
      yield* order(passTrial(node), released.open, soon, executeAll(node))
      assert.isAtLeast(counts[1]!, 1)
    })
  })
})
