/** `stream` of a map. Outside a transaction it scans the store. Inside, it reads its pages through the attempt. */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Stream from "effect/Stream"
import type { StoreError } from "../../backend/StoreError.ts"
import { successor } from "../../core/keys/Key.ts"
import type { KeyOf } from "../../schema/Key.ts"
import { type Bounds, rangeOf } from "../../schema/KeyRange.ts"
import { pageItems } from "../../store/scan.ts"
import { StepLimit } from "../../store/StepLimit.ts"
import { FrozenRange } from "../../transaction/kernel/FrozenRange.ts"
import { attemptOf } from "../../transaction/run/currentAttempt.ts"
import * as Changes from "../base/Changes.ts"
import type { Collection } from "../base/Collection.ts"

type Entries<K, V> = Stream.Stream<readonly [K, V], StoreError, any>

export const streamEntries = <K, V>(base: Collection<V>, key: KeyOf<K>, bounds: Bounds<K> | undefined): Entries<K, V> =>
  Stream.unwrap(
    Effect.withFiber((fiber) => Effect.succeed((attemptOf(fiber) === undefined ? outside : inside)(base, key, bounds)))
  )

const outside = <K, V>(base: Collection<V>, key: KeyOf<K>, bounds: Bounds<K> | undefined): Entries<K, V> =>
  Changes.pages(base, key, bounds).pipe(
    Stream.mapEffect(({ entries, unreadable: [first] }) =>
      first === undefined ? Effect.succeed(entries) : Effect.fail(first.error)
    ),
    Stream.flattenIterable
  )

const inside = <K, V>(base: Collection<V>, key: KeyOf<K>, bounds: Bounds<K> | undefined): Entries<K, V> => {
  const steps = new StepLimit(pageItems)
  const pagesOf = (range: FrozenRange) =>
    Stream.paginate(range.start, (start) =>
      steps.run((limit) =>
        base.operation("stream", (tx) => {
          const items = range.page(tx, start, limit)
          const entries = base.values.convertAll(
            items.filter((item) => !base.isExpired(tx, item.value, item.key)),
            (item) => [key.decode(item.key, base.items.length), base.values.decode(tx, item.value, item.key)] as const
          )
          return [entries, items.length < limit ? Option.none() : Option.some(successor(items.at(-1)!.key))] as const
        })
      )
    )
  const frozen = base.operation("stream", (tx) => new FrozenRange(tx, rangeOf(base.items, key, bounds)))
  return Stream.unwrap(Effect.map(frozen, pagesOf))
}
