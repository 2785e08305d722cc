/** Runs the `worker` of a subscription in a process that has the store. */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Stamp } from "../../../core/keys/Key.ts"
import { topicTreePrefix } from "../../../core/locks/CoordinationCells.ts"
import { retryEachTransaction } from "../../../stm/context/outageRetries.ts"
import { storeIn } from "../../../stm/engine/StoreKey.ts"
import type { Definition } from "../../../stm/interop/Definition.ts"
import { buryIn, runStoreWorker } from "../../leases/runStoreWorker.ts"
import * as StoreLock from "../../locks/StoreLock.ts"
import type { Collection } from "../base/Collection.ts"
import { labelOf } from "./messageIds.ts"
import type { DeliveryEvent } from "./MessageRetries.ts"
import { SubscriptionCells } from "./SubscriptionCells.ts"
import { type HeldMessage, type Next, type SubscriptionOptions, SubscriptionWorker } from "./SubscriptionWorker.ts"

interface Reader<M> {
  readonly name: string
  readonly next: Effect.Effect<Next<M>, StoreError, any>
  readonly record: (position: Stamp, event: DeliveryEvent) => Effect.Effect<boolean, StoreError, any>
}

export const storeWorker = <M extends { readonly position: Stamp }>(
  base: Collection<any>,
  { name, next, record }: Reader<M>,
  handler: (held: HeldMessage<M>) => Effect.Effect<unknown, unknown, any>,
  definition: Definition,
  options: SubscriptionOptions | undefined
): Effect.Effect<never, StoreError, any> =>
  Effect.flatMap(storeIn(base.store), ({ engine }) => {
    const { store } = base
    const label = labelOf(base.name, name)
    const cells = new SubscriptionCells(base)
    const worker = new SubscriptionWorker(
      {
        label,
        next,
        record: (position, event) => retryEachTransaction(store, record(position, event)),
        bury: (position, event) => buryIn(base, record(position, event)),
        nextId: (known) => retryEachTransaction(store, cells.nextId(name, known)),
        withLock: StoreLock.make(topicTreePrefix + base.name, { store }).write([name]).withLock,
        outages: engine.outages,
        grace: Effect.succeed(engine.grace),
        isClosing: () => engine.isClosing
      },
      options
    )
    return worker.run(definition, (leases, itemWorker) => runStoreWorker({ base, label }, leases, handler, itemWorker))
  })
