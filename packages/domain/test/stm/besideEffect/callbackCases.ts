/** A library's async callback as one transaction, as docs/guide/async.md shows it. Each case needs a store and two processes. */
import { type Context, Effect, Fiber, Option, Scheduler, Schema } from "effect"
import { expect } from "vitest"
import { DCounter, DMap, DQueue, type Store, Tx } from "../../../src/index.ts"

type Run = <A, E>(self: Effect.Effect<A, E, Store | Tx.Transaction>) => Promise<A>
type Callback<A> = (run: Run, signal: AbortSignal) => Promise<A>

const bodyOf = Effect.fnUntraced(function* <A>(callback: Callback<A>) {
  const run = Effect.runPromiseWith(yield* Effect.context<Store | Tx.Transaction>())
  // @effect-diagnostics-next-line unknownInEffectCatch:off -- the library expects the error of its own callback
  return yield* Effect.tryPromise({ try: (signal) => callback(run, signal), catch: (error) => error })
})

/** As in the guide. */
const inTransaction = <A>(callback: Callback<A>) => Tx.transact(bodyOf(callback))

export const processOf = (context: Context.Context<Store>) => ({
  run: Effect.runPromiseWith(context),
  fork: Effect.runForkWith(context),
  transaction: <A>(callback: Callback<A>) => Effect.runPromiseWith(context)(inTransaction(callback))
})

type Process = ReturnType<typeof processOf>

/** `name` is a collection name that the store does not have yet. */
type Case = (name: string, here: Process, other: Process) => Promise<void>

const numbers = (name: string) => {
  const map = DMap.make(name, { key: Schema.String, value: Schema.Int })
  return {
    map,
    set: map.set,
    get: (key: string) =>
      Effect.map(
        map.get(key),
        Option.getOrElse(() => 0)
      )
  }
}

const outcomeOf = (promise: Promise<unknown>) =>
  promise.then(
    () => "resolved",
    (error: { readonly _tag?: string }) => error._tag
  )

/** What a callback may do with a rejection. */
const reactions: Record<string, (error: unknown) => void> = {
  "passes on": (error) => {
    throw error
  },
  wraps: (cause) => {
    throw new Error("The adapter has failed", { cause })
  },
  swallows: () => {}
}

const afterConflict =
  (react: (error: unknown) => void): Case =>
  async (name, here, other) => {
    const { get, map, set } = numbers(name)
    const seen: Array<number> = []
    let runs = 0
    await here.transaction(async (run) => {
      const a = await run(get("a"))
      await run(set(`run ${++runs}`, 1))
      if (runs === 1) await other.transaction((run) => Promise.all([run(set("a", 1)), run(set("b", 1))]))
      await run(get("b")).then((b) => seen.push(a - b), react)
    })
    expect(runs).toBeGreaterThan(1)
    expect(new Set(seen)).toEqual(new Set([0]))
    expect(await other.run(map.keys())).toEqual(["a", "b", `run ${runs}`])
  }

const waitsForItem =
  (react: (error: unknown) => void): Case =>
  async (name, here, other) => {
    const queue = DQueue.make(name, { value: Schema.Int })
    const rejected = Promise.withResolvers<void>()
    const taken = here.transaction((run) => run(queue.take).catch(react).finally(rejected.resolve))
    await rejected.promise
    await other.run(queue.offer(7))
    expect(await taken).toBe(7)
  }

export const cases: Record<string, Case> = {
  ...Object.fromEntries(
    Object.entries(reactions).map(([what, react]) => [
      `a callback that ${what} the rejection of a conflict runs again, and only its last run writes`,
      afterConflict(react)
    ])
  ),

  "callbacks of two processes lose no update, whatever they do with rejections": async (name, here, other) => {
    const { get, set } = numbers(name)
    let runs = 0
    const increment = (process: Process, react: (error: unknown) => void) =>
      process.transaction(async (run) => {
        runs++
        try {
          const [a, b] = await Promise.all([run(get("a")), run(get("b"))])
          await new Promise(setImmediate)
          await run(set("a", a + 1))
          await run(Tx.transact(set("b", b + 1)))
        } catch (error) {
          react(error)
        }
      })
    const all = [here, other, here, other, here, other].flatMap((process) =>
      Object.values(reactions).map((react) => increment(process, react))
    )
    await Promise.all(all)
    expect(await here.run(Effect.all([get("a"), get("b")]))).toEqual([all.length, all.length])
    expect(runs).toBeGreaterThan(all.length)
  },

  "a callback that throws writes nothing, and its caller gets that error": async (name, here) => {
    const { map, set } = numbers(name)
    const error = new Error("no")
    const thrown = here.transaction((run) => run(set("a", 1)).then(() => Promise.reject(error)))
    await expect(thrown).rejects.toBe(error)
    expect(await here.run(map.size)).toBe(0)
  },

  "a failed call rejects with its error, and the callback may go on": async (name, here) => {
    const { map, set } = numbers(name)
    const tag = await here.transaction(async (run) => {
      await run(set("a", 1))
      return outcomeOf(run(map.update("missing", (n) => n + 1)))
    })
    expect([tag, await here.run(map.keys())]).toEqual(["KeyNotFound", ["a"]])
  },

  "an interruption aborts the signal, and the callback's later calls reject": async (name, here) => {
    const { map, set } = numbers(name)
    const [begun, late] = [Promise.withResolvers<void>(), Promise.withResolvers<unknown>()]
    const fiber = here.fork(
      inTransaction(async (run, signal) => {
        await run(set("a", 1))
        const aborted = new Promise((resolve) => signal.addEventListener("abort", resolve))
        begun.resolve()
        await aborted
        late.resolve(outcomeOf(run(set("b", 1))))
      })
    )
    await begun.promise
    await here.run(Fiber.interrupt(fiber))
    expect([await late.promise, await here.run(map.size)]).toEqual(["TransactionEnded", 0])
  },

  "a call that nobody awaits is either committed or rejected": async (name, here, other) => {
    const { map, set } = numbers(name)
    const outcomes = new Set<unknown>()
    await here.run(set("opened", 1))
    for (let delay = 0; delay < 12; delay++) {
      const keys = [`read ${delay}`, `blind ${delay}`] as const
      let calls: Array<Promise<unknown>> = []
      await here.transaction(async (run) => {
        await run(set("a", delay))
        let later = Promise.resolve()
        for (let i = 0; i < delay; i++)
          later = i < 8 ? later.then() : later.then(() => new Promise((resolve) => setImmediate(resolve)))
        const writes = [map.getOrSet(keys[0], () => 1), set(keys[1], 1)]
        calls = writes.map((write) => outcomeOf(later.then(() => run(write))))
      })
      for (const [i, outcome] of (await Promise.all(calls)).entries()) {
        expect(outcome).toBe((await other.run(map.has(keys[i]!))) ? "resolved" : "TransactionEnded")
        outcomes.add(outcome)
      }
    }
    expect(outcomes.size).toBe(2)
  },

  "that also holds wherever the scheduler pauses the end of the transaction": async (name, here, other) => {
    const counter = DCounter.make(name)
    const withBudget = (operations: number) => Effect.provideService(Scheduler.MaxOpsBeforeYield, operations)
    let resolved = 0
    const addUntilRejected = async (run: Run) => {
      for (;;) {
        await run(counter.add(1).pipe(withBudget(2048)))
        resolved++
        await new Promise(setImmediate)
      }
    }
    await here.run(counter.set(0))
    for (let steps = 8; steps < 24; steps++) {
      const ended = Promise.withResolvers<unknown>()
      let body = bodyOf(async (run) => ended.resolve(outcomeOf(addUntilRejected(run))))
      for (let i = 0; i < steps; i++) body = Effect.andThen(body, Effect.void)
      await here.run(Tx.transact(body).pipe(withBudget(8)))
      expect([await ended.promise, await other.run(counter.get)]).toEqual(["TransactionEnded", resolved])
    }
  },

  "a call of an earlier run does not reach the next one": async (name, here, other) => {
    const { get, map, set } = numbers(name)
    let first: Run | undefined
    const outcome = await here.transaction(async (run) => {
      await run(Effect.flatMap(get("a"), (a) => set("b", a)))
      if (first !== undefined) return outcomeOf(first(set("late", 1)))
      first = run
      await other.run(set("a", 1))
      return "first run"
    })
    expect([outcome, await here.run(map.keys())]).toEqual(["TransactionEnded", ["a", "b"]])
  },

  "a callback that passes on the rejection of a take waits for an item": waitsForItem(reactions["passes on"]!),

  "so does one that wraps it as a cause": waitsForItem(reactions["wraps"]!),

  "a callback that swallows the rejection of a take does not wait": async (name, here) => {
    const queue = DQueue.make(name, { value: Schema.Int })
    expect(await here.transaction((run) => outcomeOf(run(queue.take)))).toBe("Bailout")
  }
}
