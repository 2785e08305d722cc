/**
 * An operation that waits for the store several times sees one version, no matter when the store responds to its reads
 * and to the commits of the same process. `WEFT_SEED=n` runs one seed.
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { expect, it } from "vitest"
import { Backend } from "../../src/backend/Backend.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { Store } from "../../src/stm/store/Store.ts"
import { chooseSeed, Prng } from "../../testing/Prng.ts"
import { number, raw, toNumber } from "./support.ts"

const seed = chooseSeed()

/** Calls and answers take up to `maxIterations` iterations of the event loop. */
const delayed = (random: Prng, maxIterations: number): Layer.Layer<Backend> =>
  Layer.sync(Backend, () => {
    const { sync: _, ...backend } = MemoryBackend.make()
    const delay = Effect.suspend(() => Effect.repeat(Effect.yieldNow, { times: random.below(maxIterations) }))
    const withDelays = <A, E>(call: Effect.Effect<A, E>) =>
      Effect.andThen(
        delay,
        Effect.tap(call, () => delay)
      )
    return Backend.of({
      ...backend,
      read: (request) => withDelays(backend.read(request)),
      commit: (requests) => withDelays(backend.commit(requests))
    })
  })

it(`an operation reads two cells at one version (replay: WEFT_SEED=${seed})`, () =>
  Effect.gen(function* () {
    const write = (n: number) =>
      raw.run((tx) => {
        tx.set("a", number(n))
        tx.set("b", number(n))
      })
    const read = raw.run((tx) => [toNumber(tx.get("a")), toNumber(tx.get("b"))])
    for (let i = 1; i <= 100; i++) {
      const [found] = yield* Effect.all([read, write(i)], { concurrency: 2 })
      expect(found[0]).toBe(found[1])
    }
  }).pipe(Effect.provide(Store.layer(delayed(new Prng(seed), 12))), Effect.runPromise))
