/**
 * Tests that every store must pass for streams that follow a part of it. A store on another machine filters these by
 * channels, so the keys here look like those of collections.
 */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Queue from "effect/Queue"
import * as Stream from "effect/Stream"
import type { Change, ChangesRequest, FollowedRange } from "../../src/core/commits/Commit.ts"
import type { Version } from "../../src/core/commits/Version.ts"
import { type Key, prefixEnd } from "../../src/core/keys/Key.ts"
import { encode } from "../../src/core/keys/KeyCodec.ts"
import { wakeKeyPart } from "../../src/core/keys/WakeKeys.ts"
import { Prng } from "../Prng.ts"
import { commitToArray } from "./changeLaws.ts"
import {
  assert,
  changesUpTo,
  Client,
  deleteKey,
  deleteRange,
  law,
  type Law,
  lawWithSmallLimit,
  set,
  type Store,
  take,
  versionOf
} from "./Law.ts"

const below = (prefix: Key): FollowedRange => ({ start: prefix, end: prefixEnd(prefix) })

const [users, mails] = [encode(["users"]), encode(["mails"])]
const [idle, tree] = [encode(["mails", null, "idle"]), encode([null, "lock", "tree"])]
const [ownWakeKey, otherWakeKey] = [wakeKeyPart("own"), wakeKeyPart("other")]

const keys: ReadonlyArray<Key> = [
  "plain",
  users,
  encode(["users", true, 1]),
  encode(["users", true, "ada"]),
  encode(["users2", true, 1]),
  encode(["mails", true, 1]),
  encode(["mails", null]),
  encode(["mails", false, "delayed", 1]),
  encode(["mails", false, 1]),
  idle + ownWakeKey,
  idle + otherWakeKey,
  encode(["users", true]) + ownWakeKey,
  encode([null, "lock"]),
  encode([null, "session", false, "one"]),
  encode([null, "lock", "other", 1]),
  tree + encode([1])
]

const parts: ReadonlyArray<FollowedRange> = [
  below(users),
  below(mails),
  below(idle),
  below(tree),
  below(encode([null, "session", false, "one"])),
  below(encode(["mails", false, "delayed"])),
  below(encode(["mails", false, 1])),
  below(encode([null, "lock"])),
  below(encode(["users", true, 1])),
  { ...below(mails), suffix: ownWakeKey },
  { ...below(users), suffix: encode(["ada"]) },
  { start: idle, end: prefixEnd(users) }
]

const isIn = (ranges: ReadonlyArray<FollowedRange>, key: Key): boolean =>
  ranges.some(({ end, start, suffix = "" }) => start <= key && key < end && key.endsWith(suffix))

/** What a stream must report of a commit. */
const wanted = (change: Change, { ranges = [], values }: ChangesRequest): ReadonlyArray<Change> => {
  if (change._tag !== "Commit") return [change]
  const changes = change.changes
    .filter(({ key }) => isIn(ranges, key))
    .map(({ after, before, key }) => ({
      key,
      before: values ? before : undefined,
      after: values === true ? after : undefined
    }))
  return changes.length === 0 ? [] : [{ ...change, changes }]
}

/** Follows ranges. The result waits for the next commit or gap. */
const follow = (store: Store, from: Version, ...ranges: ReadonlyArray<FollowedRange>) =>
  store.changes({ from, ranges, values: false }).pipe(
    Stream.filter((change) => change._tag !== "Progress"),
    Stream.toQueue({ capacity: "unbounded" }),
    Effect.map((queue) => Effect.orDie(Queue.take(queue)))
  )

const keysOnly = (version: Version, ...changed: ReadonlyArray<Key>) => [
  version,
  ...changed.map((key) => [key, undefined, undefined])
]

export const channelLaws: ReadonlyArray<Law> = [
  law("a range with a suffix has every kind of change of the keys that end with it, and no other key", ({ store }) =>
    Effect.scoped(
      Effect.gen(function* () {
        const client = new Client(store, "one")
        const [a, b, c] = ["a", "b", "c"].map((name) => idle + name + ownWakeKey) as [Key, Key, Key]
        const from = yield* versionOf(store)
        const early = yield* client.write(set(a, "1"), set(b, "1"), set(c, "1"), set(`${idle}d${otherWakeKey}`, "1"))
        const next = yield* follow(store, from, { ...below(mails), suffix: ownWakeKey })
        assert.deepEqual(commitToArray(yield* next), keysOnly(early, a, b, c))
        for (const [write, key] of [
          [take(idle, 1), a],
          [deleteKey(b), b],
          [deleteRange(idle, prefixEnd(idle)), c],
          [set(a, "2"), a]
        ] as const) {
          yield* client.write(set(users + ownWakeKey, "1"))
          const version = yield* client.write(write)
          assert.deepEqual(commitToArray(yield* next), keysOnly(version, key))
        }
      })
    )
  ),
  law("streams that open and close between commits each get every change in their ranges", ({ scale, seed, store }) =>
    Effect.gen(function* () {
      const draw = new Prng(seed)
      const client = new Client(store, "one")
      const write = () => ({
        writes: Array.from({ length: draw.between(1, 4) }, () =>
          draw.chance(0.2) ? deleteKey(draw.pick(keys)) : set(draw.pick(keys), `${draw.below(1000)}`)
        )
      })
      for (let round = 0; round < 8 * scale; round++) {
        const begin = yield* versionOf(store)
        const streams = []
        for (let step = 0; step < 4; step++) {
          const from = draw.chance(0.3) ? begin : yield* versionOf(store)
          const ranges = Array.from({ length: draw.between(1, 3) }, () => draw.pick(parts))
          const request = {
            from,
            ranges,
            values: draw.pick([false, "before", true] as const),
            progress: draw.chance(0.3) || undefined
          }
          // The last commit of a round sets all keys. Some streams end before it.
          const found = store.changes(request).pipe(
            Stream.filter((change) => change._tag !== "Progress"),
            Stream.takeUntil((change) => change._tag === "Gap" || change.atMillis === 1),
            Stream.take(draw.chance(0.3) ? 1 : Number.MAX_SAFE_INTEGER),
            Stream.runCollect
          )
          streams.push({ request, fiber: yield* Effect.forkChild(found) })
          yield* client.commit(...Array.from({ length: draw.between(1, 2) }, write))
        }
        yield* client.commit({ writes: keys.map((key) => set(key, "last")), atMillis: 1 })
        const all = yield* changesUpTo(store, begin, yield* versionOf(store))
        for (const { fiber, request } of streams) {
          const expected = all.slice(request.from - begin).flatMap((change) => wanted(change, request))
          const found = yield* Fiber.join(fiber)
          const isWhole = found.length > 1
          assert.deepEqual(found.map(commitToArray), (isWhole ? expected : expected.slice(0, 1)).map(commitToArray))
        }
      }
    })
  ),
  law("a commit in very many subscribed collections arrives whole", ({ store }) =>
    Effect.scoped(
      Effect.gen(function* () {
        const client = new Client(store, "one")
        const names = Array.from({ length: Math.min(40, store.capabilities.limits.requestWrites) }, (_, i) =>
          encode([`map ${100 + i}`])
        )
        const next = yield* follow(store, yield* versionOf(store), ...names.map(below))
        for (let i = 0; i < 3; i++) {
          const version = yield* client.write(...names.map((name) => set(name, `${i}`)))
          assert.deepEqual(commitToArray(yield* next), keysOnly(version, ...names))
        }
      })
    )
  ),
  lawWithSmallLimit(
    "a waiting stream has no gap after the store has forgotten commits of other keys",
    "recentCommits",
    ({ store }) =>
      Effect.scoped(
        Effect.gen(function* () {
          const client = new Client(store, "one")
          const next = yield* follow(store, yield* versionOf(store), below(users))
          for (let round = 0; round < 2; round++) {
            const version = yield* client.write(set(users, "1"))
            assert.deepEqual(commitToArray(yield* next), keysOnly(version, users))
            for (let i = 0; round === 0 && i < 4 * store.capabilities.limits.recentCommits; i++) {
              yield* client.write(set(mails, "1"))
              // A stream may miss what the store forgets before the stream has run.
              yield* Effect.replicateEffect(Effect.yieldNow, 10, { discard: true })
            }
          }
        })
      )
  ),
  {
    name: "a waiting stream of keys that nobody writes has a gap when an epoch begins",
    skip: (_, { store }) => (store.raiseEpoch === undefined ? "the store has no raiseEpoch" : undefined),
    run: ({ store }) =>
      Effect.scoped(
        Effect.gen(function* () {
          const next = yield* follow(store, yield* versionOf(store), below(users))
          const from = yield* new Client(store, "one").write(set(users, "1"))
          yield* next
          yield* store.raiseEpoch!(from)
          assert.deepEqual(yield* next, { _tag: "Gap", from, to: yield* versionOf(store), reason: "epoch" })
        })
      )
  }
]
