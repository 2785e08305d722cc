/**
 * Tests what happens after a store has lost commits or been restored, for each way in which its history can change. The
 * rule is in docs/internals/HISTORY.md.
 *
 * ```ts
 * HistorySuite.suite("mine", { layer: () => layer({}) })
 * ```
 */
import { assert, describe, it } from "@effect/vitest"
import type * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import * as SubscriptionRef from "effect/SubscriptionRef"
import * as Archive from "../../src/admin/archive/Archive.ts"
import * as Backup from "../../src/admin/backup/Backup.ts"
import type { Backend } from "../../src/backend/Backend.ts"
import * as DMap from "../../src/data/collections/map/DMap.ts"
import * as DQueue from "../../src/data/collections/queue/DQueue.ts"
import * as DTopic from "../../src/data/collections/topic/DTopic.ts"
import * as Coordination from "../../src/data/coordination/Coordination.ts"
import { epochOf } from "../../src/core/commits/Version.ts"
import { prefixEnd, Stamp } from "../../src/core/keys/Key.ts"
import * as DJobs from "../../src/work/jobs/DJobs.ts"
import * as View from "../../src/data/collections/View.ts"
import { StampSchema } from "../../src/data/schema/keys/Key.ts"
import { Store } from "../../src/stm/store/Store.ts"
import type { Item } from "../../src/stm/kernel/TxView.ts"
import * as Operation from "../../src/stm/operations/Operation.ts"
import * as Tx from "../../src/stm/Tx.ts"

export interface Options {
  /** Returns a new, empty store. It must have `raiseEpoch`. */
  readonly layer: () => Layer.Layer<Backend, unknown>
}

type Step<A = unknown> = Effect.Effect<A, unknown, Store>

/** Remembers the state of a store. Returns the step that takes the store back to it. */
type WayToLose = Step<Step>

const allKeys = { start: "", end: prefixEnd("") }

/** Leaves only these cells, and begins a new epoch. */
const resetTo = (cells: ReadonlyArray<Item>): Step =>
  Effect.andThen(
    Operation.make(Store, "suite", (tx) => {
      for (const { key } of tx.range(allKeys)) tx.delete(key)
      for (const { key, value } of cells) tx.set(key, value)
    }),
    Backup.raiseEpoch()
  )

const losses: Readonly<Record<string, WayToLose>> = {
  "lost commits": Effect.map(
    Operation.make(Store, "suite", (tx) => tx.range(allKeys)),
    resetTo
  ),
  "a restore": Effect.map(Stream.runCollect(Backup.stream()), (chunks) =>
    Backup.restore(Stream.fromIterable(chunks), { replace: true })
  )
}

const mutex = Coordination.mutex("nightly")
const election = Coordination.election("leader")
const printers = Coordination.semaphore("printers", { permits: 2 })
const prices = DMap.make("prices", { key: Schema.String, value: Schema.Int })
const mails = DQueue.make("mails", { value: Schema.Int, redeliverAfter: () => 0 })
const payments = DJobs.make("payments", { value: Schema.Int })
const news = DTopic.make("news", { value: Schema.Int })

const nextTerm = election.lead(Effect.succeed)
const firstMessage = (from: DTopic.From) =>
  Effect.map(Stream.runCollect(Stream.take(news.messages({ from }), 1)), ([message]) => message!)

/** Something that a process holds under its session. */
export interface Holder {
  /** Puts it into the store, if it is not always there. */
  readonly add?: Step
  /** Takes it, runs the work, and releases or finishes it. */
  readonly hold: <A>(work: Step<A>) => Step<A>
}

const holders: Readonly<Record<string, Holder>> = {
  lock: { hold: (work) => mutex.withLock(work) },
  permit: { hold: (work) => printers.take(2).withLock(work) },
  leadership: { hold: (work) => election.lead(() => work) },
  "queue item": { add: mails.offer(1), hold: (work) => mails.process(() => work) },
  job: { add: payments.add(1), hold: (work) => holdJob(work) }
}

const holdJob = <A>(work: Step<A>): Step<A> =>
  Effect.suspend(() => {
    let result: A
    return Effect.map(
      payments.process(() => Effect.map(work, (value) => void (result = value))),
      () => result
    )
  })

type InProcess = <A, E>(self: Effect.Effect<A, E, Store>) => Effect.Effect<A, E>

/** Opens a store, and returns two processes on it. */
const twoProcesses = ({ layer }: Options) =>
  Effect.flatMap(Layer.build(layer()), (opened) => {
    const process = Effect.map(
      Effect.suspend(() => Layer.build(Store.layer(Layer.succeedContext(opened)))),
      (context: Context.Context<Store>): InProcess =>
        (self) =>
          Effect.provideContext(self, context)
    )
    return Effect.all([process, process])
  })

type Test = (title: string, body: (a: InProcess, b: InProcess) => Effect.Effect<void, unknown, Scope.Scope>) => void

const testIn =
  (when: string, options: Options): Test =>
  (title, body) =>
    it.live(
      `${when}: ${title}`,
      () => Effect.scoped(Effect.flatMap(twoProcesses(options), ([a, b]) => body(a, b))),
      120_000
    )

/** Registers the tests with vitest. */
export const suite = (name: string, options: Options): void => {
  describe(name, () => {
    for (const [what, holder] of Object.entries(holders)) holderSuite(what, holder, options)
    handlerTests(testIn("in a new epoch", options))
    for (const [kind, loss] of Object.entries(losses)) {
      lossTests(testIn(`after ${kind}`, options), loss)
      readerTests(testIn(`after ${kind}`, options), loss)
    }
    readerTests(testIn("after the loss of everything", options), Effect.succeed(resetTo([])))
    epochTests(testIn("in a new epoch", options))
    repeatedEpochTests(testIn("after the loss of an epoch", options), options)
    moveTests(testIn("after a move", options), options)
    twinTests(testIn("in a new store", options), options)
    twinTests(testIn("in a copy that is put back again", options), options, { isCopy: true })
  })
}

/** Registers the tests for one thing that is held under a session. `suite` calls it for those of this package. */
export const holderSuite = (what: string, { add = Effect.void, hold }: Holder, options: Options): void => {
  for (const [kind, loss] of Object.entries(losses)) {
    const test = testIn(`after ${kind}`, options)
    test(`a ${what} whose release was lost is free again, although its process lives`, (a, b) =>
      Effect.gen(function* () {
        yield* a(add)
        yield* b(yield* a(hold(b(loss))))
        yield* b(hold(Effect.void))
      }))
  }
  const test = testIn("after the loss of everything", options)
  test(`the process that had a ${what} can take the next one`, (a, b) =>
    Effect.gen(function* () {
      yield* a(Effect.andThen(add, hold(Effect.void)))
      yield* b(Effect.andThen(resetTo([]), add))
      // The first attempt may be the one that notices the loss.
      yield* a(Effect.retry(hold(Effect.void), { times: 1 }))
    }))
}

/** Runs a stream in a process. Returns the effect that takes its next element. */
const reader = <A, E>(inProcess: InProcess, stream: Stream.Stream<A, E, Store>) =>
  Effect.flatMap(Effect.scope, (scope) =>
    Effect.map(inProcess(Scope.provide(Stream.toPull(Stream.rechunk(stream, 1)), scope)), (pull) =>
      Effect.map(pull, ([element]) => element)
    )
  )

/** Readers that run all the time. */
const readerTests = (test: Test, loss: WayToLose): void => {
  test("a running stream of a topic gets `hasMissed` once", (a, b) =>
    Effect.gen(function* () {
      const goBack = yield* b(loss)
      const next = yield* reader(a, news.messages({ from: "start" }))
      yield* a(news.publish(1))
      yield* next
      yield* b(Effect.andThen(goBack, news.publishAll([2, 3])))
      const read = [yield* next, yield* next].map(({ hasMissed, value }) => `${value} ${hasMissed}`)
      assert.deepStrictEqual(read, ["2 true", "3 false"])
    }))

  test("a reader of a topic gets no message again, also if the lost one was published before it", (a, b) =>
    Effect.gen(function* () {
      const [isPublished, mayCommit] = [yield* Deferred.make<void>(), yield* Deferred.make<void>()]
      yield* a(news.publish(0))
      const next = yield* reader(a, news.messages({ from: "start" }))
      const slowly = Effect.all([news.publish(2), Deferred.succeed(isPublished, undefined), Deferred.await(mayCommit)])
      const slow = yield* Effect.forkChild(a(Tx.transact(slowly)))
      yield* Effect.andThen(Deferred.await(isPublished), Effect.sleep(5))
      const goBack = yield* b(Effect.andThen(news.publish(1), loss))
      yield* Effect.andThen(Deferred.succeed(mayCommit, undefined), Fiber.join(slow))
      const read = [yield* next, yield* next, yield* next]
      yield* b(Effect.andThen(goBack, news.publish(3)))
      assert.deepStrictEqual(
        [...read, yield* next].map(({ hasMissed, value }) => `${value} ${hasMissed}`),
        ["0 false", "1 false", "2 false", "3 true"]
      )
    }))

  test("a stream of changes reports a Gap, whether it runs or resumes", (a, b) =>
    Effect.gen(function* () {
      const goBack = yield* b(loss)
      const next = yield* reader(a, prices.changes({ from: (yield* a(Tx.versioned(prices.size))).version }))
      yield* a(prices.set("lost", 1))
      const lost = yield* next
      assert(lost._tag === "Added")
      yield* b(goBack)
      const gap = yield* Effect.repeat(next, { until: ({ _tag }) => _tag === "Gap" })
      assert.propertyVal(gap, "reason", "epoch")
      assert.propertyVal(yield* Effect.flatten(reader(a, prices.changes({ from: lost }))), "_tag", "Gap")
    }))

  test("a view drops the lost entries, and continues", (a, b) =>
    Effect.gen(function* () {
      const goBack = yield* b(loss)
      yield* a(prices.set("lost", 1))
      const view = yield* a(Scope.provide(View.make(prices.keys()), yield* Effect.scope))
      const shows = (keys: string) =>
        Stream.runHead(Stream.filter(SubscriptionRef.changes(view.ref), ({ value }) => value.join() === keys))
      yield* Effect.andThen(shows("lost"), b(goBack))
      yield* Effect.andThen(shows(""), b(prices.set("new", 2)))
      yield* shows("new")
      assert.deepStrictEqual(yield* a(view.get), ["new"])
    }))
}

/** Two stores may count through the same versions, with other commits. A position of the first is used in the second. */
const twinTests = (test: Test, options: Options, { isCopy = false } = {}): void => {
  const write = (value: number) => Tx.transact(Effect.andThen(news.publish(value), prices.set("tea", value)))
  const twins = Effect.fnUntraced(function* (old: InProcess) {
    const [[first], [second]] = [yield* twoProcesses(options), yield* twoProcesses(options)]
    const backup = Stream.fromIterable(yield* old(Effect.andThen(write(0), Stream.runCollect(Backup.stream()))))
    const fill = Effect.fnUntraced(function* (values: ReadonlyArray<number>) {
      yield* isCopy ? Backup.restore(backup) : write(0)
      const { version } = yield* Tx.versioned(prices.size)
      yield* Effect.forEach(values, write)
      const [change] = yield* Stream.runCollect(Stream.take(prices.changes({ from: version }), 1))
      assert(change?._tag === "Updated")
      return { change, message: yield* firstMessage({ last: values.length }) }
    })
    const [saved, twin] = [yield* first(fill([1, 2])), yield* second(fill([3, 4]))]
    return { first, second, saved, isSame: saved.change.version === twin.change.version }
  })

  test("a saved position of a topic is refused", (old) =>
    Effect.gen(function* () {
      const { first, saved, second } = yield* twins(old)
      const asText = Schema.fromJsonString(Schema.toCodecJson(StampSchema))
      const position = Schema.decodeSync(asText)(Schema.encodeSync(asText)(saved.message.position))
      assert.strictEqual((yield* Effect.flip(second(firstMessage(position)))).reason._tag, "InvalidInput")
      for (const from of [position, new Stamp(position.version, position.index)]) {
        assert.include(yield* first(firstMessage(from)), { value: 2, hasMissed: false })
      }
    }))

  test("a saved position of changes gives a Gap", (old) =>
    Effect.gen(function* () {
      const { first, isSame, saved, second } = yield* twins(old)
      const resumed = prices.changes({ from: saved.change })
      assert.include(yield* Effect.flatten(reader(first, resumed)), { _tag: "Updated", value: 2 })
      const next = yield* reader(second, resumed)
      assert.include(yield* next, { _tag: "Gap", ...(isSame && { reason: "epoch" }) })
      if (isSame) assert.include(yield* next, { _tag: "Updated", value: 4 })
    }))
}

/** The store has lost the beginning of its epoch, and the first process that writes to it knows nothing of that epoch. */
const repeatedEpochTests = (test: Test, options: Options): void => {
  test("no version is given out twice, and a lost one gives a Gap", (first) =>
    Effect.gen(function* () {
      const versions = Effect.andThen(
        Backup.raiseEpoch(),
        Effect.forEach([1, 2, 3], (n) => Effect.map(Tx.versioned(prices.set("tea", n)), ({ version }) => version))
      )
      const lost = yield* first(versions)
      yield* Effect.sleep(2)
      const [second] = yield* twoProcesses(options)
      const given = yield* second(versions)
      assert.strictEqual(epochOf(given[0]!), epochOf(lost[0]!))
      assert.strictEqual(new Set([...lost, ...given]).size, 6)
      assert.propertyVal(yield* Effect.flatten(reader(second, prices.changes({ from: lost[0]! }))), "_tag", "Gap")
    }))

  test("a reader of a topic gets all new messages, although their stamps are lower than its position", (old) =>
    Effect.gen(function* () {
      const [now] = yield* twoProcesses(options)
      yield* now(news.publish(0))
      yield* Effect.sleep(2)
      yield* old(Effect.andThen(Backup.raiseEpoch(), news.publish(1)))
      const { position } = yield* old(firstMessage("start"))
      yield* Effect.sleep(2)
      yield* now(Effect.forEach([2, 3, 4], news.publish))
      // As the process of the reader does when it meets the store.
      yield* now(Effect.andThen(Backup.raiseEpoch(), Backup.raiseEpoch()))
      const next = yield* reader(now, news.messages({ from: position }))
      const read = [yield* next, yield* next, yield* next].map(({ hasMissed, value }) => `${value} ${hasMissed}`)
      assert.deepStrictEqual(read, ["2 true", "3 false", "4 false"])
      const { take } = yield* now(news.subscribe("mailer", { from: position }))
      assert.strictEqual((yield* now(Tx.transact(take))).value, 2)
    }))
}

const handlerTests = (test: Test): void => {
  for (const [what, { add, hold }] of Object.entries(holders)) {
    if (add === undefined) continue
    test(`a ${what} is delivered again, because the commits of its handler may be lost`, (a, b) =>
      Effect.gen(function* () {
        yield* a(add)
        let runs = 0
        // The handler's process learns of the new epoch only when it acknowledges.
        yield* a(hold(Effect.suspend(() => (++runs === 1 ? Effect.asVoid(b(Backup.raiseEpoch())) : Effect.void))))
        assert.strictEqual(runs, 2)
      }))
  }
}

const lossTests = (test: Test, loss: WayToLose): void => {
  test("tokens and terms rise, also if the same loss happens twice", (a, b) =>
    Effect.gen(function* () {
      yield* a(nextTerm)
      const goBack = yield* b(loss)
      for (let round = 0; round < 2; round++) {
        const before = yield* a(Effect.andThen(nextTerm, nextTerm))
        yield* b(goBack)
        const after = yield* b(nextTerm)
        assert.isAbove(after.token, before.token)
        assert.isAbove(after.number, before.number)
      }
    }))

  test("a subscription that begins at a lost position of a topic, or seeks it, gets `hasMissed` once", (a, b) =>
    Effect.gen(function* () {
      const goBack = yield* b(loss)
      const { position } = yield* a(Effect.andThen(news.publish(1), firstMessage("start")))
      yield* b(Effect.andThen(goBack, news.publishAll([2, 3])))
      const { seek, take } = yield* a(news.subscribe("mailer", { from: position }))
      const next = Effect.map(a(Tx.transact(take)), ({ hasMissed, value }) => `${value} ${hasMissed}`)
      assert.deepStrictEqual([yield* next, yield* next], ["2 true", "3 false"])
      yield* a(seek(position))
      assert.deepStrictEqual([yield* next, yield* next], ["2 true", "3 false"])
    }))

  test("readers of a topic get `hasMissed` once", (a, b) =>
    Effect.gen(function* () {
      const take = Tx.transact((yield* a(news.subscribe("mailer"))).take)
      yield* a(news.publish(1))
      const goBack = yield* b(loss)
      yield* a(news.publish(2))
      const [kept, lost] = [yield* a(take), yield* a(take)]
      yield* b(Effect.andThen(goBack, news.publishAll([3, 4])))
      const next = yield* a(firstMessage(lost.position))
      const read = [
        next,
        ...(yield* a(Effect.all([firstMessage(next.position), firstMessage(kept.position), take, take])))
      ]
      assert.deepStrictEqual(
        read.map(({ hasMissed, value }) => `${value} ${hasMissed}`),
        ["3 true", "4 false", "3 true", "1 true", "3 false"]
      )
    }))
}

const epochTests = (test: Test): void =>
  test("a holder gets LockLost, and its work ends before that of the next holder begins", (a, b) =>
    Effect.gen(function* () {
      const events: Array<string> = []
      const isHeld = yield* Deferred.make<void>()
      const work = Effect.onInterrupt(Effect.andThen(Deferred.succeed(isHeld, undefined), Effect.never), () =>
        Effect.map(Effect.sleep(50), () => void events.push("ended"))
      )
      const holder = yield* Effect.forkChild(Effect.flip(a(mutex.withLock(work))))
      yield* Deferred.await(isHeld)
      const next = yield* Effect.forkChild(b(mutex.withLock(Effect.sync(() => events.push("began")))))
      yield* b(Backup.raiseEpoch())
      assert.strictEqual((yield* Fiber.join(holder)).reason._tag, "LockLost")
      yield* Fiber.join(next)
      assert.deepStrictEqual(events, ["ended", "began"])
    }))

const moveTests = (test: Test, options: Options): void =>
  test("tokens and terms rise, and a position of the old store is refused", (old) =>
    Effect.gen(function* () {
      for (let i = 0; i < 20; i++) yield* old(news.publish(i))
      const before = yield* old(nextTerm)
      const { position } = yield* old(firstMessage({ last: 1 }))
      const lines = yield* old(Stream.runCollect(Archive.export([news])))
      const [moved] = yield* twoProcesses(options)
      yield* moved(Stream.runDrain(Archive.import([news], Stream.fromIterable(lines))))
      const after = yield* moved(nextTerm)
      assert.isAbove(after.token, before.token)
      assert.isAbove(after.number, before.number)
      assert.strictEqual((yield* Effect.flip(moved(firstMessage(position)))).reason._tag, "InvalidInput")
    }))
