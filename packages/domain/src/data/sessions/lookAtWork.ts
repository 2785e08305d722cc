/**
 * Lets a process that only reads a queue, a tuple space or a job queue recover the work of dead consumers. That work
 * stays in flight until some process watches the sessions (`SessionWatch.ts`), and a supervisor that starts a consumer
 * when it sees work would never see any.
 *
 * A watch polls, so a read starts it only if the collection has something in flight. The read finds that out in a round
 * trip that it makes anyway. A consumer may also take work and die while a transaction or a live query waits, without
 * waking it. So the process is on call during such a wait.
 */
import * as Effect from "effect/Effect"
import type { Key } from "../../core/keys/Key.ts"
import { engineIn } from "../../stm/engine/Engine.ts"
import type { StoreKey } from "../../stm/engine/StoreKey.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"
import { duringWait, mayWait } from "../../stm/operations/waits.ts"
import { fetchAlong } from "../../stm/reads/expectedReads.ts"
import { firstUnder, needsNoWatch, recoverAbandoned, watchOf } from "./SessionWatch.ts"

/** Keeps this process on call while the transaction waits. Without `inFlight`, for the work of all collections. */
export const onCallInWait = (tx: TxView, store: StoreKey<any>, inFlight?: Key): void =>
  duringWait(
    tx,
    inFlight,
    Effect.suspend(() => watchOf(engineIn(tx), store).onCall(inFlight))
  )

/** Runs `read`, whose result may change when the work under the prefix `inFlight` is recovered. */
export const lookAtWork = <A>(tx: TxView, store: StoreKey<any>, inFlight: Key, read: () => A): A => {
  if (mayWait(tx)) onCallInWait(tx, store, inFlight)
  if (needsNoWatch(engineIn(tx))) return read()
  const first = firstUnder(inFlight)
  fetchAlong(tx, [first])
  const result = read()
  // A peek may come from an outdated cache. But only a transaction that is just this read can afford the read set: any
  // other would conflict with each acknowledgement.
  if ((mayWait(tx) ? tx.peek(first) : tx.range(first)).length > 0) recoverAbandoned(tx, store)
  return result
}
