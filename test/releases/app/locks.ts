/** Locks and the primitives of coordination. */
import { strict as assert } from "node:assert"
import { Effect, Option, Schedule } from "effect"
import { Handles } from "./api.ts"
import type { Feature } from "./Feature.ts"

/** A lock of each kind. Each admits one holder. */
export const exclusive = Handles.useSync(({ coordination, locks }) => [
  locks.write("/books"),
  coordination.mutex("mutex"),
  coordination.semaphore("semaphore", { permits: 1 }).take()
])

/**
 * A process looks for dead ones while it waits for a lock, and as often as its own lease says. The workers' lease is
 * too long for that, so this keeps waiting beside them, for a lock that it holds itself.
 */
export const watchForTheDead = Handles.use(({ locks }) => {
  const hold = Effect.retry(locks.write("/watch").withLock(Effect.never), Schedule.spaced(100))
  return Effect.replicateEffect(Effect.forkScoped(hold), 2, { discard: true })
})

const nextToken = Handles.use(({ locks }) =>
  Effect.scoped(Effect.map(locks.write("/books").scoped, ({ token }) => token))
)

export const locks: Feature = {
  write: Effect.fnUntraced(function* (batch) {
    const { coordination, tokens } = yield* Handles
    yield* tokens.set(batch, yield* nextToken)
    yield* coordination.latch(batch, { count: 1 }).countDown()
  }),
  takers: (hang) => [0, 1, 2].map((i) => Effect.flatMap(exclusive, (all) => all[i]!.withLock(hang))),
  check: Effect.fnUntraced(function* (batches) {
    const { coordination, tokens } = yield* Handles
    const batch = batches.at(-1)!
    for (const lock of yield* exclusive) yield* lock.withLock(Effect.void)
    assert.ok((yield* nextToken) > Option.getOrThrow(yield* tokens.get(batch)), "a fencing token has not increased")
    yield* coordination.latch(batch, { count: 1 }).await
  })
}
