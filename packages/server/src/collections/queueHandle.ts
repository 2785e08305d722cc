/**
 * The client's handle of a remote queue. An operation that would have to wait first waits until it can succeed, and is
 * then retried.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Stream from "effect/Stream"
import type { DPriorityQueue, PriorityOptions } from "@weft/domain/DPriorityQueue"
import type { StoreError } from "@weft/domain/StoreError"
import type { Remote } from "../client/Remote.ts"
import { type Listen, type Send, limitPayload } from "./Send.ts"

/** `attempt` runs the operation, and `ready` waits until it can succeed. */
const untilDone = <A>(
  attempt: Effect.Effect<Option.Option<A>, StoreError, Remote>,
  ready: Effect.Effect<void, StoreError, Remote>
): Effect.Effect<A, StoreError, Remote> =>
  Effect.gen(function* () {
    while (true) {
      const done = yield* attempt
      if (Option.isSome(done)) return done.value
      yield* ready
    }
  })

const firstOf = (values: ReadonlyArray<unknown>): Option.Option<any> =>
  values.length === 0 ? Option.none() : Option.some(values[0])

const priorityOf = (options: PriorityOptions | undefined) =>
  options?.priority === undefined ? {} : { priority: options.priority }

/** Also for priority queues. */
export const queueHandle = (
  name: string,
  send: Send,
  changes: Listen
): Omit<DPriorityQueue<any, Remote>, "process" | "takeAcknowledged"> => {
  const takeBetween = (min: number, max: number): Effect.Effect<ReadonlyArray<any>, StoreError, Remote> =>
    untilDone(send("takeBetween", { min, max }), send("takeBetweenReady", { min, max }))
  const take = Effect.map(takeBetween(1, 1), (taken) => taken[0])
  return {
    name,
    offer: (value, options?: PriorityOptions) =>
      untilDone(send("offer", { value, ...priorityOf(options) }, options), send("offerReady")),
    offerIfRoom: (value, options?: PriorityOptions) => send("offerIfRoom", { value, ...priorityOf(options) }, options),
    offerAll: (given, options) => {
      const values = Array.from(given)
      return untilDone(send("offerAll", { values, ...priorityOf(options) }, options), send("offerAllReady", { values }))
    },
    take,
    takeN: (count) => takeBetween(count, count),
    takeBetween,
    poll: Effect.map(send("pollUpTo", { max: 1 }), firstOf),
    pollUpTo: (max) => send("pollUpTo", { max }),
    peek: send("peek"),
    values: (limit) => send("values", limitPayload(limit)),
    size: send("size"),
    isEmpty: send("isEmpty"),
    isFull: send("isFull"),
    clear: send("clear"),
    stream: Stream.fromEffectRepeat(take),
    delayed: (limit) => send("delayed", limitPayload(limit)),
    deadLetters: ({ after, limit } = {}) =>
      send("deadLetters", { ...limitPayload(limit), ...(after === undefined ? {} : { after }) }),
    reviveDeadLetters: (which) => send("reviveDeadLetters", which === undefined ? {} : { which }),
    clearDeadLetters: (which) => send("clearDeadLetters", which === undefined ? {} : { which }),
    changes
  }
}
