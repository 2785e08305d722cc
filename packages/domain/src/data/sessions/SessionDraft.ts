/** A session that is not open yet. Any transaction can open it, and take something under it in the same commit. */
import * as Clock from "effect/Clock"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import { SessionNames } from "../../backend/SessionNames.ts"
import { monotonicMillis } from "../../backend/time/StoreClock.ts"
import type { TokenOrigin } from "../../core/locks/TokenRules.ts"
import * as Cells from "../../core/sessions/SessionCells.ts"
import type { Engine } from "../../stm/engine/Engine.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"
import { refuseDuringRestore } from "../../stm/store/restoreMarker.ts"
import { leaseOf } from "./sessionContext.ts"
import { Lease, Owner } from "./SessionEnd.ts"
import * as sessionOps from "./sessionOps.ts"

export interface SessionDraft extends Cells.SessionRef {
  readonly leaseMillis: number
  /** The name of the process. */
  readonly name: string | undefined
  /** Opens the session, if the transaction commits. */
  readonly open: (tx: TxView) => void
  /** Set by each `open`. The lease counts from `sinceMillis`, by the monotonic clock. */
  written?: { readonly origin: TokenOrigin; readonly sinceMillis: number }
}

export const makeDraft = Effect.fnUntraced(function* (engine: Engine, lease?: Duration.Input, givenId?: string) {
  const leaseMillis = yield* leaseOf(lease ?? (yield* Lease), engine.backend.capabilities.failoverMillis)
  const id = givenId ?? Cells.ownPrefix(engine.user) + (yield* yield* SessionNames)
  const name = yield* Owner
  const clock = yield* Clock.Clock
  const open = (tx: TxView): void => {
    sessionOps.prefetchOpening(tx)
    refuseDuringRestore(tx)
    const origin = sessionOps.tokenOrigin(tx, Number(clock.currentTimeNanosUnsafe() / 1000n))
    sessionOps.open(tx, id, leaseMillis, name, engine.nowMillis(clock))
    // The lease counts from here, after the reads, so that their round trips don't use up a part of it.
    draft.written = { origin, sinceMillis: monotonicMillis(clock) }
  }
  const draft: SessionDraft = { id, existsKey: Cells.existsKey(id), leaseMillis, name, open }
  return draft
})
