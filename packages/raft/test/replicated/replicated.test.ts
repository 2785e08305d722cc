/** Replicated objects on three nodes in one process. */
import { assert, describe, it } from "@effect/vitest"
import { Effect, Fiber, Schedule, Schema, Stream } from "effect"
import { TestClock } from "effect/testing"
import { LocalNetwork } from "../../src/LocalNetwork.ts"
import * as Objects from "../../src/Objects.ts"
import * as Replicated from "../../src/Replicated.ts"
import { ids, restartable, startNode, startThree } from "../support/objects.ts"

class Overdrawn extends Schema.TaggedError<Overdrawn>()("Overdrawn", { missing: Schema.Number }) {}

const Account = Replicated.define({
  state: Schema.Struct({ balance: Schema.Number, log: Schema.Array(Schema.String) }),
  initial: { balance: 0, log: [] },
  commands: {
    pay: { payload: Schema.Int, success: Schema.Number },
    take: { payload: Schema.Int, success: Schema.Number, error: Overdrawn },
    /** Changes the state, then throws. */
    breaks: { payload: Schema.Literals(["assigned", "modified"]) },
    /** Stores the number, time and random values that the command is given. */
    note: { success: Schema.Struct({ now: Schema.Number, drawn: Schema.Array(Schema.Number) }) }
  },
  apply: {
    pay: (self, amount) => {
      self.state = { ...self.state, balance: self.state.balance + amount }
      return self.state.balance
    },
    take: (self, amount) => {
      const balance = self.state.balance - amount
      self.state = { ...self.state, balance }
      return balance < 0 ? self.fail(new Overdrawn({ missing: -balance })) : balance
    },
    breaks: (self, how) => {
      if (how === "assigned") {
        self.state = { balance: 1e9, log: [] }
        throw new Error("a bug after an assignment")
      }
      Object.assign(self.state, { balance: 1e9 })
    },
    note: (self) => {
      const { now, number, random } = self
      const drawn = [random(), random()]
      self.state = { ...self.state, log: [...self.state.log, `${number} ${now} ${drawn.join()}`] }
      return { now, drawn }
    }
  }
})

/** The local states of all nodes, once they have all that was acknowledged. */
const states = Effect.fnUntraced(function* <State>(handles: ReadonlyArray<{ readonly read: Replicated.Read<State> }>) {
  return yield* Effect.forEach(handles, ({ read }) => read())
})

describe("a replicated object", () => {
  it.live("is the same on all nodes, and commands return their results", () =>
    Effect.gen(function* () {
      const [a, b, c] = (yield* startThree({ counter: Objects.counter })).map(({ objects }) => objects.counter)
      assert.strictEqual(yield* a!.add(150), 150)
      assert.strictEqual(yield* b!.add(200), 350)
      assert.strictEqual(yield* c!.inc(), 351)
      assert.deepStrictEqual(yield* states([a!, b!, c!]), [351, 351, 351])
    })
  )

  it.live("batches many concurrent commands without exceeding maxCommandBytes", () =>
    Effect.gen(function* () {
      const options = { transport: new LocalNetwork(), members: { a: "a" }, limits: { maxCommandBytes: 2000 } }
      const { objects } = yield* startNode("a", { counter: Objects.counter }, options)
      yield* Effect.replicateEffect(objects.counter.inc(), 500, { concurrency: "unbounded", discard: true })
      assert.strictEqual(yield* objects.counter.read(), 500)
    })
  )

  it.live("a command that fails or throws is an error for its caller, and changes nothing", () =>
    Effect.gen(function* () {
      const nodes = yield* startThree({ account: Account })
      const accounts = nodes.map(({ objects }) => objects.account)
      const account = accounts[1]!
      yield* account.pay(10)
      const [error, result] = yield* Effect.all([Effect.flip(account.take(15)), accounts[2]!.take(5)], {
        concurrency: "unbounded"
      })
      assert.strictEqual(result, 5)
      assert.instanceOf(error, Overdrawn)
      for (const how of ["assigned", "modified"] as const) {
        const error = yield* Effect.flip(account.breaks(how))
        assert.strictEqual(error.reason._tag, "CommandFailed")
        assert.include(error.message, "account.breaks")
      }
      for (const { balance } of yield* states(accounts)) assert.strictEqual(balance, 5)
    })
  )

  it.live("the time and random numbers that a command sees are the same on all nodes", () =>
    Effect.gen(function* () {
      const accounts = (yield* startThree({ account: Account })).map(({ objects }) => objects.account)
      const before = Date.now()
      const notes = yield* Effect.forEach(accounts, ({ note }) => note())
      for (const { drawn, now } of notes) {
        assert.isTrue(before <= now && now <= Date.now())
        for (const number of drawn) assert.isTrue(number >= 0 && number < 1)
      }
      assert.strictEqual(new Set(notes.flatMap(({ drawn }) => drawn)).size, 6)
      const [first, ...others] = yield* states(accounts)
      assert.lengthOf(first!.log, 3)
      for (const other of others) assert.deepStrictEqual(other, first)
    })
  )

  it.effect("works under TestClock, and its commands see that clock's time", () =>
    Effect.gen(function* () {
      yield* TestClock.adjust("1 hour")
      const [a] = yield* startThree({ account: Account })
      assert.strictEqual((yield* a!.objects.account.note()).now, 3_600_000)
    })
  )

  it.live("shares no memory with its callers", () =>
    Effect.gen(function* () {
      const [a, b] = (yield* startThree({ lists: Objects.list(Schema.Array(Schema.Number)) })).map(
        ({ objects }) => objects.lists
      )
      const mine = [1, 2]
      yield* a!.append(mine)
      mine.push(3)
      assert.deepStrictEqual(yield* a!.read(), [[1, 2]])
      const state = yield* a!.read()
      assert.throws(() => Object.assign(state[0]!, { 0: 9 }), TypeError)
      const popped = yield* a!.pop()
      Object.assign(popped, { 0: 9 })
      yield* a!.append([1, 2])
      assert.deepStrictEqual(yield* b!.read(), [[1, 2]])
    })
  )

  it.live("refuses a payload that does not match its Schema before anything is sent", () =>
    Effect.gen(function* () {
      const transport = new LocalNetwork()
      const { objects } = yield* startNode("a", { account: Account }, { transport, leaderWaitTimeout: 0 })
      const { reason } = yield* Effect.flip(objects.account.pay(1.5))
      assert.strictEqual(reason._tag, "InvalidPayload")
      assert.include(reason.message, "account.pay")
    })
  )
})

describe("without a leader", () => {
  it.live("a command waits, or fails immediately, depending on leaderWaitTimeout", () =>
    Effect.gen(function* () {
      const transport = new LocalNetwork()
      const objects = { counter: Objects.counter }
      const longTimeout = yield* startNode("a", objects, { transport })
      const hasty = yield* startNode("b", objects, { transport, leaderWaitTimeout: 0 })
      yield* startNode("c", objects, { transport })
      transport.isolated.add("b").add("c")
      const { reason } = yield* Effect.flip(hasty.objects.counter.inc())
      assert.deepInclude(reason, { _tag: "Refused", because: "NotLeader" })
      assert.strictEqual(yield* hasty.objects.counter.read("local"), 0)
      const [total] = yield* Effect.all(
        [longTimeout.objects.counter.inc(), Effect.sync(() => transport.isolated.clear())],
        { concurrency: "unbounded" }
      )
      assert.strictEqual(total, 1)
    })
  )
})

it.live("without a leader, a command with leaderWaitTimeout 0 fails before the next tick", () =>
  Effect.gen(function* () {
    const options = { transport: new LocalNetwork(), leaderWaitTimeout: 0, tickInterval: 600_000 }
    const { objects } = yield* startNode("a", { counter: Objects.counter }, options)
    const error = yield* Effect.timeout(Effect.flip(objects.counter.inc()), "1 minute")
    assert.deepInclude(error.reason, { _tag: "Refused", because: "NotLeader" })
  })
)

describe("maxOpenCommands", () => {
  it.live("further commands are refused as Busy, and an interrupted command frees its slot", () =>
    Effect.gen(function* () {
      const transport = new LocalNetwork()
      const { objects } = yield* startNode("a", { counter: Objects.counter }, { transport, maxOpenCommands: 2 })
      const [, second] = yield* Effect.forEach([1, 2], () => Effect.forkChild(objects.counter.inc()))
      yield* Effect.yieldNow
      assert.deepInclude((yield* Effect.flip(objects.counter.inc())).reason, { because: "Busy" })
      yield* Fiber.interrupt(second!)
      const third = yield* Effect.forkChild(objects.counter.inc())
      for (const id of ["b", "c"]) yield* startNode(id, { counter: Objects.counter }, { transport })
      assert.strictEqual(yield* Fiber.join(third), 2)
    })
  )
})

describe("reads", () => {
  it.live("a node that is partitioned knows only its local state", () =>
    Effect.gen(function* () {
      const transport = new LocalNetwork()
      // Only the node that will be partitioned gives up, because an election can take any time on a busy machine.
      const nodes = yield* Effect.forEach(ids, (id) =>
        startNode(id, { counter: Objects.counter }, { transport, ...(id === "c" && { leaderWaitTimeout: 100 }) })
      )
      const [a, b, c] = nodes.map(({ objects }) => objects.counter)
      yield* a!.add(1)
      for (const { objects } of nodes) assert.strictEqual(yield* Effect.eventually(objects.counter.read()), 1)
      transport.isolated.add("c")
      yield* a!.add(1)
      assert.strictEqual(yield* b!.read("leased"), 2)
      assert.strictEqual(yield* c!.read("local"), 1)
      assert.strictEqual((yield* Effect.flip(c!.read())).reason._tag, "Refused")
    })
  )
})

describe("changes", () => {
  it.live("emits the current state, then the newest, and ends when the node stops", () =>
    Effect.gen(function* () {
      const [a, b] = yield* startThree({ account: Account, other: Objects.counter })
      const { changes, read } = b!.objects.account
      const pull = yield* Stream.toPull(Stream.map(changes, ({ balance }) => balance))
      assert.deepStrictEqual(yield* pull, [0])
      yield* Effect.forEach([1, 2, 3], a!.objects.account.pay, { concurrency: "unbounded" })
      yield* Effect.all([Effect.flip(a!.objects.account.take(100)), a!.objects.other.inc(), read(), b!.node.stop])
      assert.deepStrictEqual(yield* Stream.runCollect(Stream.fromPull(Effect.succeed(pull))), [6])
    })
  )

  it.live("keeps only the newest state for a slow reader", () =>
    Effect.gen(function* () {
      const [a] = yield* startThree({ counter: Objects.counter })
      const pull = yield* Stream.toPull(a!.objects.counter.changes)
      yield* Effect.andThen(pull, Effect.replicateEffect(a!.objects.counter.inc(), 1100, { concurrency: "unbounded" }))
      assert.deepStrictEqual(yield* pull, [1100])
    })
  )

  it.live("emits the state of a snapshot that the node installs", () =>
    Effect.gen(function* () {
      const transport = new LocalNetwork()
      const limits = { snapshotEntries: 5, keepEntries: 0 }
      transport.isolated.add("c")
      const [a, b, c] = yield* startThree({ counter: Objects.counter }, { transport, limits, founding: "majority" })
      const pull = yield* Stream.toPull(c!.objects.counter.changes)
      yield* Effect.andThen(pull, Effect.replicateEffect(a!.objects.counter.inc(), 200))
      // Snapshots are made in the background, and either node may lead.
      for (const { node } of [a!, b!]) while ((yield* node.status).firstIndex <= 100) yield* Effect.sleep(5)
      transport.isolated.clear()
      // The leader may have had some of the first entries ready to send.
      const states: Array<number> = []
      while (states.at(-1) !== 200) states.push(...(yield* pull))
      assert.isBelow(states.length, 200)
    })
  )
})

describe("lost responses", () => {
  it.live("a command is resent with the same sequence number, and takes effect once", () =>
    Effect.gen(function* () {
      const transport = new LocalNetwork()
      let lost = 0
      const { open } = transport
      // The leader's responses to forwarded commands are lost, so followers do not know what became of them.
      transport.open = (endpoint) =>
        Effect.map(open.call(transport, endpoint), (connections) => ({
          ...connections,
          send: (message) => (message._tag === "ForwardReply" && lost++ % 3 < 2 ? true : connections.send(message))
        }))
      const nodes = yield* startThree({ counter: Objects.counter }, { transport, limits: { requestTicks: 5 } })
      const counters = nodes.map(({ objects }) => objects.counter)
      assert.deepStrictEqual(yield* Effect.forEach(counters, ({ inc }) => inc()), [1, 2, 3])
      assert.isAbove(lost, 0)
    })
  )
})

describe("a cluster", () => {
  it.live("ends sessions beyond its limit, and their clients open new ones", () =>
    Effect.gen(function* () {
      const nodes = yield* startThree({ counter: Objects.counter }, { limits: { maxSessions: 1 } })
      const clients = nodes.map(({ objects }) => Effect.repeat(objects.counter.inc(), { times: 9 }))
      yield* Effect.all(clients, { concurrency: "unbounded" })
      assert.strictEqual(yield* nodes[0]!.objects.counter.read(), 30)
    })
  )

  it.live("is not harmed by entries that are not valid commands", () =>
    Effect.gen(function* () {
      const [a, b] = yield* startThree({ counter: Objects.counter })
      yield* a!.objects.counter.inc()
      for (const bytes of [[], [1], [2], [2, 0, 0], [3, 1, 1], Array.from({ length: 20 }, () => 1)]) {
        const { reason } = yield* Effect.flip(a!.node.propose(Uint8Array.from(bytes)))
        assert.strictEqual(reason._tag, "CommandFailed")
      }
      assert.strictEqual(yield* b!.objects.counter.inc(), 2)
    })
  )
})

const Old = Replicated.define({
  state: Schema.Number,
  initial: 0,
  commands: { add: { payload: Schema.Number, success: Schema.Number } },
  apply: { add: (self, by) => (self.state += by) }
})

/** The next version of the program: a new command, and another behaviour of the old one. */
const New = Replicated.define({
  state: Schema.Number,
  initial: 0,
  commands: {
    add: { payload: Schema.Number, success: Schema.Number },
    double: { success: Schema.Number, since: 1 }
  },
  apply: {
    add: (self, by) => (self.state += self.version < 1 ? by : 10 * by),
    double: (self) => (self.state *= 2)
  }
})

/** Adds a command, but lacks its `since`. */
const Careless = Replicated.define({
  state: Schema.Number,
  initial: 0,
  commands: { add: { payload: Schema.Number, success: Schema.Number }, double: { success: Schema.Number } },
  apply: { add: (self, by) => (self.state += by), double: (self) => (self.state *= 2) }
})

describe("new versions of an application", () => {
  it.live("a new command is refused until all members have it, and then switches the version", () =>
    Effect.gen(function* () {
      const transport = new LocalNetwork()
      const nodes = yield* Effect.forEach(ids, (id) => restartable(id, transport))
      const [a, b, c] = nodes
      yield* Effect.forEach([a!, b!], ({ start }) => start({ counter: Old }))
      const { objects } = yield* c!.start({ counter: New })
      assert.strictEqual(yield* objects.counter.add(1), 1)
      const { reason } = yield* Effect.flip(objects.counter.double())
      assert.deepInclude(reason, { _tag: "Refused", because: "VersionUnsupported" })
      const upgraded = [yield* a!.start({ counter: New }), yield* b!.start({ counter: New })]
      assert.strictEqual(yield* Effect.retry(objects.counter.double(), Schedule.spaced(20)), 2)
      for (const { objects } of upgraded) assert.isAbove(yield* objects.counter.add(1), 10)
    })
  )

  it.live("a new object is refused until all members have it", () =>
    Effect.gen(function* () {
      const transport = new LocalNetwork()
      const nodes = yield* Effect.forEach(ids, (id) => restartable(id, transport))
      const objects = { counter: Old, names: Replicated.since(1, Objects.set(Schema.String)) }
      const [a, b, c] = nodes
      yield* Effect.forEach([a!, b!], ({ start }) => start({ counter: Old }))
      const first = yield* c!.start(objects)
      assert.strictEqual(yield* first.objects.counter.add(1), 1)
      assert.strictEqual((yield* Effect.flip(first.objects.names.add("ada"))).reason._tag, "Refused")
      yield* Effect.forEach([a!, b!], ({ start }) => start(objects))
      yield* Effect.retry(first.objects.names.add("ada"), Schedule.spaced(20))
      assert.strictEqual((yield* first.objects.names.read()).size, 1)
    })
  )

  it.live("a new command without `since` is refused, and the replicas stay equal", () =>
    Effect.gen(function* () {
      const transport = new LocalNetwork()
      const nodes = yield* Effect.forEach(ids, (id) => restartable(id, transport, { founding: "majority" }))
      const [a, b, c] = nodes
      const [{ objects: old }] = yield* Effect.all([a!.start({ counter: Old }), b!.start({ counter: Old })])
      yield* old.counter.add(1)
      const { objects } = yield* c!.start({ counter: Careless })
      const error = yield* Effect.flip(objects.counter.double())
      assert.deepInclude(error.reason, { _tag: "Refused", because: "VersionUnsupported" })
      assert.strictEqual(yield* old.counter.add(1), 2)
      assert.strictEqual(yield* objects.counter.read(), 2)
    })
  )

  it.live("a node whose release lacks a logged command stops instead of ignoring it", () =>
    Effect.gen(function* () {
      const transport = new LocalNetwork()
      const nodes = yield* Effect.forEach(ids, (id) => restartable(id, transport, { founding: "majority" }))
      const [a, b, c] = nodes
      const [{ objects }] = yield* Effect.all([a!.start({ counter: Careless }), b!.start({ counter: Careless })])
      yield* objects.counter.double()
      const { node } = yield* c!.start({ counter: Old })
      assert.include((yield* Effect.flip(node.stopped)).message, "counter.double")
      assert.strictEqual(yield* objects.counter.add(1), 1)
    })
  )
})

describe("several objects", () => {
  it.live("change separately, and a late node gets all of them by snapshot", () =>
    Effect.gen(function* () {
      const transport = new LocalNetwork()
      const objects = { first: Objects.counter, second: Objects.counter, names: Objects.list(Schema.String) }
      const options = { transport, founding: "majority", limits: { snapshotEntries: 10, keepEntries: 0 } } as const
      const [a] = yield* Effect.forEach(["a", "b"], (id) => startNode(id, objects, options))
      yield* a!.objects.second.set(7)
      // More than one chunk of a snapshot.
      const many = Array.from({ length: 12_000 }, (_, at) => `name ${at}`)
      yield* a!.objects.names.reset(many)
      for (let at = 0; at < 30; at++) yield* a!.objects.first.inc()
      const late = yield* startNode("c", objects, options)
      const { first, names, second } = late.objects
      assert.deepStrictEqual([yield* first.read(), yield* second.read(), yield* names.read()], [30, 7, many])
    })
  )
})
