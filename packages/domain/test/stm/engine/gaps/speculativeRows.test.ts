/**
 * An attempt that has read a pending commit of its process is *speculative*. It reads ranges from the *speculative
 * rows*, which the process loads from the store and keeps. Commits of other processes leave a *gap* in the versions.
 * The rows must forget what a gap may have changed, and must not grow with the number of gaps.
 *
 * For example, the rows have `x` as 0, and a commit that sets `own` to 2 is on its way. Another process sets `x` and
 * `y` to 1. An attempt that reads `own` as 2 and `y` as 1 must find `x` as 1 in its range, too.
 *
 * `delay` holds one message back until `resume`. `watch` starts a transaction, and notes in `seen` what each attempt
 * returns. `noticeGap(key)` lets the process learn of the gap, but not of its keys in the channel of `key`
 * (`scene.ts`).
 */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Schedule from "effect/Schedule"
import { describe, expect, it } from "vitest"
import * as Tx from "../../../../src/stm/Tx.ts"
import { raw } from "../../support.ts"
import { getByRange, hearings, makeManyGaps, missedIf, own, play, readers, set, settle, x, y } from "./scene.ts"

describe.each(hearings)("if the read cache has %s the changes of a channel,", (hearing) => {
  // With 40 others, the rows are in more channels than the process checks.
  it.each([0, 40])("speculative rows don't outlive a change, beside the rows of %i other collections", (others) =>
    play(function* ({ commitElsewhere, delay, noticeGap, run, watch }) {
      const keys = [x, ...Array.from({ length: others }, (_, i) => `${i}\0k`)]
      const load = Tx.transact(Effect.andThen(raw.get(own), Effect.forEach(keys, getByRange, { concurrency: 50 })))
      yield* run(Effect.all([raw.set(own, 1), load], { concurrency: 2 }))
      const pending = yield* delay("commit request", raw.set(own, 2))
      commitElsewhere(set(x, 1), set(y, 1))
      yield* noticeGap(missedIf(hearing, x))
      const reader = yield* watch(Effect.all([raw.get(own), raw.get(y), getByRange(x)]))
      expect(reader.seen).toEqual([[2, 1, 1]])
      yield* pending.resume
    })
  )

  it("a late reply adds no rows that have changed meanwhile", () =>
    play(function* ({ commitElsewhere, delay, noticeGap }) {
      const pending = yield* delay("commit request", raw.set(own, 1))
      const seen: Array<unknown> = []
      const body = Effect.all([raw.get(own), getByRange(x), raw.get(y)])
      const late = yield* delay("read reply", Tx.transact(Effect.map(body, (all) => seen.push(all))))
      commitElsewhere(set(x, 1), set(y, 1))
      yield* noticeGap(missedIf(hearing, x))
      yield* Effect.all([late.resume, Effect.andThen(settle, pending.resume)], { concurrency: 2 })
      expect(seen).toEqual([[1, 1, 1]])
    }))
})

it("a reply that is very many gaps late adds no rows", () =>
  play(function* (scene) {
    const pending = yield* scene.delay("commit request", raw.set(own, 1))
    const late = yield* scene.delay("read reply", Tx.transact(Effect.andThen(raw.get(own), getByRange(x))))
    scene.commitElsewhere(set(x, 1), set(y, 1))
    yield* Effect.andThen(scene.noticeGap(), makeManyGaps(scene))
    yield* scene.start(late.resume)
    const reader = yield* scene.watch(Effect.all([raw.get(own), raw.get(y), getByRange(x)]))
    yield* pending.resume
    yield* reader.end
    expect(reader.seen).toEqual([[1, 1, 1]])
  }))

it("a speculative attempt ends, although a faster process keeps changing the rows that it loads", () =>
  play(function* ({ commitElsewhere, delay, start }) {
    const pending = yield* delay("commit request", raw.set(own, 1))
    let head = 0
    yield* start(
      Effect.repeat(
        Effect.sync(() => commitElsewhere(set(x, ++head))),
        Schedule.spaced(1)
      )
    )
    // It follows a pointer, which has always moved on by the time that its target arrives.
    const follow = raw.run((tx) => readers.range(tx, `target ${readers.range(tx, x)}\0k`))
    const reader = yield* start(Tx.transact(Effect.andThen(raw.get(own), follow)))
    yield* pending.resume
    yield* Effect.orDie(Effect.timeout(Fiber.join(reader), "1 second"))
  }))

describe("while speculation passes each gap,", () => {
  it("the keys of other processes take no memory", () =>
    play(function* (scene) {
      const { foreign, lineage, rows } = scene.speculativeReads
      yield* scene.run(Effect.all([raw.set(x, 1), getByRange(x)], { concurrency: 2 }))
      yield* makeManyGaps(scene, (i) => `${x}${i}`)
      expect(scene.speculativeReads.lineage).toBe(lineage)
      expect(foreign["gaps"].length).toBeLessThan(300)
      expect(rows["knownRanges"].size).toBe(1)
    }))

  it("rows that were read once don't keep their channel subscribed", () =>
    play(function* ({ commitElsewhere, noticeGap, run, speculativeReads }) {
      yield* run(Effect.all([raw.set(x, 1), getByRange(x)], { concurrency: 2 }))
      commitElsewhere(set(y, 1))
      yield* noticeGap()
      expect(speculativeReads.rows.has(x)).toBe(true)
      yield* Effect.sleep("2 minutes")
      yield* run(raw.set(own, 1))
      expect(speculativeReads.rows.has(x)).toBe(false)
    }))
})
