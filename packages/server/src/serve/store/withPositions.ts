/**
 * Adds elements to a collection's stream of changes that only tell which version the stream has reached.
 *
 * After a lost connection, a client resumes from its last element. If the collection rarely changes, that element may
 * be older than the store's log, and the client would get a `Gap` although it has missed nothing. `throttleProgress.ts`
 * decides how often such an element is due.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Queue from "effect/Queue"
import * as Stream from "effect/Stream"
import type { StoreKey } from "@weft/domain/unstable"
import { OnPosition } from "@weft/domain/internal"
import { progressPace } from "./throttleProgress.ts"

export const withPositions = <A, E>(
  store: StoreKey<any>,
  from: number,
  changes: Stream.Stream<A, E, any>,
  elementAt: (version: number) => A
): Stream.Stream<A, E, any> =>
  Stream.callback<readonly [A, ...Array<A>], E, any>(
    Effect.fnUntraced(function* (elements) {
      const isDue = progressPace((yield* store).capabilities, yield* Clock.Clock, from)
      const onPosition = (version: number) =>
        isDue(version) ? Queue.offer(elements, [elementAt(version)]) : Effect.void
      yield* Stream.runForEachArray(changes, (chunk) => Queue.offer(elements, chunk)).pipe(
        Effect.provideService(OnPosition, onPosition),
        Queue.into(elements)
      )
    }),
    { bufferSize: 1 }
  ).pipe(Stream.flattenArray)
