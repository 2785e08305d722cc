/**
 * Passes new tuples to the listeners of a tuple space in this process, which `notify` makes. A listener that reads too
 * slowly misses some, and is told how many.
 */
import * as Effect from "effect/Effect"
import * as Queue from "effect/Queue"
import * as Stream from "effect/Stream"
import { type Compiled, matchesSafely } from "../core/Template.ts"
import type { Notice } from "../TupleSpace.ts"

export interface Listener<T> {
  readonly template: Compiled
  /** Its last slot is reserved for the `Missed` notice. */
  readonly queue: Queue.Queue<Notice<T>>
  /** The last notice in a full queue. Its `count` rises with each missed tuple, until the listener gets it. */
  missed: { readonly _tag: "Missed"; count: number } | undefined
}

/** Makes a listener for which up to `buffer` tuples are kept. */
export const makeListener = <T>(template: Compiled, buffer: number): Effect.Effect<Listener<T>> =>
  Effect.map(Queue.dropping<Notice<T>>(buffer + 1), (queue) => ({ template, queue, missed: undefined }))

/** Tells a listener of a new tuple. If it is too slow, counts what it misses. */
export const notifyOne = <T extends ReadonlyArray<unknown>>(listener: Listener<T>, tuple: T): void => {
  const { missed, queue, template } = listener
  if (!matchesSafely(template, tuple)) return
  if (missed !== undefined) missed.count++
  else if (Queue.sizeUnsafe(queue) < queue.capacity - 1) Queue.offerUnsafe(queue, { _tag: "Out", tuple })
  else Queue.offerUnsafe(queue, (listener.missed = { _tag: "Missed", count: 1 }))
}

export const noticesOf = <T>(listener: Listener<T>): Stream.Stream<Notice<T>> =>
  Stream.map(Stream.fromQueue(listener.queue), (notice) => {
    if (notice !== listener.missed) return notice
    listener.missed = undefined
    return { ...notice }
  })
