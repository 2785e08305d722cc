/** The laws of the limit `recentMillis`. A store takes all times from the requests, so no law needs a clock. */
import * as Effect from "effect/Effect"
import * as Queue from "effect/Queue"
import * as Stream from "effect/Stream"
import { minCommits } from "../../src/core/commits/LogAge.ts"
import type { Version } from "../../src/core/commits/Version.ts"
import { encode } from "../../src/core/keys/KeyCodec.ts"
import { prefixEnd } from "../../src/core/keys/Key.ts"
import {
  add,
  assert,
  changesAfter,
  Client,
  contents,
  expectCommitted,
  type Law,
  type LawContext,
  set,
  type Store,
  versionOf
} from "./Law.ts"

const day = 86_400_000
const [busyKey, quietKey] = [encode(["busy", 1]), encode(["quiet", 1])]

const ageLaw = (name: string, run: Law["run"]): Law => ({
  name,
  run,
  limits: { recentMillis: day },
  skip: ({ limits }) => {
    if (limits.recentMillis !== day) return `recentMillis is not ${day}`
    return limits.recentCommits < 1024 ? "recentCommits is below 1,024" : undefined
  }
})

/** Commits so many batches of 32 requests, or of `length`. Returns the version after them. */
const write = (client: Client, atMillis: number, batches: number, length = 32) => {
  const batch = Array.from({ length }, () => ({ atMillis, writes: [add(busyKey, 1)] }))
  return Effect.andThen(Effect.replicateEffect(client.commit(...batch), batches), versionOf(client.store))
}

/**
 * Makes enough commits for the store to forget what is old, and returns the store. Opens it again if it can: a store may
 * first have to finish work in the background, and may keep more commits in memory than in its log.
 */
const forget = Effect.fnUntraced(function* ({ reopen, store }: LawContext, atMillis: number) {
  const again = reopen ?? Effect.succeed(store)
  yield* write(new Client(store, "first"), atMillis, 1, 1)
  yield* write(new Client(yield* again, "second"), atMillis, 8, 1)
  return yield* again
})

const canResume = (store: Store, from: Version) =>
  Effect.map(changesAfter(store, from, 1), ([first]) => first?._tag === "Commit" && first.version === from + 1)

const expectShortLog = Effect.fnUntraced(function* (store: Store) {
  const version = yield* versionOf(store)
  assert.equal(yield* canResume(store, version - 300), false, "old commits have stayed")
  assert.equal(yield* canResume(store, version - minCommits), true, "too few commits have stayed")
})

export const ageLaws: ReadonlyArray<Law> = [
  ageLaw("commits within recentMillis stay", (context) =>
    Effect.gen(function* () {
      const start = yield* versionOf(context.store)
      yield* write(new Client(context.store, "one"), day, 10)
      assert.ok(yield* canResume(yield* forget(context, 2 * day), start))
    })
  ),
  ageLaw("older commits are truncated a few at a time, and the last 256 stay", (context) =>
    Effect.gen(function* () {
      const client = new Client(context.store, "one")
      const early = yield* write(client, day, 2)
      yield* write(client, day, 12)
      yield* write(client, 2 * day + 1, 1, 1)
      assert.ok(yield* canResume(context.store, early))
      yield* expectShortLog(yield* forget(context, 2 * day + 1))
    })
  ),
  ageLaw("commits with a time in the far future don't prevent the log's truncation", (context) =>
    Effect.gen(function* () {
      const client = new Client(context.store, "one")
      yield* write(client, day, 1)
      yield* write(client, 10_000 * day, 11)
      yield* expectShortLog(yield* forget(context, day))
    })
  ),
  ageLaw("a stream that was current resumes without a gap after a quiet time and a burst", (context) =>
    Effect.gen(function* () {
      const { store } = context
      const client = new Client(store, "one")
      const ranges = [{ start: quietKey, end: prefixEnd(quietKey) }]
      const from = yield* versionOf(store)
      const changes = yield* Stream.toQueue(store.changes({ from, ranges, values: false }), { capacity: "unbounded" })
      const positionFrom = (version: Version) =>
        Effect.orDie(Queue.take(changes)).pipe(
          Effect.map((change) => (change._tag === "Gap" ? assert.fail("the stream has a gap") : change.version)),
          Effect.repeat({ until: (position) => position >= version })
        )
      yield* positionFrom(yield* client.write(set(quietKey, "1")))
      const position = (yield* write(client, day, 8)) - 128
      yield* positionFrom(position)
      yield* write(client, 365 * day, 9)
      assert.ok(yield* canResume(yield* forget(context, 365 * day), position))
    }).pipe(Effect.scoped)
  ),
  ageLaw("a late duplicate of an old commit has no effect, and its client can commit after a week", (context) =>
    Effect.gen(function* () {
      const idle = new Client(context.store, "idle")
      const request = idle.request(yield* versionOf(context.store), { atMillis: day, writes: [add(quietKey, 1)] })
      const version = expectCommitted((yield* context.store.commit([request]))[0])
      yield* write(new Client(context.store, "one"), day, 10)
      const store = yield* forget(context, 8 * day)
      assert.equal(yield* canResume(store, version), false)
      const sendAgain = Effect.map(store.commit([request]), ([reply]) => {
        if (reply?._tag !== "TooOld") assert.equal(expectCommitted(reply), version)
      })
      yield* sendAgain
      expectCommitted(yield* idle.onStore(store).commitOne({ atMillis: 8 * day, writes: [add(quietKey, 10)] }))
      yield* sendAgain
      assert.deepEqual(yield* contents(store, quietKey), [11])
    })
  )
]
