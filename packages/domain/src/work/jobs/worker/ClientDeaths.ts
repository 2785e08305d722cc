/** Hands the deaths of a queue (`OnDead.ts`) to the workers of a server's clients that have an `onDead`. */
import type * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import { invalidInput } from "../../../backend/errors.ts"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Collection } from "../../../data/collections/base/Collection.ts"
import { onDeadMillis } from "../../../data/leases/WorkerPolicy.ts"
import type { NeededFields } from "../../../data/schema/newer/fieldPaths.ts"
import { fieldsNeededBy, hasOtherFields } from "../../../data/schema/newer/newerWork.ts"
import { type Death, OnDeadQueue } from "../stored/states/OnDeadQueue.ts"
import { awaitDeath, backoffMillis } from "./OnDead.ts"

export interface ClientDeaths<A> {
  /** Makes all processes record deaths. Removes `handled`, unless another worker has claimed it since. */
  readonly note: (handled?: Death) => Effect.Effect<void, StoreError, any>
  /**
   * Waits for a death, and delays it as if its handler had timed out. Returns `None` if `note` is needed. `fields` is the
   * digest of the fields that the client knows (`newerWork.ts`).
   */
  readonly claim: (
    fields: number | undefined
  ) => Effect.Effect<Option.Option<{ death: Death; value: Option.Option<A>; needs: NeededFields }>, StoreError, any>
}

export const clientDeaths = <A>(base: Collection<A>, serverHasOnDead: boolean): ClientDeaths<A> => {
  const queue = new OnDeadQueue(base.name, true)
  const refusal = `Job queue ${JSON.stringify(base.name)} has an \`onDead\` on the server, which would take the dead jobs from that of this worker. The worker was stopped. Remove one of the two`
  return {
    note: (handled) =>
      base.operation("deaths", (tx) => {
        if (serverHasOnDead && handled === undefined) throw invalidInput(refusal)
        queue.announce(tx)
        if (handled !== undefined && tx.get(queue.keyOf(handled)) !== undefined) queue.remove(tx, handled)
      }),
    claim: (fields) =>
      base.operation("deaths", (tx) => {
        const due = awaitDeath(tx, queue)
        if (due === undefined) return Option.none()
        const dueMillis = tx.nowMillis() + onDeadMillis + backoffMillis(due.failures)
        const [death, key] = [{ ...due, failures: due.failures + 1, dueMillis }, queue.valueKey(due.tag)]
        const value = Result.getSuccess(base.values.decodeWork(tx, tx.get(key)!, key))
        const [needs = []] = hasOtherFields(base, fields) ? fieldsNeededBy(tx, base, fields, Option.toArray(value)) : []
        tx.delete(queue.keyOf(due))
        queue.put(tx, death)
        return Option.some({ death, value, needs })
      })
  }
}
