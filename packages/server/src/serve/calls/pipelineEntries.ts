/**
 * The entries in which a store records the progress of each pipeline. All functions join a transaction.
 *
 * An entry has the number of the last call that has committed in order, and for a browser client the numbers of the
 * mutations that wait. A call reads and writes the entry in its own transaction (`PipelinedCall.ts`, `Mutation.ts`). So
 * the order holds across connections and servers. `partitions/copy/outcomes.ts` of `@weft/domain` relies on the format.
 *
 * Outcomes are not stored in the entry, because each call would then rewrite the outcomes of all calls in flight. With
 * 64 callers of a function, that saves a tenth of the CPU time for tiny results, but costs a tenth more for results of
 * 200 bytes.
 */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { heldFor } from "@weft/domain/core/sessions/SessionCells"
import { callMaps } from "@weft/domain/core/SystemKeys"
import * as DMap from "@weft/domain/DMap"
import type { StoreKey } from "@weft/domain/unstable"
import { storeMillis } from "@weft/domain/internal"
import type { StoreError } from "@weft/domain/StoreError"
import { deduplicationMillis } from "../../protocol/calls/callId.ts"
import type { Progress } from "../../protocol/live/mutations.ts"

export interface PipelineEntry extends Progress {
  readonly key: string
  /** From this time on, a write of the entry must also extend its time to live. */
  readonly renewMillis: number
}

const maps = new Map<StoreKey<any>, DMap.DMap<string, string, any>>()

const entriesOf = (store: StoreKey<any>) => {
  let map = maps.get(store)
  if (map === undefined) {
    const options = { key: Schema.String, value: Schema.String, store, timeToLive: 2 * deduplicationMillis }
    maps.set(store, (map = DMap.make(callMaps.pipelines, { ...options, partitionBy: "local" })))
  }
  return map
}

/** If the store has no entry, `last` is 0. */
export const readEntry = (
  store: StoreKey<any>,
  user: string | undefined,
  pipeline: string
): Effect.Effect<PipelineEntry, StoreError, any> => {
  const key = heldFor(user, pipeline)
  return Effect.map(entriesOf(store).get(key), (text) => {
    const [last = 0, renewMillis = 0, ...waiting] = Option.isSome(text) ? text.value.split(" ").map(Number) : []
    return { key, last, renewMillis, waiting }
  })
}

/** Writes the entry, which is then kept for at least `keepMillis`. No server may run a call that is older than that. */
export const writeEntry = (
  store: StoreKey<any>,
  { key, last, renewMillis, waiting }: PipelineEntry,
  keepMillis = deduplicationMillis
): Effect.Effect<unknown, StoreError, any> =>
  Effect.withFiber((fiber): Effect.Effect<unknown, StoreError, any> => {
    const now = storeMillis(Context.getUnsafe(fiber.context, store).capabilities, fiber.getRef(Clock.Clock))
    const textWith = (millis: number) => [last, millis, ...waiting].join(" ")
    // A new expiry time costs two more writes.
    return now < renewMillis
      ? entriesOf(store).modify(key, () => textWith(renewMillis))
      : entriesOf(store).set(key, textWith(now + deduplicationMillis), { timeToLive: keepMillis + deduplicationMillis })
  })
