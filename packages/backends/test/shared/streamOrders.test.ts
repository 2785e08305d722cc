/**
 * A randomized test of `ChangeReader`: streams begin and end at any time, while the store's calls, responses and
 * notifications are reordered. No stream may miss a commit.
 */
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Stream } from "effect"
import { TestClock } from "effect/testing"
import type { CommitRecord } from "@weft/domain/core/commits/Commit"
import { channelsOf } from "@weft/domain/core/keys/Channels"
import { prefixEnd } from "@weft/domain/core/keys/Key"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import * as Prng from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import * as ChangeReader from "../../src/internal/shared/ChangeReader.ts"

const keys = ["mails", "orders", "users"].map((name) => encode([name]))

/**
 * A store with a pool of connections, whose notifications carry no data: they only wake the listener to read the log.
 */
class ReorderingStore implements ChangeReader.ChangeSource {
  readonly commits: Array<CommitRecord> = []
  /** The messages in flight: calls, responses and notifications. */
  readonly travelling: Array<() => void> = []
  private readonly listeners = new Set<{ readonly channel: string; readonly wake: () => void }>()

  commit(key: string): void {
    const version = this.commits.length + 1
    this.commits.push({ _tag: "Commit", version, id: { client: "", sequence: 0 }, atMillis: 0, changes: [{ key }] })
    for (const { channel, wake } of this.listeners) if (channelsOf(key).includes(channel)) this.travelling.push(wake)
  }

  readonly readLog: ChangeReader.ChangeSource["readLog"] = (from, interests) =>
    Effect.callback((resume) => {
      this.travelling.push(() => {
        const version = this.commits.length
        const upTo = Math.min(version, from + 5)
        const records = this.commits
          .slice(from, upTo)
          .filter(({ changes }) => interests.some(({ channel }) => channelsOf(changes[0]!.key).includes(channel)))
        this.travelling.push(() => resume(Effect.succeed({ version, logStart: 0, upTo, records })))
      })
    })

  readonly listen: ChangeReader.ChangeSource["listen"] = ({ wake }) =>
    Effect.succeed(({ channel }) => {
      const listener = { channel, wake }
      return Effect.andThen(
        Effect.addFinalizer(() => Effect.sync(() => this.listeners.delete(listener))),
        Effect.sync(() => void this.listeners.add(listener))
      )
    })

  readonly isTransient = () => false
}

const settle = Effect.replicateEffect(Effect.yieldNow, 3, { discard: true })

const run = Effect.fnUntraced(function* (seed: number) {
  const prng = Prng.make(seed)
  const store = new ReorderingStore()
  const changes = yield* ChangeReader.make(store)
  const streams: Array<{ key: string; from: number; seen: Array<number>; fiber: Fiber.Fiber<void, unknown> }> = []
  const anyKey = () => keys[prng.below(keys.length)]!
  const start = Effect.gen(function* () {
    const [key, from, seen] = [anyKey(), Math.max(0, store.commits.length - prng.below(3)), [] as Array<number>]
    const followed = changes({ from, ranges: [{ start: key, end: prefixEnd(key) }], values: false }).pipe(
      Stream.filter((change) => change._tag !== "Progress"),
      Stream.runForEach((change) => Effect.sync(() => seen.push(change._tag === "Commit" ? change.version : -1)))
    )
    streams.push({ key, from, seen, fiber: yield* Effect.forkChild(followed) })
  })
  const stop = Effect.suspend(() =>
    Effect.andThen(Fiber.interrupt(streams.splice(prng.below(streams.length), 1)[0]!.fiber), TestClock.adjust(1000))
  )
  // Mostly the newest message arrives, so that others are overtaken by many.
  const deliver = Effect.sync(() => {
    const { travelling } = store
    travelling.splice(prng.chance(0.7) ? -1 : prng.below(travelling.length + 1), 1)[0]?.()
  })
  for (let step = 0; step < 60; step++) {
    if (prng.chance(0.15)) yield* streams.length < 3 ? start : stop
    else if (prng.chance(0.4)) store.commit(anyKey())
    else yield* deliver
    yield* settle
  }
  while (store.travelling.length > 0) yield* Effect.andThen(deliver, settle)
  for (const { from, key, seen } of streams) {
    const expected = store.commits.slice(from).filter(({ changes }) => changes[0]!.key === key)
    assert.deepStrictEqual(
      seen,
      expected.map(({ version }) => version),
      `seed ${seed}`
    )
  }
}, Effect.scoped)

it.effect("each change stream gets all commits to its keys, however the store's messages are reordered", () =>
  Effect.forEach(
    Array.from({ length: isFullScale ? 5000 : 100 }, (_, seed) => seed),
    (seed) => run(seed),
    { discard: true }
  )
)
