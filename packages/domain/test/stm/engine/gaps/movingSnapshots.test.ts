/**
 * An attempt reads from a snapshot at one version. Commits of other processes leave a *gap* in the versions. The
 * snapshot may move over a gap only if that is known to change nothing that the attempt has read or fetched.
 *
 * For example, an attempt reads that `x` is 0, and waits. Another process sets `x` and `y` to 1 in one commit. If the
 * snapshot moved, the attempt would then read `y` as 1. But no attempt may see the two differ, even if it is aborted.
 *
 * `delay` holds one message back until `resume`. `watch` starts a transaction, and notes in `seen` what each attempt
 * returns. `noticeGap(key)` lets the process learn of the gap, but not of its keys in the channel of `key`
 * (`scene.ts`).
 */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import { describe, expect, it } from "vitest"
import * as MemoryBackend from "../../../../src/backend/MemoryBackend.ts"
import { keysWithin } from "../../../../src/core/keys/Key.ts"
import * as Tx from "../../../../src/stm/Tx.ts"
import * as FarStore from "../../../support/FarStore.ts"
import { number, raw } from "../../support.ts"
import {
  channelOf,
  getByRange,
  hearings,
  makeManyGaps,
  missedIf,
  own,
  play,
  type Scene,
  set,
  settle,
  simulate,
  type Step,
  x,
  y
} from "./scene.ts"

describe.each(hearings)("if the read cache has %s the changes of a channel,", (hearing) => {
  const firstSteps = { read: raw.get(x), fetched: raw.run((tx) => tx.prefetch([], [keysWithin(channelOf(x))])) }
  it.each(["read", "fetched"] as const)("a snapshot does not move over a change of what it has %s", (step) =>
    play(function* ({ commitElsewhere, noticeGap, watch }) {
      const changed = Latch.makeUnsafe()
      const reader = yield* watch(Effect.all([firstSteps[step], changed.await, raw.get(y), getByRange(x)]))
      commitElsewhere(set(x, 1), set(y, 1))
      yield* noticeGap(missedIf(hearing, x))
      yield* changed.open
      yield* reader.end
      // A fetch returns nothing, so `early` is then `undefined`.
      for (const [early, , atY, atX] of reader.seen) expect([early ?? atX, atX]).toEqual([atY, atY])
    })
  )
})

describe("a snapshot does not move over a change of its reads", () => {
  /** Reads `x` before the steps `between`, and `y` after them. No attempt may see them differ. */
  const readAround = Effect.fnUntraced(function* ({ watch }: Scene, between: ReadonlyArray<Step>) {
    const changed = Latch.makeUnsafe()
    const reader = yield* watch(Effect.all([raw.get(x), Effect.andThen(changed.await, raw.get(y))]))
    yield* Effect.all(between)
    yield* changed.open
    yield* reader.end
    for (const [atX, atY] of reader.seen) expect(atX).toBe(atY)
  })
  const change = ({ commitElsewhere }: Scene) => Effect.sync(() => commitElsewhere(set(x, 1), set(y, 1), set(own, 1)))

  it("that has ended a lineage", () =>
    play(function* (scene) {
      // The gap changes `own`, which these commits set. So speculation must begin anew, in another lineage.
      const endLineage = Effect.gen(function* () {
        const pending = yield* scene.delay("commit request", raw.set(own, 2))
        yield* scene.start(raw.set(own, 3))
        yield* pending.resume
      })
      yield* readAround(scene, [change(scene), endLineage, settle])
    }))

  it("that the process has not looked up, because it hardly speculates", () =>
    play(
      function* (scene) {
        yield* readAround(scene, [change(scene), scene.noticeGap()])
      },
      { hasCredit: false }
    ))

  it("that is followed by very many gaps", () =>
    play(function* (scene) {
      yield* readAround(scene, [change(scene), scene.noticeGap(), makeManyGaps(scene)])
    }))
})

it("a snapshot that has stayed behind a gap does not move when its keys become known", () =>
  simulate(
    Effect.gen(function* () {
      // This store serves old versions. Its cache has no cells, and may lag, as that of a Raft follower.
      const server = MemoryBackend.make()
      let isLagging = true
      const { engine, run } = yield* FarStore.openProcess({
        ...FarStore.uncached(server),
        readCache: {
          version: () => -1,
          cell: () => "unknown",
          range: () => undefined,
          recentKeys: (from, to) => (isLagging ? [] : server.sync!.recentKeys!(from, to))
        }
      })
      for (let i = 0; i < 64; i++) engine.groupCommit!.speculativeReads.foreign.earnCredit()
      const other = yield* FarStore.openProcess(server)
      const changed = Latch.makeUnsafe()
      const body = Effect.gen(function* () {
        yield* raw.get(own)
        yield* changed.await
        yield* raw.run((tx) => tx.prefetch([x], []))
        isLagging = false
        return yield* Effect.all([raw.get(y), raw.get(x)])
      })
      const reader = yield* Effect.forkChild(run(Tx.transact(body)))
      yield* settle
      yield* other.run(raw.set("other\0k", 1))
      yield* run(raw.set("other\0k", 2))
      yield* run(raw.run((tx) => [x, y].forEach((key) => tx.set(key, number(1)))))
      yield* changed.open
      const [atY, atX] = yield* Fiber.join(reader)
      expect(atX).toBe(atY)
    })
  ))

it("a conflict within the process counts as local, although the snapshot can't pass a gap", () =>
  play(function* ({ commitElsewhere, delay, noticeGap, start, stats }) {
    const pending = yield* delay("commit request", raw.set(own, 1))
    const overwritten = Latch.makeUnsafe()
    const body = Effect.all([raw.get(own), raw.get(x), raw.set(y, 1), overwritten.await])
    const slow = yield* start(Tx.transact(body))
    yield* pending.resume
    commitElsewhere(set("other\0k", 1))
    yield* noticeGap(x)
    yield* start(raw.set(x, 1))
    yield* overwritten.open
    yield* Fiber.join(slow)
    expect(stats).toMatchObject({ localConflicts: 1, foreignConflicts: 0 })
  }))
