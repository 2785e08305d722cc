/** A reader never gets the error of another caller's commit, although it may share that commit's batch. */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Schedule from "effect/Schedule"
import type * as Scope from "effect/Scope"
import { expect, it } from "vitest"
import { unavailable } from "../../../src/backend/errors.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import type { CommitRequest } from "../../../src/core/commits/Commit.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { Sim } from "../../../testing/Sim.ts"
import * as FarStore from "../../support/FarStore.ts"
import { raw } from "../support.ts"

const simulate = (test: Effect.Effect<void, unknown, Scope.Scope>) =>
  new Sim({ idleIterations: 1 }).run(Effect.orDie(Effect.scoped(test)))

const refusal = unavailable("The store is full.")

/** Opens a process on a store that fails each batch with a request for which `isRefused` holds. */
const open = Effect.fnUntraced(function* (isRefused: (request: CommitRequest) => boolean) {
  const server = MemoryBackend.make()
  const refused: Array<string> = []
  const commit: typeof server.commit = (requests) => {
    if (!requests.some(isRefused)) return server.commit(requests)
    refused.push(requests.map(({ writes }) => (writes.length > 0 ? "writer" : "reader")).join(" "))
    return Effect.fail(refusal)
  }
  const { run } = yield* FarStore.openProcess(FarStore.remote({ ...server, commit }), { reportInterval: 0 })
  yield* run(Effect.all([raw.set("first", 0), raw.get("key")]))
  return { refused, run }
})

const writesTo = (key: string) => (request: CommitRequest) =>
  request.writes.some((write) => "key" in write && write.key === key)

it.each([
  ["no Schedule", {}],
  ["a Schedule without retries", { retry: Schedule.recurs(0) }]
])("a reader with %s returns the stored value while a writer of its key keeps failing", (_, options) =>
  simulate(
    Effect.gen(function* () {
      const { refused, run } = yield* open(writesTo("key"))
      const write = Effect.map(Effect.flip(raw.set("key", 1)), (error) => expect(error).toBe(refusal))
      const writer = yield* Effect.forkChild(run(Effect.forever(write)), { startImmediately: true })
      let attempts = 0
      const read = Effect.andThen(
        Effect.sync(() => attempts++),
        raw.get("key")
      )
      expect(yield* run(Tx.transactWith(read, options))).toBe(0)
      expect(attempts).toBeLessThanOrEqual(3)
      expect(refused[0]).toBe("writer reader")
      expect(writer.pollUnsafe()).toBeUndefined()
    })
  )
)

/** Runs `last` while a reader waits in the queue, behind a write in flight that it has read. */
const readBefore = Effect.fnUntraced(function* (last: Effect.Effect<void, never, Store>) {
  yield* Effect.forkChild(raw.set("key", 1), { startImmediately: true })
  yield* Effect.sleep(0.5)
  const reader = yield* Effect.forkChild(Effect.result(raw.get("key")), { startImmediately: true })
  yield* last
  return yield* Fiber.join(reader)
})

it("a reader does not fail with a later commit of its batch", () =>
  simulate(
    Effect.gen(function* () {
      const { refused, run } = yield* open(writesTo("other"))
      expect(yield* run(readBefore(Effect.ignore(raw.set("other", 1))))).toMatchObject({ success: 1 })
      expect(refused).toEqual(["reader writer"])
    })
  ))

it("a reader gets the error of a batch without writers", () =>
  simulate(
    Effect.gen(function* () {
      const { run } = yield* open(({ writes }) => writes.length === 0)
      expect(yield* run(readBefore(Effect.void))).toMatchObject({ failure: refusal })
    })
  ))
