/**
 * A transaction reads some keys and ranges. One key changes, and the store truncates its log past the transaction's
 * version. The attempt must continue if its reads are unchanged, and restart otherwise.
 * `overlappingReaders.simulation.test.ts` can't check this: among its many changes, a detected change would hide an
 * undetected one.
 */
import { Effect } from "effect"
import { deepStrictEqual } from "node:assert"
import { isDeepStrictEqual } from "node:util"
import { it } from "vitest"
import type { Backend } from "../../../src/backend/Backend.ts"
import { limitExceeded } from "../../../src/backend/errors.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import type { ReadReply } from "../../../src/core/commits/Commit.ts"
import { Tx } from "../../../src/index.ts"
import { chooseSeed, Prng } from "../../../testing/Prng.ts"
import { Sim } from "../../../testing/Sim.ts"
import * as FarStore from "../../support/FarStore.ts"
import { Situations } from "../../support/Situations.ts"
import { raw, toNumber } from "../support.ts"
import { scale } from "../verify/support/scale.ts"
import { drawKey, drawRange, ModelStore, readAt, spans } from "./ModelStore.ts"

const situations = new Situations([
  "nothing that was read has changed",
  "only a key has changed",
  "a range has a new last entry",
  "a range has a new first entry",
  "an empty range has an entry",
  "a range has lost an entry",
  "a range has another value",
  "the check is too large for one request",
  "a range has become too large for one request"
])

const tooLarge = limitExceeded("The response is too large", { limit: "maxFrameBytes", max: 1, actual: 2 })
const quietKeys = Array.from({ length: 20 }, (_, i) => `quiet\0${i}`)
const cellsIn = ({ cells, ranges }: ReadReply) => cells.length + ranges.flat().length
const valuesOf = ({ cells, ranges }: ReadReply) => ({
  keys: cells.map((cell) => toNumber(cell?.value)),
  ranges: ranges.map((range) => range.map(({ cell, key }) => [key, toNumber(cell.value)]))
})

const noteChange = (before: ReadReply, after: ReadReply, key: string): void => {
  const [was, is] = [valuesOf(before), valuesOf(after)]
  const changed = [...was.ranges.keys()].filter((i) => !isDeepStrictEqual(was.ranges[i], is.ranges[i]))
  const hasSameKeys = isDeepStrictEqual(was.keys, is.keys)
  if (changed.length === 0)
    situations.note(hasSameKeys ? "nothing that was read has changed" : "only a key has changed")
  if (changed.length !== 1 || !hasSameKeys) return
  const [old, now] = [before.ranges[changed[0]!]!, after.ranges[changed[0]!]!]
  const hasGrown = old.length > 0 && now.length > old.length
  situations.note("a range has a new last entry", hasGrown && old.every((entry) => entry.key < key))
  situations.note("a range has a new first entry", hasGrown && old.every((entry) => entry.key > key))
  situations.note("an empty range has an entry", old.length === 0)
  situations.note("a range has lost an entry", now.length < old.length)
  situations.note(
    "a range has another value",
    [old, now].every((all) => all.some((entry) => entry.key === key))
  )
}

const runScenario = Effect.fnUntraced(function* (prng: Prng) {
  const model = new ModelStore(6)
  model.change(prng, prng.pick([6, 20]))
  const [own, other, busy] = prng.shuffle(spans)
  const reads = {
    keys: Array.from({ length: prng.below(3) }, () => drawKey(prng, prng.pick([own!, other!]))),
    ranges: prng.shuffle([own!, other!]).map((span) => drawRange(prng, span))
  }
  const readNow = () => readAt(model.states.at(-1)!, reads)
  const before = readNow()

  const server = MemoryBackend.of(model.machine)
  let maxCells = Infinity
  const read: Backend["Service"]["read"] = (request) =>
    Effect.flatMap(server.read(request), (reply) => {
      if (cellsIn(reply) <= maxCells) return Effect.succeed(reply)
      const isOneRead = request.keys.length + request.ranges.length === 1
      situations.note(
        isOneRead ? "a range has become too large for one request" : "the check is too large for one request"
      )
      return Effect.fail(tooLarge)
    })
  const { run } = yield* FarStore.openProcess(FarStore.remote({ ...server, read }), { reportInterval: 0 })

  const busyKey = drawKey(prng, busy!)
  const changeAndTruncateLog = Effect.sync(() => {
    const key = drawKey(prng, own!)
    model.write(key, prng.chance(0.75) ? "Set" : "Delete")
    noteChange(before, readNow(), key)
    while (model.machine.remembers(before.version)) model.write(busyKey, "Set")
    if (prng.chance(0.5)) maxCells = Math.max(1, ...before.ranges.map(({ length }) => length))
  })
  /** The reads of each attempt that has reached the end of the body. */
  const results: Array<unknown> = []
  let attempts = 0
  const body = Effect.gen(function* () {
    attempts++
    maxCells = Infinity
    const found = yield* raw.run((tx) => ({
      keys: reads.keys.map((key) => toNumber(tx.get(key))),
      ranges: reads.ranges.map((range) => tx.range(range).map(({ key, value }) => [key, toNumber(value)]))
    }))
    // Only a slow reader of many keys holds its version.
    yield* raw.run((tx) => {
      tx.prefetch(quietKeys, [])
      for (const key of quietKeys) tx.get(key)
    })
    if (attempts === 1) yield* Effect.delay(changeAndTruncateLog, 60)
    yield* raw.get(busyKey)
    results.push(found)
  })
  yield* run(Tx.transact(body))
  const after = valuesOf(readNow())
  deepStrictEqual([results, attempts], [[after], isDeepStrictEqual(after, valuesOf(before)) ? 1 : 2])
}, Effect.scoped)

it("an attempt that has lost its snapshot continues if and only if its reads are unchanged", async () => {
  const first = chooseSeed()
  for (let seed = first; seed < first + scale(150, 20_000); seed++)
    await new Sim({ seed, idleIterations: 1 }).run(runScenario(new Prng(seed))).catch((cause: unknown) => {
      throw new Error(`Replay: WEFT_SEED=${seed} npx vitest run lostSnapshots`, { cause })
    })
  situations.assertAllReached()
})

it.each([
  { maxRepeatedKeys: Infinity, inOneOperation: true },
  { maxRepeatedKeys: 1, inOneOperation: false }
])("an attempt makes progress although each snapshot is lost immediately: %o", ({ inOneOperation, maxRepeatedKeys }) =>
  new Sim({ seed: 1, idleIterations: 1 }).run(
    Effect.gen(function* () {
      const model = new ModelStore(6)
      const server = MemoryBackend.of(model.machine)
      // The version of an absent key is unknown, so each of these reads needs the undo log.
      const absentKeys = Array.from({ length: 5 }, (_, i) => `absent\0${i}`)
      let isBusy = false
      const read: Backend["Service"]["read"] = (request) =>
        Effect.suspend(() => {
          const { version } = model.machine
          if (isBusy) while (model.machine.remembers(version)) model.write("busy\0", "Set")
          const repeated = request.keys.length - new Set(request.keys).size
          return repeated > maxRepeatedKeys ? Effect.fail(tooLarge) : server.read(request)
        })
      const { run } = yield* FarStore.openProcess(FarStore.remote({ ...server, read }), { reportInterval: 0 })
      const body = Effect.gen(function* () {
        yield* raw.run((tx) => quietKeys.map((key) => tx.get(key)))
        yield* Effect.sleep(60)
        isBusy = true
        if (inOneOperation) yield* raw.run((tx) => absentKeys.map((key) => tx.get(key)))
        else for (const key of absentKeys) yield* raw.get(key)
        return (yield* Tx.attempt).number
      })
      deepStrictEqual(yield* run(Tx.transact(body)), 1)
    }).pipe(Effect.scoped, Effect.orDie)
  )
)
