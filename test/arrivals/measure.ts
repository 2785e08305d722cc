/** Makes calls at random times (Poisson arrivals), whether earlier calls have ended or not. */
import { Array, Effect, Fiber, Latch, Logger } from "effect"
import { Prng } from "@weft/domain/testing/Prng"
import { Sim } from "@weft/domain/testing/Sim"
import { Collections } from "@weft/server"
import type { Way } from "./stores.ts"
import { type Handles, handles, type Row } from "./table.ts"

export interface Load {
  readonly processes: number
  /** The total for all processes. */
  readonly callsPerRoundTrip: number
  readonly calls: number
}

// The rows that run on a typed client use only what both kinds of handles have.
const remote = Collections.remote<{}>(handles) as Handles

/** Returns how many round trips each call has lasted, in the order of their arrival. */
export const measure = (way: Way, row: Row, load: Load, seed: number): Promise<Array<number>> => {
  const sim = new Sim({ taskDuration: 0.0001 })
  const random = new Prng(seed)
  const own = way.isTyped ? remote : handles
  const numbers = Array.range(0, load.processes + load.calls - 1)
  const seen = numbers.map(() => Latch.makeUnsafe(row.consume === undefined))
  const timedCall = Effect.fnUntraced(function* (n: number) {
    const startMillis = sim.elapsedMillis
    yield* row.call(own, n)
    yield* seen[n]!.await
    return (sim.elapsedMillis - startMillis) / way.roundTripMillis
  })
  const program = Effect.gen(function* () {
    const open = yield* way.start(sim, random.fork())
    if (row.prepare !== undefined) yield* (yield* open).run(row.prepare(own, numbers))
    const callers = yield* Effect.replicateEffect(open, load.processes)
    if (row.consume !== undefined) {
      const consume = row.consume(own, (n) => Effect.asVoid(seen[n]!.open))
      for (const { run } of yield* Effect.replicateEffect(open, load.processes)) yield* Effect.forkScoped(run(consume))
      yield* Effect.sleep("1 second")
    }
    // The first call of a process also opens its collection and its session.
    for (const [n, { run }] of callers.entries()) yield* run(timedCall(n))
    const fibers = []
    for (const n of numbers.slice(callers.length)) {
      yield* Effect.sleep((-Math.log(1 - random.unit()) * way.roundTripMillis) / load.callsPerRoundTrip)
      fibers.push(yield* Effect.forkChild(random.pick(callers).run(timedCall(n))))
    }
    return yield* Fiber.joinAll(fibers)
  })
  const limited = program.pipe(Effect.timeout("1 minute"), Effect.scoped, Effect.provide(Logger.layer([])))
  // Each step has received its services from its process.
  return sim.run(limited as Effect.Effect<Array<number>, unknown>)
}
