/**
 * Lets an item wake only one of a server's clients that wait in a plain `take`. Such a wait takes nothing, so it would
 * end for all of them, and each would then commit an empty take: 26 commits for an item beside 24 idle clients.
 *
 * So the server notes the items for which it has woken a client, and other waits don't count these. The notes are only
 * hints in memory, and no take looks at them. A woken client may have died or been interrupted. If its item is still
 * there after `headStartMillis`, the item wakes all clients.
 */
import * as Effect from "effect/Effect"
import { isTooLarge } from "../../../backend/errors.ts"
import { wholeNumber } from "../../../backend/input/numbers.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import { isTestClock, monotonicMillis } from "../../../backend/time/StoreClock.ts"
import type { Key } from "../../../core/keys/Key.ts"
import { type Engine, engineIn } from "../../../stm/engine/Engine.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { maxBulkItems } from "../../leases/DeadLetters.ts"
import type { Collection } from "../base/Collection.ts"
import { liveItems } from "../base/Items.ts"
import type { QueueCells } from "./QueueCells.ts"

const headStartMillis = 250

/** A wait reads past at most this many items. Those behind them wake their clients when the first ones are taken. */
const maxSkippedItems = 64

export class ClientWakeUps {
  private readonly base: Collection<any>
  private readonly cells: QueueCells
  private readonly woken = new WeakMap<Engine, Map<Key, { readonly waiter: object; readonly untilMillis: number }>>()

  constructor(base: Collection<any>, cells: QueueCells) {
    this.base = base
    this.cells = cells
  }

  /** Waits until a client should try to take `min` items. If they are too large to read, its take deals with that. */
  untilReady(min: number): Effect.Effect<void, StoreError, any> {
    const waiter = {}
    const wait = this.base.operation("takeBetweenReady", (tx) => {
      wholeNumber("The minimum number to take", min, 0, maxBulkItems)
      this.wait(tx, waiter, Math.min(min, this.cells.capacity.max))
    })
    return Effect.catchIf(wait, isTooLarge, () => Effect.void)
  }

  private wait(tx: TxView, waiter: object, min: number): void {
    const { base, cells } = this
    const engine = engineIn(tx)
    // An earlier attempt of this wait has woken no client.
    const before = [...(this.woken.get(engine) ?? [])].filter(([, note]) => note.waiter !== waiter)
    const limit = min + Math.min(before.length, maxSkippedItems)
    const keys = new Set(cells.findAvailable(tx, limit, (range) => liveItems(base, tx, range)).map(({ key }) => key))
    const woken = new Map(before.filter(([key]) => keys.has(key)))
    this.woken.set(engine, woken)
    const now = monotonicMillis(engine.clock)
    const free = [...keys].filter((key) => (woken.get(key)?.untilMillis ?? now) <= now)
    if (free.length < min) {
      for (const { untilMillis } of woken.values())
        if (untilMillis > now) tx.wakeAt(tx.nowMillis() + Math.ceil(untilMillis - now))
      cells.wait(tx, min === 1 ? this : undefined)
    }
    // A `TestClock` would never end the head start.
    if (isTestClock(engine.clock)) return
    for (const key of free.slice(0, min))
      if (!woken.has(key)) woken.set(key, { waiter, untilMillis: now + headStartMillis })
  }
}
