/**
 * Lets collections count their work, such as the handlers of queues and subscriptions, for the reports of this process
 * (`Reporter.ts`). A `Tally` has the counters of one name.
 */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { monotonicMillis } from "../../backend/time/StoreClock.ts"
import { engineIn } from "../engine/Engine.ts"
import type { StoreKey } from "../engine/StoreKey.ts"
import type { TxView } from "../kernel/TxView.ts"
import type { Reporter } from "../reports/Reporter.ts"
import type { Tally } from "../reports/Tally.ts"

export const reporterOf = (tx: TxView): Reporter | undefined => engineIn(tx).reporter

/** Counts how a call has ended. An interrupted call is not counted. Returns whether it has counted. */
export const countExit = (tally: Tally, exit: Exit.Exit<unknown, unknown>): boolean => {
  const cause = Exit.isFailure(exit) ? exit.cause : undefined
  if (cause !== undefined && Cause.hasInterruptsOnly(cause)) return false
  tally.call(cause)
  return true
}

interface CountedCollection {
  readonly name: string
  readonly store: StoreKey<any>
}

/** Starts timing the handler of an item. Returns a function to call once, with the handler's exit. */
export const beginHandler = (
  context: Context.Context<never>,
  { name, store }: CountedCollection,
  subscription?: string
) => {
  const engine = Context.getOrUndefined(context, store)?.engine
  if (engine?.reporter === undefined) return undefined
  const tally = engine.reporter.breakdown("handler", name, subscription)
  const call = { beganMillis: monotonicMillis(engine.clock) }
  tally.enter(call)
  return (exit: Exit.Exit<unknown, unknown>): undefined => {
    tally.leave(call)
    if (countExit(tally, exit)) tally.time(monotonicMillis(engine.clock) - call.beganMillis)
  }
}

/** Counts a handler of a queue, or of a subscription. */
export const countedHandler = <A, E, R>(
  collection: CountedCollection,
  handler: () => Effect.Effect<A, E, R>,
  subscription?: string
): Effect.Effect<A, E, R> =>
  Effect.suspend(() => {
    let end: ReturnType<typeof beginHandler>
    const begun = Effect.withFiber(({ context }) => {
      end = beginHandler(context, collection, subscription)
      return handler()
    })
    return Effect.onExitPrimitive(begun, (exit) => end?.(exit))
  })

/** Counts a handler that has run in a client since a time of the store, if the transaction that ends its lease commits. */
export const countHandlerOfClient = (
  tx: TxView,
  name: string,
  exit: Exit.Exit<unknown, unknown>,
  sinceMillis: number,
  subscription?: string
): void => {
  const tally = reporterOf(tx)?.breakdown("handler", name, subscription)
  if (tally === undefined) return
  const millis = Math.max(0, tx.nowMillis() - sinceMillis)
  tx.onCommit({ effect: Effect.sync(() => countExit(tally, exit) && tally.time(millis)) })
}

/**
 * Counts an attempt to add items to a full collection. It would have succeeded with at most `maxItems` there. The store
 * does not know the capacity, so `weft problems` takes it from here.
 */
export const countFull = (tx: TxView, name: string, maxItems: number): void => {
  const tally = reporterOf(tx)?.tally("full", name)
  if (tally === undefined) return
  tally.call()
  tally.detail = String(maxItems)
}
