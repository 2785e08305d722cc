/**
 * Keeps a transaction from writing under a lock that is lost, where `LockCheck.ts` does not: the lock was taken through
 * another `Store` or a typed client, or it is an ambient fence. Also checks a handler's lease that is overdue.
 *
 * If this store has the lock's data, a writing attempt reads the lock's cleanup action, so its commit checks the lock.
 * A missing cell need not mean a loss here. The snapshot may be older than the grant, or this store may be a copy of the
 * lock's, which has the same location. So both stores are asked before the write is refused.
 */
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import type { StoreError } from "../../backend/StoreError.ts"
import { stampLength } from "../../core/keys/KeyCodec.ts"
import { versionOf } from "../../core/locks/LockCells.ts"
import { overdueCheckOf } from "../client/cutOff.ts"
import { type Engine, engineIn } from "../engine/Engine.ts"
import { writesData } from "../interop/strayWrites.ts"
import type { Attempt } from "../kernel/Attempt.ts"
import type { Participant, Work } from "../kernel/Participant.ts"
import { ambientFencesOf, isStillUnder, refuseAfterLockLoss } from "./ambientFences.ts"
import { addCopy, type Fence, fencesIn, sharesData, stopAfterLockLoss, stopIfLost } from "./LockFences.ts"

/** How long to wait for a replica that lacks the lock's request. */
const replicaLagMillis = 20

const foreignAmong = (fences: ReadonlyArray<Fence>, engine: Engine): ReadonlyArray<Fence> =>
  fences.filter((fence) => fence.engine !== engine)

/** Returns the participant for a transaction that the running fiber begins, if it needs one. */
export const writeCheckOf = (fiber: Fiber.Fiber<unknown, unknown>, engine: Engine): Participant | undefined => {
  const fences = fencesIn(fiber.context)
  const foreign = fences.length === 0 ? fences : foreignAmong(fences, engine)
  const ambient = ambientFencesOf(fiber)
  const overdue = overdueCheckOf(fiber.context)
  return foreign.length + ambient.length === 0 && overdue === undefined
    ? undefined
    : new WriteCheck(foreign, ambient, overdue)
}

class WriteCheck implements Participant {
  private readonly foreign: ReadonlyArray<Fence>
  private readonly ambient: ReadonlyArray<Fence>
  private readonly overdue: Effect.Effect<unknown> | undefined
  private checked: Attempt | undefined = undefined

  constructor(
    foreign: ReadonlyArray<Fence>,
    ambient: ReadonlyArray<Fence>,
    overdue: Effect.Effect<unknown> | undefined
  ) {
    this.overdue = overdue
    this.foreign = foreign
    this.ambient = ambient
  }

  afterBody(attempt: Attempt, hasSucceeded: boolean): Work {
    const { journal, transaction } = attempt
    const { external, readOnly } = transaction.options
    // The user's SQL may write, too.
    const isWriting = (external !== undefined && readOnly !== true) || (journal.hasWrites && writesData(journal))
    if (!hasSucceeded || !isWriting || this.checked === attempt) return undefined
    this.checked = attempt
    const engine = engineIn(attempt)
    const unlessOver = (fence: Fence, stop: () => Effect.Effect<void, StoreError>) => () =>
      isStillUnder(transaction.fiber, fence) ? stop() : Effect.void
    const foreign = this.foreign.map((fence) =>
      sharesData(fence, engine)
        ? ifGone(
            attempt,
            fence,
            unlessOver(fence, () => stopAfterLockLoss(fence, "transaction"))
          )
        : Effect.suspend(unlessOver(fence, () => stopIfLost(fence, "transaction")))
    )
    // An ambient fence is inherited by all that its work starts, such as a runtime that it is the first to use. So it
    // does not stop writes to other stores.
    const ambient = this.ambient
      .filter((fence) => sharesData(fence, engine))
      .map((fence) =>
        ifGone(
          attempt,
          fence,
          unlessOver(fence, () => refuseAfterLockLoss(fence))
        )
      )
    return Effect.all([this.overdue ?? Effect.void, ...foreign, ...ambient], { discard: true })
  }
}

/** Adds a lock's cleanup action to the read set, and runs `stop` if the lock is gone. */
const ifGone = Effect.fnUntraced(function* (
  attempt: Attempt,
  fence: Fence,
  stop: () => Effect.Effect<void, StoreError>
) {
  const { actionKey } = fence
  if (fence.isReleased() || fence.wasLost()) return yield* stop()
  if (yield* attempt.perform((tx) => tx.get(actionKey) !== undefined, attempt.transaction.fiber)) return
  const engine = engineIn(attempt)
  const { cells, version } = yield* engine.backend.read({ keys: [actionKey], ranges: [] })
  const restart = (first?: Effect.Effect<void>) =>
    attempt.abort({ _tag: "Restart", reason: "it had read a version from before its lock was taken", first })
  if (cells[0] !== undefined) {
    engine.changedVersion = Math.max(engine.changedVersion, version)
    return restart()
  }
  if (engine.backend.capabilities.reads === "local")
    return version < versionOf(actionKey.slice(-stampLength)) ? restart(Effect.sleep(replicaLagMillis)) : yield* stop()
  if (fence.engine === engine || !(yield* fence.confirm)) return yield* stop()
  addCopy(fence, engine)
})
