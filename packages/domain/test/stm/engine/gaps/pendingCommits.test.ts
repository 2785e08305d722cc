/**
 * A transaction may read a pending commit of its process, which the store has not acknowledged yet. Commits of other
 * processes leave a *gap* in the versions. The pending commit stays readable after a gap, unless the gap may have
 * changed what that commit has read, sets or deletes.
 *
 * For example, a transaction reads that `x` is 0, and therefore sets `own` to 1. While its commit is on the way,
 * another process sets `x` and `y` to 1. The store will reject the commit. So no attempt may see both `y` and `own` as
 * 1.
 *
 * `delay` holds one message back until `resume`. `watch` starts a transaction, and notes in `seen` what each attempt
 * returns. `noticeGap(key)` lets the process learn of the gap, but not of its keys in the channel of `key`
 * (`scene.ts`).
 */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import { describe, expect, it } from "vitest"
import type { Write } from "../../../../src/core/commits/Commit.ts"
import * as Tx from "../../../../src/stm/Tx.ts"
import { number, raw, toNumber } from "../../support.ts"
import { add, counter, getByRange, hearings, missedIf, own, play, readers, set, x, y } from "./scene.ts"

describe("a pending commit stays readable", () => {
  const append: Write = { _tag: "Append", prefix: "log\0", index: 0, suffix: "", value: number(1) }
  const foreign = {
    "another collection": set("other\0k", 1),
    "another key of its collection": set("own\0other", 1),
    "a counter that it adds to": add(counter, 1),
    "a log that it appends to": append
  }
  it.each(Object.entries(foreign))("after a commit to %s", (_, write) =>
    play(function* ({ commitElsewhere, delay, noticeGap, watch }) {
      const change = raw.run((tx) => {
        tx.set(own, number(toNumber(tx.get(own)) + 1))
        tx.add(counter, 1)
        tx.append("log\0", 0, "", number(1))
      })
      const pending = yield* delay("commit request", change)
      commitElsewhere(write)
      yield* noticeGap()
      const reader = yield* watch(raw.get(own))
      expect(reader.seen).toEqual([1])
      yield* pending.resume
      yield* reader.end
      // No second attempt was needed.
      expect(reader.seen).toEqual([1])
    })
  )
})

describe.each(hearings)("if the read cache has %s the changes of a channel,", (hearing) => {
  const cases = (["key", "range"] as const).flatMap((by) =>
    ["in flight", "queued"].map((state) => [by, state] as const)
  )
  it.each(cases)("no body sees a change together with a commit that has read the old %s, and is %s", (by, state) =>
    play(function* ({ commitElsewhere, delay, noticeGap, start, watch }) {
      const onlyBeforeChange = raw.run((tx) => readers[by](tx, x) === 0 && tx.set(own, number(1)))
      yield* start(raw.run((tx) => readers[by](tx, x)))
      const pending = yield* delay("commit request", state === "queued" ? raw.set(own, 0) : onlyBeforeChange)
      if (state === "queued") yield* start(onlyBeforeChange)
      commitElsewhere(set(x, 1), set(y, 1))
      yield* noticeGap(missedIf(hearing, x))
      const reader = yield* watch(Effect.all([raw.get(y), raw.get(own)]))
      yield* pending.resume
      yield* reader.end
      expect(reader.seen).not.toContainEqual([1, 1])
    })
  )

  it("a reader whose check is still queued returns what was committed before it began", () =>
    play(function* ({ commitElsewhere, delay, noticeGap, run, start }) {
      yield* run(getByRange(x))
      const pending = yield* delay("commit request", raw.set(own, 1))
      commitElsewhere(set(x, 1))
      const reader = yield* start(Tx.transact(Effect.andThen(raw.get(own), getByRange(x))))
      yield* noticeGap(missedIf(hearing, x))
      yield* pending.resume
      expect(yield* Fiber.join(reader)).toBe(1)
    }))

  it.each([
    ["set", raw.set(x, 1)],
    ["deletion", raw.remove(x)]
  ])("no body sees a %s whose reply is late, and which another process has overwritten", (_, write) =>
    play(function* ({ commitElsewhere, delay, noticeGap, watch }) {
      const pending = yield* delay("commit reply", write)
      commitElsewhere(set(x, 2), set(y, 2))
      yield* noticeGap(missedIf(hearing, x))
      const reader = yield* watch(Effect.all([raw.get(y), raw.get(x)]))
      yield* pending.resume
      yield* reader.end
      expect(reader.seen).toEqual([[2, 2]])
    })
  )
})
