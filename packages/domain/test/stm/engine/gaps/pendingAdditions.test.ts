/**
 * A process may know the sum that a counter will have after its pending additions, which the store has not acknowledged
 * yet. Commits of other processes leave a *gap* in the versions. If a gap may have changed the counter, that sum is
 * wrong. A reader must still count each addition once.
 *
 * For example, the counter is 1, and an addition of 1 is on its way. Another process adds 10, and sets `y` to 1. A
 * reader that sees `y` as 1 must not get the sum 2. It waits for the pending addition, and reads 12.
 *
 * `delay` holds one message back until `resume`. `watch` starts a transaction, and notes in `seen` what each attempt
 * returns. `noticeGap(key)` lets the process learn of the gap, but not of its keys in the channel of `key`
 * (`scene.ts`).
 */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import { describe, expect, it } from "vitest"
import { keysWithin } from "../../../../src/core/keys/Key.ts"
import { toCounter } from "../../../../src/core/values/Value.ts"
import * as Tx from "../../../../src/stm/Tx.ts"
import { raw } from "../../support.ts"
import { add, channelOf, counter, hearings, missedIf, play, set, settle, x, y } from "./scene.ts"

const readCounter = raw.run((tx) => tx.counter(counter))

const readFetchedCounter = raw.run((tx) => {
  const range = keysWithin(channelOf(counter))
  tx.prefetch([], [range])
  return toCounter(tx.range(range)[0]!.value)
})

/** Later additions then have a known sum, because a speculative attempt has just read their counter. */
const addOneAndRead = Effect.all([raw.add(counter, 1), readCounter], { concurrency: 2 })

describe.each(hearings)("if the read cache has %s the changes of a channel,", (hearing) => {
  it("the sum of pending additions includes those of another process", () =>
    play(function* ({ commitElsewhere, delay, noticeGap, run, watch }) {
      yield* run(addOneAndRead)
      const pending = yield* delay("commit request", raw.add(counter, 1))
      commitElsewhere(add(counter, 10), set(y, 1))
      yield* noticeGap(missedIf(hearing, counter))
      const reader = yield* watch(Effect.all([raw.get(y), readCounter]))
      yield* pending.resume
      yield* reader.end
      expect(reader.seen).toEqual([[1, 12]])
    }))

  it("the sum of an addition that is queued after the gap includes those of another process", () =>
    play(function* ({ commitElsewhere, delay, noticeGap, run, watch }) {
      yield* run(addOneAndRead)
      const earlier = yield* delay("commit request", raw.add(counter, 1))
      commitElsewhere(add(counter, 10), set(y, 1))
      yield* noticeGap(missedIf(hearing, counter))
      const later = yield* delay("commit request", raw.add(counter, 1))
      // Any read indexes the new addition, which computes its sum if the one before is known.
      yield* noticeGap()
      yield* earlier.resume
      const reader = yield* watch(Effect.all([raw.get(y), readCounter]))
      yield* later.resume
      yield* reader.end
      expect(reader.seen).toEqual([[1, 13]])
    }))

  it("a sum that a withdrawn deletion had hidden includes the additions of another process", () =>
    play(function* ({ commitElsewhere, delay, noticeGap, run, start, watch }) {
      // Another process changes what this transaction has read, so its commit will belong to no lineage.
      const changed = Latch.makeUnsafe()
      const reset = yield* start(Tx.transact(Effect.all([raw.get(x), changed.await, raw.remove(counter)])))
      commitElsewhere(set(x, 1))
      yield* noticeGap()
      yield* run(addOneAndRead)
      const pending = yield* delay("commit request", raw.add(counter, 1))
      yield* Effect.andThen(changed.open, settle)
      commitElsewhere(add(counter, 10), set(y, 1))
      yield* noticeGap(missedIf(hearing, counter))
      yield* Fiber.interrupt(reset)
      const reader = yield* watch(Effect.all([raw.get(y), readCounter]))
      yield* pending.resume
      yield* reader.end
      expect(reader.seen).toEqual([[1, 12]])
    }))

  it.each([
    ["key", readCounter],
    ["fetched range", readFetchedCounter]
  ])("an addition whose reply is late counts once in a %s", (_, read) =>
    play(function* ({ delay, noticeGap, run, watch }) {
      yield* run(raw.add(counter, 1))
      const pending = yield* delay("commit reply", raw.add(counter, 1))
      yield* noticeGap(missedIf(hearing, counter))
      const reader = yield* watch(read)
      yield* pending.resume
      yield* reader.end
      expect(reader.seen).toEqual([2])
    })
  )
})

it("a reader of a counter that another process changes waits only for the additions before it", () =>
  play(function* ({ commitElsewhere, delay, noticeGap, watch }) {
    const addBesideAnother = Effect.tap(delay("commit request", raw.add(counter, 1)), () => {
      commitElsewhere(add(counter, 10))
      return noticeGap()
    })
    const earlier = yield* addBesideAnother
    const reader = yield* watch(readCounter)
    const later = yield* addBesideAnother
    yield* Effect.andThen(earlier.resume, settle)
    expect(reader.seen).toEqual([21])
    yield* later.resume
  }))
