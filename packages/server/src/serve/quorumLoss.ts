/** Notices that the node of a served Raft cluster can't reach the others any more. */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import type * as Scope from "effect/Scope"
import { Replica } from "@weft/backends/Replica"

/** Interval between two looks at the node, in milliseconds. */
const intervalMillis = 1_000

/** After so many looks without a leader, the node is partitioned. An election usually takes less than two seconds. */
const looks = 3

/**
 * Returns an effect that ends when the node is partitioned the next time. The clients should go to another server then.
 * They don't notice it soon enough themselves: streams of changes are silent, and calls wait for the next leader. So
 * their sessions would end, and with them all their locks.
 */
export const whenPartitioned: Effect.Effect<Effect.Effect<void>, never, Scope.Scope> = Effect.gen(function* () {
  const replica = yield* Effect.serviceOption(Replica)
  if (Option.isNone(replica)) return Effect.never
  const { raft } = replica.value.node.driver
  let partitioned = Deferred.makeUnsafe<void>()
  let missing = 0
  const look = Effect.suspend(() => {
    missing = raft.leader === undefined ? missing + 1 : 0
    if (missing !== looks) return Effect.void
    const ended = partitioned
    partitioned = Deferred.makeUnsafe()
    return Effect.asVoid(Deferred.succeed(ended, undefined))
  })
  yield* Effect.forkScoped(Effect.forever(Effect.delay(look, intervalMillis)))
  return Effect.suspend(() => Deferred.await(partitioned))
})
