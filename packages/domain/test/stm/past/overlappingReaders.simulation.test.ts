/**
 * Transactions, scans and held versions overlap in one process, so they share its undo log, its stream of changes and its
 * read cache. Each reader must see one state that the store has had, or fail with the error of an injected fault.
 * `world.ts` picks the connection and the faults by the seed, and `situations` lists the cases that the runs must
 * reach.
 */
import { Effect, Fiber, References, Stream } from "effect"
import { deepStrictEqual, ok } from "node:assert"
import { it } from "vitest"
import { limitExceeded } from "../../../src/backend/errors.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import type { Entry, Range, ReadReply } from "../../../src/core/commits/Commit.ts"
import { sizeOf } from "../../../src/core/commits/Reads.ts"
import { epochOf } from "../../../src/core/commits/Version.ts"
import type { KeySpan } from "../../../src/core/keys/Key.ts"
import { Tx } from "../../../src/index.ts"
import { scan } from "../../../src/stm/store/scan.ts"
import type { HeldVersion, Source } from "../../../src/stm/past/HeldVersion.ts"
import { attemptOf } from "../../../src/stm/context/currentAttempt.ts"
import { chooseSeed, Prng } from "../../../testing/Prng.ts"
import { Sim } from "../../../testing/Sim.ts"
import * as FarStore from "../../support/FarStore.ts"
import { Situations } from "../../support/Situations.ts"
import { raw, toNumber } from "../support.ts"
import { scale } from "../verify/support/scale.ts"
import { drawKey, drawRange, readAt, spans, type State } from "./ModelStore.ts"
import { connections, faultOf, makeWorld, type World } from "./world.ts"

const situations = new Situations([
  "a snapshot joins a stream that is ahead",
  "a snapshot is older than the stream",
  "a snapshot needs commits that the stream has dropped",
  "a snapshot needs other ranges than the stream has",
  "a snapshot is lost while a reply that it could undo is in flight",
  "a reply is older than its snapshot",
  "a reply is of a later epoch",
  "a reply is ahead of the stream",
  "newer keys use up the limit of a range",
  "the store shortens a page of a scan",
  "only the first key of a cached range has changed",
  "a collection is caught up from the store's log",
  "a collection is first read after the store has forgotten the version",
  "a snapshot outlives the loss of a range",
  "a transaction runs again",
  "a transaction goes on after the loss of its snapshot",
  "a reader fails by: small undo log",
  "a reader fails by: short store log",
  "a reader fails by: new epochs",
  "a reader fails by: failing streams"
])

const show = (entries: ReadonlyArray<Entry>) => entries.map(({ cell, key }) => `${key}=${toNumber(cell.value)}`).join()
const showReply = ({ cells, ranges, version }: ReadReply) => [
  version,
  cells.map((cell) => toNumber(cell?.value)),
  ranges.map(show)
]
const rangeAt = (state: State, range: Range) => show(readAt(state, { keys: [], ranges: [range] }).ranges[0]!)

const pause = (prng: Prng) => Effect.sleep(prng.below(prng.chance(0.1) ? 120 : 10))

const drawSpans = (prng: Prng): readonly [KeySpan, ...Array<KeySpan>] => {
  const [first, second] = prng.shuffle(spans)
  return prng.chance(0.6) ? [first!] : [first!, second!]
}

const knownUpToOf = ({ trackedRanges }: HeldVersion) =>
  Math.min(...trackedRanges.live.map(({ knownUpTo }) => knownUpTo))

const noteOpening = ({ streams }: World, held: HeldVersion): void => {
  const [{ version }, ranges, knownUpTo] = [held, held.interest.ranges ?? spans, knownUpToOf(held)]
  for (const [request, delivered] of streams) {
    const isCovered = ranges.every(({ start }) => request.ranges?.some((own) => own.start === start) ?? true)
    if (!isCovered) situations.note("a snapshot needs other ranges than the stream has")
    else if (version < request.from) situations.note("a snapshot is older than the stream")
    else if (version < knownUpTo) situations.note("a snapshot joins a stream that is ahead")
    else situations.note("a snapshot needs commits that the stream has dropped", version < delivered)
  }
}

/** Holds a recent version, as a reader does whose first reply was late. */
const heldVersion = Effect.fnUntraced(function* (world: World) {
  const { engine, faults, model, prng } = world
  const state = model.drawState(prng, prng.pick([1, 4, 12]))
  const ranges = prng.chance(0.7) ? drawSpans(prng) : undefined
  const held = engine.past.open(state.version, { name: "held", ranges, followsFromStart: prng.chance(0.3) })
  yield* Effect.addFinalizer(() => Effect.sync(() => held.close()))
  noteOpening(world, held)
  let isLossNeedless = false
  let hasReadLaterEpoch = false
  let trackedRanges = held.trackedRanges.live
  const { onEnd } = held
  held.onEnd = (error) => {
    onEnd?.(error)
    const isGap = error !== undefined && faultOf(error) === "short store log"
    const lost = trackedRanges.filter(({ loss }) => loss?.error === error)
    isLossNeedless =
      isGap && !faults.has("large commits") && lost.some(({ knownUpTo }) => model.machine.remembers(knownUpTo))
  }
  const source: Source = {
    read: Effect.fnUntraced(function* (request) {
      // An empty read is a probe. No stream of this world is silent for that long.
      ok(sizeOf(request) > 0, "A read that waits for the stream was not woken")
      const reply = yield* engine.backend.read(request)
      hasReadLaterEpoch ||= epochOf(reply.version) > epochOf(held.version)
      situations.note("a reply is of a later epoch", hasReadLaterEpoch)
      const isKnown = held.version < reply.version && reply.version <= knownUpToOf(held)
      situations.note(
        "a snapshot is lost while a reply that it could undo is in flight",
        isKnown && held.loss !== undefined
      )
      situations.note("a reply is older than its snapshot", reply.version < held.version)
      situations.note("a reply is ahead of the stream", reply.version > knownUpToOf(held))
      situations.note("newer keys use up the limit of a range", request.keys.length === 0 && request.ranges.length > 0)
      return reply
    })
  }
  for (let left = prng.between(1, 6); left > 0; left--) {
    const span = prng.pick(ranges ?? spans)
    const reads = {
      keys: [drawKey(prng, span), drawKey(prng, span)],
      ranges: prng.chance(0.7) ? [drawRange(prng, span)] : []
    }
    const count = held.ranges.length
    trackedRanges = held.trackAll(reads)
    const isLate = held.ranges.length > count && trackedRanges[0]!.knownUpTo < model.machine.version
    situations.note("a collection is caught up from the store's log", isLate && !trackedRanges[0]!.isFollowed)
    const isBeyondLog = !model.machine.remembers(held.version) && trackedRanges[0]!.isFollowed
    situations.note("a collection is first read after the store has forgotten the version", isLate && isBeyondLog)
    const exit = yield* Effect.exit(held.read(source, reads))
    situations.note(
      "a snapshot outlives the loss of a range",
      exit._tag === "Success" && !held.mayRead(drawKey(prng, prng.pick(ranges ?? spans)))
    )
    ok(!isLossNeedless, "A gap has ended a snapshot that lacked none of its commits")
    deepStrictEqual(showReply(yield* exit), showReply(readAt(state, reads)))
    ok(!hasReadLaterEpoch, "A snapshot has trusted a later epoch, which may have lost its commits")
    yield* pause(prng)
  }
}, Effect.scoped)

const tooLarge = limitExceeded("The response is too large", { limit: "maxFrameBytes", max: 1, actual: 2 })

const scanInPages = Effect.fnUntraced(function* ({ engine, model, prng }: World) {
  const [ranges, max] = [drawSpans(prng), prng.between(2, 5)]
  const read: Source["read"] = (request) => {
    const actual = model.machine.range(request.ranges[0] ?? { start: "", end: "" }).length
    situations.note("the store shortens a page of a scan", actual > max)
    if (actual <= max) return engine.backend.read(request)
    return Effect.fail(tooLarge)
  }
  const least = model.machine.version
  const stream = scan(ranges, { name: "scan", backend: { read }, past: engine.past, least })
  const pages = yield* Stream.runCollect(Stream.tap(stream, () => pause(prng)))
  const state = model.states.findLast(({ version }) => version <= pages[0]!.version)!
  ok(state.version >= least, "A scan is older than its caller has allowed")
  deepStrictEqual(
    show(pages.flatMap(({ entries }) => entries)),
    show(readAt(state, { keys: [], ranges }).ranges.flat())
  )
})

const noteCachedRange = ({ engine }: World, state: State, range: Range): void => {
  const cached = engine.backend.readCache?.range(range)
  if (cached === undefined || show(cached) === rangeAt(state, range)) return
  const others = show(cached.filter(({ key }) => key !== range.start))
  const areOthersSame = others === rangeAt(state, { ...range, start: `${range.start}\0` })
  situations.note("only the first key of a cached range has changed", areOthersSame)
}

const quietKeys = Array.from({ length: 20 }, (_, i) => `quiet\0${i}`)

/** Checks each read immediately, so an attempt that is discarded later must see one state, too. */
const transaction = Effect.fnUntraced(function* (world: World) {
  const { connection, model, prng, run } = world
  const [readOnly, steps, concurrency] = [prng.chance(0.5), prng.between(2, 12), prng.between(1, 2)]
  const versionAtStart = model.machine.version
  // Epochs are shorter than a long reader, which would restart forever.
  const isLong = prng.chance(0.4) && !world.faults.has("new epochs")
  let hasMixedStates = false
  const body = Effect.gen(function* () {
    situations.note("a transaction runs again", (yield* Tx.attempt).number > 1)
    const observations: Array<(state: State) => boolean> = []
    let newestMatch: State | undefined
    const step = Effect.gen(function* () {
      const span = prng.pick(spans)
      if (prng.chance(0.4)) {
        const key = drawKey(prng, span)
        const found = yield* raw.get(key)
        observations.push((state) => toNumber(readAt(state, { keys: [key], ranges: [] }).cells[0]?.value) === found)
      } else {
        const range = drawRange(prng, span)
        if (readOnly && newestMatch !== undefined) noteCachedRange(world, newestMatch, range)
        const items = yield* raw.run((tx) => tx.range(range))
        const found = items.map(({ key, value }) => `${key}=${toNumber(value)}`).join()
        observations.push((state) => rangeAt(state, range) === found)
      }
      newestMatch = model.states.findLast((state) => observations.every((holdsIn) => holdsIn(state)))
      // The engine would discard a defect together with its attempt.
      hasMixedStates ||= newestMatch === undefined
      yield* pause(prng)
    })
    // A long reader of keys that never change holds its version, and can move on after a loss.
    if (isLong)
      yield* Effect.andThen(
        raw.run((tx) => quietKeys.map((key) => tx.get(key))),
        Effect.sleep(60)
      )
    yield* Effect.replicateEffect(step, steps, { concurrency })
    const { snapshot } = yield* Effect.withFiber((fiber) => Effect.succeed(attemptOf(fiber)!))
    situations.note("a transaction goes on after the loss of its snapshot", snapshot.hasMovedWhileHeld === true)
    return newestMatch
  })
  const exit = yield* Effect.exit(run(Tx.transactWith(body, { readOnly })))
  ok(!hasMixedStates, "An attempt has seen a state that the store never had")
  const state = yield* exit
  ok(connection === "lagging member" || state!.version >= versionAtStart, "A transaction has missed an earlier commit")
})

type Reader = (world: World) => Effect.Effect<void, StoreError>

const readThroughFaults = (world: World, reader: Reader) =>
  Effect.catch(reader(world), (error) => {
    const fault = faultOf(error)
    const isDrawn = fault !== undefined && world.faults.has(fault)
    if (!isDrawn && !(fault === "short store log" && world.faults.has("large commits"))) return Effect.fail(error)
    return Effect.sync(() => situations.note(`a reader fails by: ${fault}`))
  })

const runScenario = Effect.fnUntraced(function* (seed: number) {
  const prng = new Prng(seed)
  const world = yield* makeWorld(prng, connections[seed % connections.length]!)
  const { engine, faults, model, streams } = world
  const readers = prng.pick<ReadonlyArray<Reader>>([
    [heldVersion, scanInPages],
    [transaction],
    [heldVersion, scanInPages, transaction]
  ])
  const readOnce = Effect.gen(function* () {
    yield* pause(prng)
    const reading = readThroughFaults(world, prng.pick(readers))
    yield* prng.chance(0.1) ? Effect.timeoutOption(reading, prng.below(60)) : reading
  })
  const writing = yield* Effect.forkChild(Effect.forever(world.write))
  yield* Effect.replicateEffect(readOnce, 16, { concurrency: prng.between(2, 6) })
  ok(writing.pollUnsafe() === undefined, "The writer has failed")
  yield* Fiber.interrupt(writing)
  yield* Effect.sleep(200)
  deepStrictEqual([engine.past.log.snapshots.size, engine.past.log.bytes, streams.size], [0, 0, 0])

  // Liveness: once the faults end, readers succeed concurrently with as many commits as the smallest limits allow.
  faults.clear()
  const change = Effect.sync(() => model.change(prng, 1))
  yield* Effect.replicateEffect(change, 12)
  const writer = Effect.replicateEffect(Effect.delay(change, 15), 3)
  yield* Effect.all([writer, scanInPages(world), transaction(world)], { concurrency: "unbounded" })
}, Effect.scoped)

it("readers that overlap each see one state of the store", async () => {
  const first = chooseSeed()
  for (let seed = first; seed < first + scale(120, 10_000); seed++) {
    const history = runScenario(seed).pipe(
      Effect.timeout("20 seconds"),
      Effect.provideService(References.MinimumLogLevel, "None")
    )
    await new Sim({ seed, idleIterations: 1 }).run(history).catch((cause: unknown) => {
      throw new Error(`Replay: WEFT_SEED=${seed} npx vitest run overlappingReaders`, { cause })
    })
  }
  situations.assertAllReached()
})

it("if two concurrent first reads get different versions, the newer one is undone without a second read", () =>
  new Sim({ seed: 1 }).run(
    Effect.gen(function* () {
      const server = MemoryBackend.make()
      const writer = yield* FarStore.openProcess(server)
      const write = (n: number) => Effect.orDie(writer.run(Tx.transact(Effect.all([raw.set("a", n), raw.set("b", n)]))))
      const far = FarStore.remote(server)
      const asked: Array<string> = []
      const { run } = yield* FarStore.openProcess({
        ...far,
        read: (request) => {
          asked.push(...request.keys.filter((key) => key === "a" || key === "b"))
          const before = request.keys.includes("b") ? Effect.delay(write(2), 10) : Effect.void
          return Effect.andThen(before, far.read(request))
        }
      })
      yield* write(1)
      const both = Effect.all([raw.get("a"), raw.get("b")], { concurrency: 2 })
      deepStrictEqual(yield* run(Tx.transactWith(both, { readOnly: true })), [1, 1])
      deepStrictEqual(asked, ["a", "b"])
    }).pipe(Effect.scoped, Effect.orDie)
  ))
