/**
 * Keeps the list of the locks under which a fiber runs, so that its transactions stop when one is lost. Each entry is a
 * *fence*. It names the lock's cleanup action, which exists as long as the lock is held. Every transaction under the
 * lock reads that cell before its body runs (`LockCheck.ts`). If the cell is gone, the transaction can't continue or
 * commit.
 */
import * as Context from "effect/Context"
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

/** Returns those of the current fiber's locks that are in one store. */
export const fencesOf = (context: Context.Context<never>, engine: Engine): ReadonlyArray<Fence> => {
  const fences = fencesIn(context)
  return fences.length === 0 ? none : fences.filter(isOf(engine))
}

const fencesIn = Context.get(Fences)

const isOf = (engine: Engine) => (fence: Fence) => fence.engine === engine

/**
 * Returns the first lock whose cleanup action is gone, if any. Adds the cells that it reads to the read set. This is
 * step 11 in docs/internals/LOCKS.md.
 */
export const firstLost = <F extends Pick<Fence, "actionKey">>(tx: TxView, fences: ReadonlyArray<F>): F | undefined =>
  fences.find(({ actionKey }) => tx.get(actionKey) === undefined)
