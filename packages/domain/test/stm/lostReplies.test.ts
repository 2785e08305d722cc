/** What callers learn if the reply to a commit is lost or late. */
import * as Cause from "effect/Cause"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import { expect, it } from "vitest"
import { Backend } from "../../src/backend/Backend.ts"
import { storeError } from "../../src/backend/errors.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import * as StoreError from "../../src/backend/StoreError.ts"
import { priorityPrefix } from "../../src/core/commits/Footprint.ts"
import { Store } from "../../src/stm/store/Store.ts"
import { Sim } from "../../testing/Sim.ts"
import { later, raw } from "./support.ts"

/** A store whose replies to requests for priority are lost. */
const withoutReplies = (inner: Backend["Service"]): Backend["Service"] => ({
  ...inner,
  sync: undefined,
  commit: (requests) =>
    Effect.flatMap(inner.commit(requests), (replies) => {
      const lost = requests.find(({ writes }) =>
        writes.some((write) => write._tag === "Append" && write.prefix === priorityPrefix)
      )
      if (lost === undefined) return Effect.succeed(replies)
      return Effect.fail(storeError(new StoreError.CommitUnknown({ message: "no reply", ...lost.id! })))
    })
})

it("a transaction that got no reply to its request for priority has written nothing, and says so", () =>
  new Sim().run(
    Effect.gen(function* () {
      // With CommitUnknown, the caller would ask for the outcome, and mistake the request for priority for its own
      // commit.
      const error = yield* Effect.flip(Store.runLocked(raw.set("a", 1)))
      expect(error.message).toMatch(/^Unavailable: .*Nothing was written/)
      expect(yield* raw.get("a")).toBe(0)
    }).pipe(
      Effect.provide(
        Store.layer(
          Layer.sync(Backend, () => withoutReplies(MemoryBackend.make())),
          { commitGracePeriod: 10 }
        )
      )
    )
  ))

/**
 * A store that replies to no commit until `answer` is completed. `sent` completes once it has applied the first commit.
 */
const respondingLate = Effect.gen(function* () {
  const inner = later(MemoryBackend.make())
  const answer = yield* Deferred.make<void>()
  const sent = yield* Deferred.make<void>()
  const wait = Effect.andThen(Deferred.succeed(sent, undefined), Deferred.await(answer))
  const slow: Backend["Service"] = {
    ...inner,
    commit: (requests) => Effect.tap(inner.commit(requests), () => wait)
  }
  return { answer, inner, sent, slow }
})

it("Store.outcome still resolves a commit whose reply came after the grace period, despite later commits", () =>
  new Sim().run(
    Effect.gen(function* () {
      const { answer, sent, slow } = yield* respondingLate
      const program = Effect.gen(function* () {
        const caller = yield* Effect.forkChild(raw.set("a", 1))
        yield* Deferred.await(sent)
        yield* Fiber.interrupt(caller)
        const exit = yield* Fiber.await(caller)
        yield* Deferred.succeed(answer, undefined)
        const error = Exit.isFailure(exit) ? exit.cause.reasons.find(Cause.isFailReason)?.error : undefined
        if (error?.reason._tag !== "CommitUnknown") return expect.fail(String(exit))
        for (let i = 0; i < 6; i++) {
          // The store may evict an outcome once a later commit reports that the client has resolved it.
          yield* raw.set("b", i)
          expect((yield* Store.outcome(error.reason))._tag).toBe("Committed")
        }
      })
      const store = Store.layer(Layer.succeed(Backend, slow), { commitGracePeriod: 10 })
      yield* Effect.provide(program, store)
    })
  ))

it("a commit that is resent after its batch was refused keeps its id, so its interrupted caller can get the outcome", () =>
  new Sim().run(
    Effect.gen(function* () {
      const inner = later(MemoryBackend.make())
      const sent = yield* Deferred.make<number>()
      const refuse = yield* Deferred.make<void>()
      const corrupted = storeError(new StoreError.Corrupt({ message: "a corrupted cell" }))
      const refusing: Backend["Service"] = {
        ...inner,
        commit: (requests) =>
          Deferred.isDoneUnsafe(sent)
            ? inner.commit(requests)
            : Deferred.succeed(sent, requests.length).pipe(
                Effect.andThen(Deferred.await(refuse)),
                Effect.andThen(Effect.fail(corrupted))
              )
      }
      const program = Effect.gen(function* () {
        const [caller] = yield* Effect.forEach(["a", "b"], (key) => Effect.forkChild(raw.set(key, 1)))
        expect(yield* Deferred.await(sent)).toBe(2)
        yield* Fiber.interrupt(caller!)
        const exit = yield* Fiber.await(caller!)
        yield* Deferred.succeed(refuse, undefined)
        const error = Exit.isFailure(exit) ? exit.cause.reasons.find(Cause.isFailReason)?.error : undefined
        if (error?.reason._tag !== "CommitUnknown") return expect.fail(String(exit))
        while ((yield* raw.get("a")) === 0) yield* Effect.sleep(1)
        expect((yield* Store.outcome(error.reason))._tag).toBe("Committed")
      })
      yield* Effect.provide(program, Store.layer(Layer.succeed(Backend, refusing), { commitGracePeriod: 10 }))
    })
  ))

for (const [what, isApplied] of [
  ["lost", false],
  ["applied without a response", true]
] as const) {
  it(`commits of a batch that was ${what}, and refused when it was sent again, take effect once`, () =>
    new Sim().run(
      Effect.gen(function* () {
        const inner = later(MemoryBackend.make())
        const lost = storeError(new StoreError.CommitUnknown({ message: "no reply", client: "", sequence: 0 }))
        const corrupted = storeError(new StoreError.Corrupt({ message: "a corrupted cell" }))
        let batches = 0
        const refusing: Backend["Service"] = {
          ...inner,
          commit: (requests) => {
            if (requests.length === 1) return inner.commit(requests)
            if (batches++ > 0) return Effect.fail(corrupted)
            return Effect.andThen(isApplied ? inner.commit(requests) : Effect.void, Effect.fail(lost))
          }
        }
        const program = Effect.gen(function* () {
          yield* Effect.all([raw.add("a", 1), raw.add("b", 1)], { concurrency: "unbounded" })
          expect(batches).toBeGreaterThan(1)
          expect(yield* raw.run((tx) => [tx.counter("a"), tx.counter("b")])).toEqual([1, 1])
        })
        yield* Effect.provide(program, Store.layer(Layer.succeed(Backend, refusing), { commitGracePeriod: 100 }))
      })
    ))
}

it("a transaction that is interrupted while it asks for priority does not delay other processes", () =>
  new Sim().run(
    Effect.gen(function* () {
      const { answer, inner, sent, slow } = yield* respondingLate
      const request = { keys: [], ranges: [{ start: priorityPrefix, end: `${priorityPrefix}\xff` }] }
      const countCells = Effect.map(inner.read(request), ({ ranges }) => ranges[0]!.length)
      const program = Effect.gen(function* () {
        const caller = yield* Effect.forkChild(Store.runLocked(raw.set("a", 1)))
        yield* Deferred.await(sent)
        expect(yield* countCells).toBe(1)
        yield* Fiber.interrupt(caller)
        yield* Deferred.succeed(answer, undefined)
        for (let i = 0; i < 1_000 && (yield* countCells) > 0; i++) yield* Effect.sleep(1)
        expect(yield* countCells).toBe(0)
      })
      yield* Effect.provide(program, Store.layer(Layer.succeed(Backend, slow), { priorityLease: 1e9 }))
    })
  ))
