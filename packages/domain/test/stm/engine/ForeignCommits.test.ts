/**
 * When speculation outlives the commits of other processes, and when it must not. Each test delays one message, so that
 * one condition decides. `verify/neighbours.simulation.test.ts` attacks the same rules at random.
 */
import * as Arr from "effect/Array"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import * as Schedule from "effect/Schedule"
import type * as Scope from "effect/Scope"
import { describe, expect, it } from "vitest"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import type { ReadCache } from "../../../src/backend/ReadCache.ts"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import type { Write } from "../../../src/core/commits/Commit.ts"
import { keysWithin } from "../../../src/core/keys/Key.ts"
import { toCounter } from "../../../src/core/values/Value.ts"
import type { TxView } from "../../../src/stm/kernel/TxView.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { Sim } from "../../../testing/Sim.ts"
import * as FarStore from "../../support/FarStore.ts"
import { number, raw, toNumber } from "../support.ts"

type Work<A = unknown> = Effect.Effect<A, StoreError, Store>

/** Each of these keys is in a channel of its own. Most tests keep `x` and `y` equal, and `own` has a pending write. */
const [x, y, own, counter] = ["x\0k", "y\0k", "own\0k", "counter\0k"]
const channelOf = (key: string) => key.slice(0, -1)

const set = (key: string, n: number): Write => ({ _tag: "Set", key, value: number(n) })
const add = (key: string, delta: number): Write => ({ _tag: "Add", key, delta })

const readers = {
  key: (tx: TxView, key: string) => toNumber(tx.get(key)),
  range: (tx: TxView, key: string) => toNumber(tx.range(keysWithin(channelOf(key)))[0]?.value)
}
const byRange = (key: string) => raw.run((tx) => readers.range(tx, key))

const Call = Context.Reference<"read" | "commit">("test/Call", { defaultValue: () => "read" })
type Message = `${"read" | "commit"} ${"request" | "reply"}`

/** In simulated time, this lets everything happen that no test delays. */
const settle = Effect.sleep(50)

/** Opens a process that has been speculating, on a store that the test writes to as another process. */
const makeScene = Effect.fnUntraced(function* (hasSpeculated: boolean) {
  const server = MemoryBackend.make()
  const delayed = new Map<Message, Latch.Latch>()
  const travel = (way: "request" | "reply") =>
    Effect.flatMap(Call, (call) => {
      const latch = delayed.get(`${call} ${way}`)
      delayed.delete(`${call} ${way}`)
      return latch?.await ?? Effect.sleep(1)
    })
  const far = FarStore.remote(server, { there: travel("request"), back: travel("reply") })
  const backend: typeof far = { ...far, commit: (batch) => Effect.provideService(far.commit(batch), Call, "commit") }
  const { engine, run, stats } = yield* FarStore.openProcess(backend, { reportInterval: 0 })
  const { speculativeReads } = engine.groupCommit!

  // The cast is right for `FarStore.remote`.
  const cache = backend.readCache as ReadCache
  const ask = cache.ask.bind(cache)
  let missed: string | undefined
  cache.ask = (reads) => {
    const asked = ask(reads)
    return { ...asked, channels: asked.channels.filter((channel) => channel !== missed) }
  }

  let count = 0
  const commit = (...writes: ReadonlyArray<Write>) => {
    const id = { client: "another process", sequence: ++count }
    server.sync!.commit([
      { id, resolvedBelow: 0, base: server.sync!.version, atMillis: 0, reads: [], ranges: [], writes }
    ])
  }
  const start = <A>(work: Work<A>) => Effect.tap(Effect.forkChild(run(work), { startImmediately: true }), settle)
  const speculate = () => {
    for (let i = 0; i < 64; i++) speculativeReads.foreign.earnCredit()
  }

  yield* run(raw.run((tx) => [x, y, own].forEach((key) => tx.set(key, number(0)))))
  // The read cache subscribes to what it has read.
  yield* run(raw.run((tx) => tx.prefetch([x, y, own, counter, "new\0"], [])))
  if (hasSpeculated) speculate()
  return {
    speculativeReads,
    stats,
    run,
    start,
    speculate,
    /** Another process commits. This one does not know yet. */
    commit,
    /** The process learns of the commits so far, except for their keys in the channel of `missedKey`. */
    notice: Effect.fnUntraced(function* (missedKey?: string) {
      missed = missedKey && channelOf(missedKey)
      yield* run(raw.get(`new\0${++count}`))
      missed = undefined
    }),
    /** Starts work, and delays the next message of a kind. `resume` lets the work end. */
    delay: Effect.fnUntraced(function* <A>(message: Message, work: Work<A>) {
      const latch = Latch.makeUnsafe()
      delayed.set(message, latch)
      const fiber = yield* start(work)
      return { resume: Effect.andThen(latch.open, Fiber.join(fiber)) }
    }),
    /** Starts a transaction. `seen` gets the result of each attempt, also of those that are aborted. */
    watch: Effect.fnUntraced(function* <A>(body: Work<A>) {
      const seen: Array<A> = []
      const fiber = yield* start(Tx.transact(Effect.map(body, (result) => void seen.push(result))))
      return { seen, end: Fiber.join(fiber) }
    })
  }
})

type Scene = Effect.Success<ReturnType<typeof makeScene>>

type Step = Effect.Effect<unknown, StoreError>

const simulate = (test: Effect.Effect<void, StoreError, Scope.Scope>) =>
  new Sim({ idleIterations: 1 }).run(Effect.orDie(Effect.scoped(test)))

const play = (script: (scene: Scene) => Generator<Step, void>, hasSpeculated = true) =>
  simulate(Effect.flatMap(makeScene(hasSpeculated), (scene) => Effect.gen(() => script(scene))))

/** Makes more gaps than a process remembers, while it keeps speculating. */
const manyGaps = ({ commit, notice, speculate }: Scene, keyOf = (_: number) => "other\0k") =>
  Effect.forEach(Arr.range(1, 300), (i) => {
    speculate()
    commit(set(keyOf(i), 1))
    return notice()
  })

const hearings = ["heard", "missed"] as const
const missedIf = (hearing: (typeof hearings)[number], key: string) => (hearing === "missed" ? key : undefined)

describe("a pending commit stays readable", () => {
  const append: Write = { _tag: "Append", prefix: "log\0", index: 0, suffix: "", value: number(1) }
  const foreign = {
    "another collection": set("other\0k", 1),
    "another key of its collection": set("own\0other", 1),
    "a counter that it adds to": add(counter, 1),
    "a log that it appends to": append
  }
  it.each(Object.entries(foreign))("after a commit to %s", (_, write) =>
    play(function* ({ commit, delay, notice, watch }) {
      const change = raw.run((tx) => {
        tx.set(own, number(toNumber(tx.get(own)) + 1))
        tx.add(counter, 1)
        tx.append("log\0", 0, "", number(1))
      })
      const pending = yield* delay("commit request", change)
      commit(write)
      yield* notice()
      const reader = yield* watch(raw.get(own))
      expect(reader.seen).toEqual([1])
      yield* pending.resume
      yield* reader.end
      expect(reader.seen).toEqual([1])
    })
  )
})

describe.each(hearings)("if a channel is %s,", (hearing) => {
  const cases = (["key", "range"] as const).flatMap((by) =>
    ["in flight", "queued"].map((state) => [by, state] as const)
  )
  it.each(cases)("no body sees a change together with a commit that has read the old %s, and is %s", (by, state) =>
    play(function* ({ commit, delay, notice, start, watch }) {
      const onlyBeforeChange = raw.run((tx) => readers[by](tx, x) === 0 && tx.set(own, number(1)))
      yield* start(raw.run((tx) => readers[by](tx, x)))
      const pending = yield* delay("commit request", state === "queued" ? raw.set(own, 0) : onlyBeforeChange)
      if (state === "queued") yield* start(onlyBeforeChange)
      commit(set(x, 1), set(y, 1))
      yield* notice(missedIf(hearing, x))
      const reader = yield* watch(Effect.all([raw.get(y), raw.get(own)]))
      yield* pending.resume
      yield* reader.end
      expect(reader.seen).not.toContainEqual([1, 1])
    })
  )

  it("a reader whose check is still queued returns what was committed before it began", () =>
    play(function* ({ commit, delay, notice, run, start }) {
      yield* run(byRange(x))
      const pending = yield* delay("commit request", raw.set(own, 1))
      commit(set(x, 1))
      const reader = yield* start(Tx.transact(Effect.andThen(raw.get(own), byRange(x))))
      yield* notice(missedIf(hearing, x))
      yield* pending.resume
      expect(yield* Fiber.join(reader)).toBe(1)
    }))

  it.each([
    ["set", raw.set(x, 1)],
    ["deletion", raw.remove(x)]
  ])("no body sees a %s whose reply is late, and which another process has overwritten", (_, write) =>
    play(function* ({ commit, delay, notice, watch }) {
      const pending = yield* delay("commit reply", write)
      commit(set(x, 2), set(y, 2))
      yield* notice(missedIf(hearing, x))
      const reader = yield* watch(Effect.all([raw.get(y), raw.get(x)]))
      yield* pending.resume
      yield* reader.end
      expect(reader.seen).toEqual([[2, 2]])
    })
  )

  const readCounter = raw.run((tx) => tx.counter(counter))

  it("the sum of pending additions includes those of another process", () =>
    play(function* ({ commit, delay, notice, run, watch }) {
      // An addition has a known sum if a speculative attempt has just read its counter.
      yield* run(Effect.all([raw.add(counter, 1), readCounter], { concurrency: 2 }))
      const pending = yield* delay("commit request", raw.add(counter, 1))
      commit(add(counter, 10), set(y, 1))
      yield* notice(missedIf(hearing, counter))
      const reader = yield* watch(Effect.all([raw.get(y), readCounter]))
      yield* pending.resume
      yield* reader.end
      expect(reader.seen).toEqual([[1, 12]])
    }))

  it("so does the sum of an addition that is queued after the gap", () =>
    play(function* ({ commit, delay, notice, run, watch }) {
      yield* run(Effect.all([raw.add(counter, 1), readCounter], { concurrency: 2 }))
      const earlier = yield* delay("commit request", raw.add(counter, 1))
      commit(add(counter, 10), set(y, 1))
      yield* notice(missedIf(hearing, counter))
      const later = yield* delay("commit request", raw.add(counter, 1))
      // Any read indexes the new addition, which computes its sum if the one before is known.
      yield* notice()
      yield* earlier.resume
      const reader = yield* watch(Effect.all([raw.get(y), readCounter]))
      yield* later.resume
      yield* reader.end
      expect(reader.seen).toEqual([[1, 13]])
    }))

  it("so does a sum that a later write has hidden until it was withdrawn", () =>
    play(function* ({ commit, delay, notice, run, start, watch }) {
      // Another process changes what this transaction has read, so its commit will belong to no lineage.
      const changed = Latch.makeUnsafe()
      const reset = yield* start(Tx.transact(Effect.all([raw.get(x), changed.await, raw.remove(counter)])))
      commit(set(x, 1))
      yield* notice()
      yield* run(Effect.all([raw.add(counter, 1), readCounter], { concurrency: 2 }))
      const pending = yield* delay("commit request", raw.add(counter, 1))
      yield* Effect.andThen(changed.open, settle)
      commit(add(counter, 10), set(y, 1))
      yield* notice(missedIf(hearing, counter))
      yield* Fiber.interrupt(reset)
      const reader = yield* watch(Effect.all([raw.get(y), readCounter]))
      yield* pending.resume
      yield* reader.end
      expect(reader.seen).toEqual([[1, 12]])
    }))

  const readFetchedCounter = raw.run((tx) => {
    const range = keysWithin(channelOf(counter))
    tx.prefetch([], [range])
    return toCounter(tx.range(range)[0]!.value)
  })

  it.each([
    ["key", readCounter],
    ["fetched range", readFetchedCounter]
  ])("an addition whose reply is late counts once in a %s", (_, read) =>
    play(function* ({ delay, notice, run, watch }) {
      yield* run(raw.add(counter, 1))
      const pending = yield* delay("commit reply", raw.add(counter, 1))
      yield* notice(missedIf(hearing, counter))
      const reader = yield* watch(read)
      yield* pending.resume
      yield* reader.end
      expect(reader.seen).toEqual([2])
    })
  )

  it.each([0, 40])("speculative rows don't outlive a change, beside the rows of %i other collections", (others) =>
    play(function* ({ commit, delay, notice, run, watch }) {
      const keys = [x, ...Array.from({ length: others }, (_, i) => `${i}\0k`)]
      const load = Tx.transact(Effect.andThen(raw.get(own), Effect.forEach(keys, byRange, { concurrency: 50 })))
      yield* run(Effect.all([raw.set(own, 1), load], { concurrency: 2 }))
      const pending = yield* delay("commit request", raw.set(own, 2))
      commit(set(x, 1), set(y, 1))
      yield* notice(missedIf(hearing, x))
      const reader = yield* watch(Effect.all([raw.get(own), raw.get(y), byRange(x)]))
      expect(reader.seen).toEqual([[2, 1, 1]])
      yield* pending.resume
    })
  )

  it("a late reply adds no rows that have changed meanwhile", () =>
    play(function* ({ commit, delay, notice }) {
      const pending = yield* delay("commit request", raw.set(own, 1))
      const seen: Array<unknown> = []
      const body = Effect.all([raw.get(own), byRange(x), raw.get(y)])
      const late = yield* delay("read reply", Tx.transact(Effect.map(body, (all) => seen.push(all))))
      commit(set(x, 1), set(y, 1))
      yield* notice(missedIf(hearing, x))
      yield* Effect.all([late.resume, Effect.andThen(settle, pending.resume)], { concurrency: 2 })
      expect(seen).toEqual([[1, 1, 1]])
    }))

  const firstSteps = { read: raw.get(x), fetched: raw.run((tx) => tx.prefetch([], [keysWithin(channelOf(x))])) }
  it.each(["read", "fetched"] as const)("a snapshot does not move over a change of what it has %s", (step) =>
    play(function* ({ commit, notice, watch }) {
      const changed = Latch.makeUnsafe()
      const reader = yield* watch(Effect.all([firstSteps[step], changed.await, raw.get(y), byRange(x)]))
      commit(set(x, 1), set(y, 1))
      yield* notice(missedIf(hearing, x))
      yield* changed.open
      yield* reader.end
      for (const [early, , atY, atX] of reader.seen) expect([early ?? atX, atX]).toEqual([atY, atY])
    })
  )
})

describe("a snapshot does not move over a change of its reads", () => {
  const readAround = Effect.fnUntraced(function* ({ watch }: Scene, between: ReadonlyArray<Step>) {
    const changed = Latch.makeUnsafe()
    const reader = yield* watch(Effect.all([raw.get(x), Effect.andThen(changed.await, raw.get(y))]))
    yield* Effect.all(between)
    yield* changed.open
    yield* reader.end
    for (const [atX, atY] of reader.seen) expect(atX).toBe(atY)
  })
  const change = ({ commit }: Scene) => Effect.sync(() => commit(set(x, 1), set(y, 1), set(own, 1)))

  it("that has ended a lineage", () =>
    play(function* (scene) {
      const endLineage = Effect.gen(function* () {
        const pending = yield* scene.delay("commit request", raw.set(own, 2))
        yield* scene.start(raw.set(own, 3))
        yield* pending.resume
      })
      yield* readAround(scene, [change(scene), endLineage, settle])
    }))

  it("that the process has not looked up, because it hardly speculates", () =>
    play(function* (scene) {
      yield* readAround(scene, [change(scene), scene.notice()])
    }, false))

  it("that is followed by very many gaps", () =>
    play(function* (scene) {
      yield* readAround(scene, [change(scene), scene.notice(), manyGaps(scene)])
    }))
})

it("a reader of a counter that another process changes waits only for the additions before it", () =>
  play(function* ({ commit, delay, notice, watch }) {
    const addBesideAnother = Effect.tap(delay("commit request", raw.add(counter, 1)), () => {
      commit(add(counter, 10))
      return notice()
    })
    const earlier = yield* addBesideAnother
    const reader = yield* watch(raw.run((tx) => tx.counter(counter)))
    const later = yield* addBesideAnother
    yield* Effect.andThen(earlier.resume, settle)
    expect(reader.seen).toEqual([21])
    yield* later.resume
  }))

it("a reply that is very many gaps late adds no rows", () =>
  play(function* (scene) {
    const pending = yield* scene.delay("commit request", raw.set(own, 1))
    const late = yield* scene.delay("read reply", Tx.transact(Effect.andThen(raw.get(own), byRange(x))))
    scene.commit(set(x, 1), set(y, 1))
    yield* Effect.andThen(scene.notice(), manyGaps(scene))
    yield* scene.start(late.resume)
    const reader = yield* scene.watch(Effect.all([raw.get(own), raw.get(y), byRange(x)]))
    yield* pending.resume
    yield* reader.end
    expect(reader.seen).toEqual([[1, 1, 1]])
  }))

it("a snapshot that has stayed behind a gap does not move when its keys become known", () =>
  simulate(
    Effect.gen(function* () {
      // This store serves old versions. Its cache has no cells, and may lag, as that of a Raft follower.
      const server = MemoryBackend.make()
      let isLagging = true
      const { engine, run } = yield* FarStore.openProcess({
        ...FarStore.uncached(server),
        readCache: {
          version: () => -1,
          cell: () => "unknown",
          range: () => undefined,
          recentKeys: (from, to) => (isLagging ? [] : server.sync!.recentKeys!(from, to))
        }
      })
      for (let i = 0; i < 64; i++) engine.groupCommit!.speculativeReads.foreign.earnCredit()
      const other = yield* FarStore.openProcess(server)
      const changed = Latch.makeUnsafe()
      const body = Effect.gen(function* () {
        yield* raw.get(own)
        yield* changed.await
        yield* raw.run((tx) => tx.prefetch([x], []))
        isLagging = false
        return yield* Effect.all([raw.get(y), raw.get(x)])
      })
      const reader = yield* Effect.forkChild(run(Tx.transact(body)))
      yield* settle
      yield* other.run(raw.set("other\0k", 1))
      yield* run(raw.set("other\0k", 2))
      yield* run(raw.run((tx) => [x, y].forEach((key) => tx.set(key, number(1)))))
      yield* changed.open
      const [atY, atX] = yield* Fiber.join(reader)
      expect(atX).toBe(atY)
    })
  ))

it("a speculative attempt ends, although a faster process keeps changing the rows that it loads", () =>
  play(function* ({ commit, delay, start }) {
    const pending = yield* delay("commit request", raw.set(own, 1))
    let head = 0
    yield* start(
      Effect.repeat(
        Effect.sync(() => commit(set(x, ++head))),
        Schedule.spaced(1)
      )
    )
    // It follows a pointer, which has always moved on by the time that its target arrives.
    const follow = raw.run((tx) => readers.range(tx, `target ${readers.range(tx, x)}\0k`))
    const reader = yield* start(Tx.transact(Effect.andThen(raw.get(own), follow)))
    yield* pending.resume
    yield* Effect.orDie(Effect.timeout(Fiber.join(reader), "1 second"))
  }))

it("a conflict within the process counts as local, although the snapshot can't pass a gap", () =>
  play(function* ({ commit, delay, notice, start, stats }) {
    const pending = yield* delay("commit request", raw.set(own, 1))
    const overwritten = Latch.makeUnsafe()
    const body = Effect.all([raw.get(own), raw.get(x), raw.set(y, 1), overwritten.await])
    const slow = yield* start(Tx.transact(body))
    yield* pending.resume
    commit(set("other\0k", 1))
    yield* notice(x)
    yield* start(raw.set(x, 1))
    yield* overwritten.open
    yield* Fiber.join(slow)
    expect(stats).toMatchObject({ localConflicts: 1, foreignConflicts: 0 })
  }))

describe("in a lineage that never ends,", () => {
  it("the keys of other processes take no memory", () =>
    play(function* (scene) {
      const { foreign, lineage, rows } = scene.speculativeReads
      yield* scene.run(Effect.all([raw.set(x, 1), byRange(x)], { concurrency: 2 }))
      yield* manyGaps(scene, (i) => `${x}${i}`)
      expect(scene.speculativeReads.lineage).toBe(lineage)
      expect(foreign["gaps"].length).toBeLessThan(300)
      expect(rows["knownRanges"].size).toBe(1)
    }))

  it("rows that were read once don't keep their channel subscribed", () =>
    play(function* ({ commit, notice, run, speculativeReads }) {
      yield* run(Effect.all([raw.set(x, 1), byRange(x)], { concurrency: 2 }))
      commit(set(y, 1))
      yield* notice()
      expect(speculativeReads.rows.has(x)).toBe(true)
      yield* Effect.sleep("2 minutes")
      yield* run(raw.set(own, 1))
      expect(speculativeReads.rows.has(x)).toBe(false)
    }))
})
