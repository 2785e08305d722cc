/**
 * Random transactions of several processes on maps, over a network with jitter. Each body checks what it sees, also in
 * attempts that can't commit. `WEFT_SEED=n` replays a run.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { chooseSeed, Prng } from "../../../testing/Prng.ts"
import { isFullScale } from "../../../testing/scale.ts"
import { Sim } from "../../../testing/Sim.ts"
import { farStore } from "./support/farStore.ts"

type Work = Effect.Effect<unknown, unknown, Store>

const types = { key: Schema.Int, value: Schema.Int }
/** The keys 2n and 2n + 1 have the same value. */
const pairs = DMap.make("pairs", types)
const items = DMap.make("items", types)
const indexed = DMap.indexed("items", { ...types, indexes: { value: { key: Schema.Int, of: (n: number) => [n] } } })
/** Each fiber counts its finished steps here. */
const steps = DMap.make("steps", types)

const numbers = (length: number) => Array.from({ length }, (_, i) => i)

const workload = (random: Prng, report: (problem: string) => void) => {
  let unique = 0
  const pause = Effect.suspend(() => (random.below(3) === 0 ? Effect.sleep(random.below(6)) : Effect.void))
  const same = (what: string, first: Work, second: Work): Work =>
    Effect.map(Effect.all([Effect.tap(first, pause), second], { concurrency: 1 + random.below(2) }), ([a, b]) => {
      if (JSON.stringify(a) !== JSON.stringify(b)) report(`${what}: ${JSON.stringify([a, b])}`)
    })
  const count = Effect.map(items.keys(), (keys) => keys.length)
  const operation = (): Work => {
    const [key, pair] = [random.below(6), 2 * random.below(3)]
    const setPair = Effect.suspend(() => {
      unique++
      return pairs.setMany([pair, pair + 1].map((each) => [each, unique]))
    })
    const fromRange = Effect.map(pairs.entries(), (all) => Option.fromUndefinedOr(new Map(all).get(pair + 1)))
    return random.pick<Work>([
      items.set(key, key),
      items.set(key, 0, { timeToLive: 1 + random.below(30) }),
      items.getAndSet(key, 1),
      items.remove(key),
      Effect.andThen(items.set(key + 6, 0), items.remove(key + 6)),
      key < 2 ? items.clear : pause,
      Tx.transact(same("size", items.size, count)),
      setPair,
      setPair,
      pairs.getMany([pair, key]),
      Tx.transact(same("pair", pairs.get(pair), pairs.get(pair + 1))),
      Tx.transact(same("pair", pairs.get(pair + 1), pairs.get(pair))),
      Tx.transact(same("range", pairs.get(pair), fromRange))
    ])
  }
  const draw = (depth: number): Work => {
    if (depth === 0 || random.below(3) === 0) return operation()
    const parts = numbers(1 + random.below(3)).map(() => draw(depth - 1))
    const body = Effect.all(parts, { concurrency: random.below(2) === 0 ? 1 : "unbounded" })
    return Tx.transact(random.below(6) === 0 ? Tx.orElse(Effect.andThen(body, Tx.retry), operation) : body)
  }
  const checkIndex = Tx.transact(
    same(
      "index",
      Effect.map(indexed.by.value.entries(), (all) => all.length),
      indexed.size
    )
  )
  return { draw, checkIndex }
}

const simulate = Effect.fnUntraced(function* (seed: number) {
  const random = new Prng(seed)
  const problems: Array<string> = []
  const { checkIndex, draw } = workload(random, (problem) => problems.push(problem))
  const open = farStore()
  const link = () => ({ hasCache: random.below(2) === 0, millis: () => (random.below(8) === 0 ? random.below(8) : 1) })
  const processes = [yield* open(link()), yield* open(link())]
  const [fibers, rounds] = [5, 15]
  const done = numbers(fibers).map(() => 0)
  const work = Effect.fnUntraced(function* (fiber: number) {
    for (let round = 1; round <= rounds; round++) {
      const next = Tx.transact(draw(2))
      yield* random.below(8) === 0 ? Effect.timeoutOption(next, random.below(8)) : next
      if (fiber === 4 && round > 10) yield* checkIndex
      if (random.below(3) > 0 && round < rounds) continue
      yield* steps.set(fiber, round)
      done[fiber] = round
      const other = random.below(fibers)
      const atLeast = done[other]!
      if (Option.getOrElse(yield* steps.get(other), () => 0) < atLeast) problems.push("stale read")
    }
  })
  const awaitEnd = (fiber: number) =>
    Tx.transact(Effect.flatMap(steps.get(fiber), (step) => (Option.contains(step, rounds) ? Effect.void : Tx.retry)))
  const all = numbers(fibers).flatMap((fiber) => [
    processes[fiber < 3 + (seed % 2) ? 0 : 1]!.run<unknown, unknown>(work(fiber)),
    processes[fiber % 2]!.run(awaitEnd(fiber))
  ])
  yield* Effect.timeout(Effect.all(all, { concurrency: "unbounded" }), "1 minute")
  yield* processes[0]!.run(checkIndex)
  return problems
})

const first = chooseSeed()

it.each(numbers(isFullScale ? 300 : 20).map((i) => first + i))(
  "each attempt sees one state, no read is stale, and all fibers end (replay: WEFT_SEED=%i)",
  async (seed) => expect(await new Sim({ seed }).run(Effect.orDie(Effect.scoped(simulate(seed))))).toEqual([])
)
