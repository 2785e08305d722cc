/**
 * Property test of random programs whose transactions share an Effect cache and a `RequestResolver`:
 * - Each transaction takes effect once and whole, or fails and leaves nothing.
 * - No caller sees a value that was not committed, or a bailout.
 * - A transaction is refused only if the program lacks `Tx.outside` or `Tx.resolver`.
 */
import { Effect, Schema } from "effect"
import { expect, it } from "vitest"
import { DRef, Tx } from "../../../src/index.ts"
import * as Prng from "../../../testing/Prng.ts"
import { isFullScale } from "../../../testing/scale.ts"
import { type Elsewhere, storeKinds, runOn } from "../twoStores.ts"
import { ask, endOf, forks, keepers, plainResolver, type Work } from "./mechanisms.ts"

const count = DRef.make("count", { value: Schema.Int, initial: 0 })
/** Each transaction makes this 1, and then 0 again. */
const dirty = DRef.make("dirty", { value: Schema.Int, initial: 0 })

function* play(random: Prng.Prng, elsewhere: Elsewhere) {
  const forked = (work: Work): Work => (random.chance(0.5) ? forked(random.pick(Object.values(forks))(work)) : work)
  const [hasOutside, hasResolver] = [random.chance(0.7), random.chance(0.7)]
  const lookup = forked(dirty.get)
  const kept = yield* random.pick(Object.values(keepers))(hasOutside ? Tx.outside(lookup) : lookup)
  const plain = plainResolver(forked(count.get))
  const batched = ask(hasResolver ? Tx.resolver(plain) : plain)
  const seen = new Set([0])
  const look = Effect.tap(kept, (value) => Effect.sync(() => seen.add(value)))
  let commits = 0
  const counted = Effect.map(() => commits++)
  const increment = (last: Effect.Effect<void, string>) => {
    const steps = Effect.all([dirty.set(1), forked(batched), forked(look), dirty.set(0)])
    return counted(Tx.transact(Effect.flatMap(steps, ([, before]) => Effect.andThen(count.set(before + 1), last))))
  }
  const callers: ReadonlyArray<() => Work> = [
    () => increment(Effect.void),
    () => increment(Effect.sleep(3)),
    () => increment(Effect.fail("rolled back")),
    () => counted(elsewhere(count.update((n) => n + 1))),
    () => look,
    () => batched
  ]
  const calls = Array.from({ length: 6 }, () => Effect.delay(random.pick(callers)(), random.pick([0, 0, 1, 4])))
  for (const end of yield* Effect.forEach(calls, endOf, { concurrency: "unbounded" }))
    expect(end).toMatch(hasOutside && hasResolver ? /^(ok|rolled back)$/ : /^(ok|rolled back|SharedWorkInTransaction)/)
  yield* Effect.delay(look, "1 second")
  expect({ count: yield* count.get, seen: [...seen] }).toEqual({ count: commits, seen: [0] })
}

it.each(storeKinds)("random programs run atomically or fail with SharedWorkInTransaction, %s", async (storeKind) => {
  const first = Prng.chooseSeed()
  for (let seed = first; seed < first + (isFullScale ? 2_000 : 100); seed++)
    await runOn(storeKind, (elsewhere) => play(Prng.make(seed), elsewhere), seed).catch((cause) => {
      throw new Error(`Replay: WEFT_SEED=${seed}`, { cause })
    })
})
