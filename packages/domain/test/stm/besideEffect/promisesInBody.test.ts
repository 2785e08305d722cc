/** Async code in a transaction that calls `runPromise` must not write. Promises don't run in simulated time. */
import { describe, expect, it } from "@effect/vitest"
import { Context, Effect, Fiber, Schema, Tracer } from "effect"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { DCounter, DQueue, Lock, Store, Tx } from "../../../src/index.ts"
import { openProcess, remote } from "../../support/FarStore.ts"
import { storeKinds } from "../twoStores.ts"

const charges = DCounter.make("charges")
const inbox = DQueue.make("inbox", { value: Schema.Int })
const charge = charges.add(1)

const outcomeOf = (promise: Promise<unknown>) =>
  promise.then(
    () => "written",
    (error) => error.reason._tag
  )

describe.each(storeKinds)("%s", (storeKind) => {
  const open = Effect.suspend(() => {
    const server = MemoryBackend.make()
    return Effect.map(openProcess(storeKind === "in memory" ? server : remote(server)), ({ store }) =>
      Effect.runPromiseWith(Context.make(Store, store))
    )
  })
  const test = (name: string, body: (run: any) => Promise<void>) =>
    it.live(name, () => Effect.flatMap(open, (run) => Effect.promise(() => body(run))))
  const inTransaction = (work: () => Promise<unknown>) => Tx.transact(Effect.promise(work))

  test("a write is refused, and the error names the transaction and both ways out", async (run) => {
    const pay = Tx.fn("pay")(() => Effect.tryPromise(() => run(Effect.flip(charge))))
    const { message }: Error = await run(pay())
    for (const fact of ['"pay"', "runPromiseWith", "Tx.outside"]) expect(message).toContain(fact)
    expect(await run(charges.get)).toBe(0)
  })

  test("so is one after an await, in a transaction of its own, in a span, in a branch, and a take", async (run) => {
    await run(Effect.andThen(inbox.offer(1), charges.get))
    const later = (write: unknown) => Effect.promise(() => outcomeOf(new Promise(setImmediate).then(() => run(write))))
    const body = Effect.all(
      [later(charge), later(Tx.transact(charge)), Effect.withSpan(later(charge), "pay"), later(inbox.take)],
      { concurrency: 2 }
    )
    expect(await run(Tx.transact(body))).toEqual(Array(4).fill("InvalidInput"))
    expect(await run(Effect.all([charges.get, inbox.size]))).toEqual([0, 1])
  })

  test("so is one in a part that provides another tracer", async (run) => {
    const escaping = Effect.promise(() => outcomeOf(run(charge)))
    expect(await run(Tx.transact(Effect.withTracer(escaping, Tracer.nativeTracer)))).toBe("InvalidInput")
  })

  test("so is a take that would share the commit of another caller's", async (run) => {
    const waiting = run(inbox.take)
    await run(Effect.andThen(inbox.size, Effect.yieldNow))
    const escaped = run(inTransaction(() => outcomeOf(run(inbox.take))))
    await run(Effect.andThen(inbox.size, inbox.offerAll([1, 2, 3])))
    expect([await waiting, await escaped, await run(inbox.size)]).toEqual([1, "InvalidInput", 2])
  })

  test("so is one that comes after the transaction was interrupted", async (run) => {
    const [begun, interrupted] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
    let late: Promise<unknown> | undefined
    const work = () => {
      begun.resolve()
      return (late = outcomeOf(interrupted.promise.then(() => run(charge))))
    }
    const fiber = await run(Effect.forkDetach(inTransaction(work)))
    await begun.promise
    await run(Fiber.interrupt(fiber))
    interrupted.resolve()
    expect(await late).toBe("InvalidInput")
  })

  test("a tracer of the caller still gets the spans and the steps of the body", async (run) => {
    const [spans, fibers]: [Array<string>, Set<number>] = [[], new Set()]
    const tracer = Tracer.make({
      span: (options) => {
        spans.push(options.name)
        return new Tracer.NativeSpan(options)
      },
      context: (primitive, fiber) => {
        fibers.add(fiber.id)
        return primitive["~effect/Effect/evaluate"](fiber)
      }
    })
    const child = Effect.withSpan(
      Effect.promise(() => outcomeOf(run(charge))),
      "pay"
    )
    const body = Effect.flatMap(Effect.forkChild(child), (fiber) => Effect.as(Fiber.await(fiber), fiber))
    const fiber = await run(Effect.withTracer(Tx.transact(body), tracer))
    expect([await run(Fiber.join(fiber)), spans, fibers.has(fiber.id)]).toEqual(["InvalidInput", ["pay"], true])
  })

  test("reads, locks, Tx.outside and calls that join the transaction pass", async (run) => {
    const body = Effect.gen(function* () {
      const join = Effect.runPromiseWith(yield* Effect.context<Store>())
      yield* Effect.promise(async () => {
        await run(Lock.write("/printer").withLock(charges.get))
        await run(Tx.outside(inbox.offer(1)))
        await join(charge)
      })
      yield* Effect.raceFirst(Tx.outside(Effect.promise(() => run(inbox.offer(2)))), Effect.never)
    })
    await run(Tx.transact(body))
    expect(await run(Effect.all([charges.get, inbox.size]))).toEqual([1, 2])
  })

  test("Tx.outside also covers the async code inside it, and nothing after it", async (run) => {
    const outcome = await run(
      inTransaction(async () => {
        await run(Tx.outside(Effect.promise(() => run(charge))))
        return outcomeOf(run(Effect.andThen(Tx.outside(charge), charge)))
      })
    )
    expect([outcome, await run(charges.get)]).toEqual(["InvalidInput", 2])
  })

  test("other callers write meanwhile, and so does work that outlasts its promise", async (run) => {
    const [begun, written] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
    const outlasting: Array<Promise<unknown>> = []
    const startWork = () => void outlasting.push(written.promise.then(() => run(charge)))
    await run(inTransaction(async () => startWork()))
    const throwing = () => {
      startWork()
      throw new Error("no promise")
    }
    await run(Effect.exit(inTransaction(throwing)))
    const waiting = run(inTransaction(() => Promise.all([begun.resolve(), ...outlasting])))
    await begun.promise
    await run(charge)
    written.resolve()
    await waiting
    expect(await run(charges.get)).toBe(3)
  })

  it.live("a library may write to a store of its own", () =>
    Effect.flatMap(Effect.all([open, open]), ([run, library]) =>
      Effect.promise(async () => {
        await run(inTransaction(() => library(charge)))
        expect(await library(charges.get)).toBe(1)
      })
    )
  )
})
