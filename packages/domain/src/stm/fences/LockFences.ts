/**
 * Keeps the list of the locks under which a fiber runs, so that its transactions stop when one is lost. Each entry is a
 * *fence*. It names the lock's cleanup action, which exists as long as the lock is held. Every transaction under the
 * lock reads that cell before its body runs (`LockCheck.ts`). If the cell is gone, the transaction can't continue or
 * commit.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { sharedByCopies } from "../../backend/copies.ts"
import type { Key } from "../../core/keys/Key.ts"
import type { Engine } from "../engine/Engine.ts"
import type { TxView } from "../kernel/TxView.ts"

/** A held lock, as the transactions under it check it. */
export interface Fence {
  readonly engine: Engine
  readonly actionKey: Key
  /** Whether the lock was released. Work that still runs under it is a bug of the program. */
  readonly isReleased: () => boolean
  /** Marks the lock as lost, and interrupts its holder. */
  readonly markLost: () => void
}

/** The locks in stores under which the current fiber runs. Fibers that it forks inherit them. */
export const Fences = Context.Reference<ReadonlyArray<Fence>>("@weft/domain/Fences", { defaultValue: () => none })

const none: ReadonlyArray<Fence> = []

/** Returns those of the current fiber's locks that are in one store, for a transaction in it. */
export const fencesOf = (context: Context.Context<never>, engine: Engine): ReadonlyArray<Fence> => {
  const fences = fencesIn(context)
  return fences.length === 0 ? none : ownFences(fences, context, engine)
}

const fencesIn = Context.get(Fences)

const ownFences = (fences: ReadonlyArray<Fence>, context: Context.Context<never>, engine: Engine) => {
  for (const fence of fences) warnIfSameLocation(fence, context, engine)
  return fences.filter((fence) => fence.engine === engine)
}

/** By location, because a program may build its Stores again for each request. */
const warnedLocations = sharedByCopies("secondStoreWarnings", () => new Set<string>())

/**
 * A lock can't fence a second Store on the same data. That Store's snapshot may be older than the grant, and a copy of a
 * database has the same location, but not the lock. In both cases, a held lock would look lost. So this only warns.
 */
export const warnIfSameLocation = (fence: Fence, context: Context.Context<never>, engine: Engine): void => {
  if (fence.engine === engine) return
  const name = engine.backend.location?.().name
  if (!name || name !== fence.engine.backend.location?.().name || warnedLocations.has(name)) return
  warnedLocations.add(name)
  Effect.runForkWith(context)(
    Effect.logWarning(
      "A transaction or a request for a lock runs under a lock that was taken through a second Store on the same database, or on a copy of it. That lock does not fence the transaction, so it can commit after the lock is lost. A request for the same lock waits for its own caller. Share one Layer of the store, or check the lock's token in the transaction"
    )
  )
}

/**
 * Returns the first lock whose cleanup action is gone, if any. Adds the cells that it reads to the read set. This is
 * the step Work in docs/internals/LOCKS.md.
 */
export const firstLost = <F extends Pick<Fence, "actionKey">>(tx: TxView, fences: ReadonlyArray<F>): F | undefined =>
  fences.find(({ actionKey }) => tx.get(actionKey) === undefined)
