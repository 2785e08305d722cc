/**
 * Tells the server which transactions of this process had conflicts, for the server's web page. They ran here, so the
 * server saw only their commits.
 */
import * as Effect from "effect/Effect"
import * as Queue from "effect/Queue"
import type { Capabilities } from "@weft/domain/Backend"
import { type ContendedTransaction, contendedOn, maxContended } from "@weft/domain/internal"
import { maxLabelLength } from "../protocol/StoreRpcs.ts"

/** Sends at most one message per second, until the scope ends. */
export const reportContended = Effect.fnUntraced(function* <E>(
  store: Capabilities,
  send: (transactions: ReadonlyArray<ContendedTransaction>) => Effect.Effect<void, E>
) {
  const latest = yield* Queue.sliding<ContendedTransaction>(maxContended)
  contendedOn(store).onAdd = (each) =>
    void Queue.offerUnsafe(latest, { ...each, label: each.label.slice(0, maxLabelLength) })
  const report = Effect.flatMap(Queue.takeAll(latest), (transactions) => Effect.ignore(send(transactions)))
  yield* Effect.forkScoped(Effect.forever(Effect.andThen(report, Effect.sleep("1 second"))))
})
