/**
 * Tests for reading a map while others change it: `stream` returns all entries of one version, and `changes` and
 * `follow` return each later change once.
 */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import type * as Changes from "../../../src/data/collections/base/Changes.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import type { Version } from "../../../src/core/commits/Version.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import * as Prng from "../../../testing/Prng.ts"
import { isFullScale } from "../../../testing/scale.ts"
import type { Law } from "./concurrentLaws.ts"
import { ofKind } from "../schemas/schemaKinds.ts"

const numbersBelow = (count: number): Array<number> => Array.from({ length: count }, (_, i) => i)

const mapOf = (name: string) => DMap.make(name, { key: Schema.Int, value: ofKind(Schema.Int) })

/** Applies a change to a copy of a map. Throws if the change is inconsistent with the contents of the copy. */
export const applyChange = (copy: Map<number, number>, change: Changes.Followed<number, number>): void => {
  if ("oldValue" in change) assert.equal(copy.get(change.key), change.oldValue, `old value of ${change.key}`)
  if (change._tag === "Added") assert.ok(!copy.has(change.key), `${change.key} is added twice`)
  switch (change._tag) {
    case "Snapshot":
      copy.clear()
      for (const [key, value] of change.entries) copy.set(key, value)
      return
    case "Added":
    case "Updated":
      return void copy.set(change.key, change.value)
    case "Deleted":
    case "Evicted":
      return void copy.delete(change.key)
    case "Unreadable":
      throw change.error
  }
}

/**
 * Commits `commits` random transactions while followers stop, lag and resume. Each follower keeps a copy of the map,
 * and gets each change once and in order, or a gap. After a gap it reads the map again. Returns the number of gaps.
 */
export const checkResumedFollowers = (name: string, commits: number): Effect.Effect<number, unknown, Store> =>
  Effect.gen(function* () {
    const random = Prng.make(Prng.chooseSeed())
    const map = mapOf(name)
    const lastKey = -1
    yield* map.set(0, 0)
    const write = Effect.suspend(() => {
      const writes = numbersBelow(random.between(1, 3)).map(() => {
        const key = random.below(20)
        return random.chance(0.3) ? map.remove(key) : map.set(key, random.below(1000))
      })
      return Effect.andThen(Tx.transact(Effect.all(writes)), Effect.yieldNow)
    })
    let gaps = 0
    const follower = (maxPause: number) =>
      Effect.gen(function* () {
        const readAll = Tx.versioned(map.entries())
        const first = yield* readAll
        let from: Version | Changes.Position = first.version
        let copy = new Map(first.value)
        while (!copy.has(lastKey)) {
          const nextChanges: Stream.Stream<Change, StoreError, Store> = map.changes({ from }).pipe(
            Stream.take(random.between(1, 30)),
            Stream.takeUntil((change) => change._tag === "Gap" || change.key === lastKey)
          )
          const receivedChanges: ReadonlyArray<Change> = yield* Stream.runCollect(nextChanges)
          for (const change of receivedChanges) {
            if (change._tag !== "Gap") {
              assert.ok(typeof from !== "object" || isLater(change, from), `WEFT_SEED=${random.seed}`)
              applyChange(copy, change)
              from = change
              continue
            }
            gaps++
            const next = yield* readAll
            from = next.version
            copy = new Map(next.value)
            break
          }
          yield* Effect.repeat(Effect.yieldNow, { times: random.below(maxPause) })
        }
        return copy
      })
    const followers = yield* Effect.forEach([1, 1, 10, 50, 200], (maxPause) => Effect.forkChild(follower(maxPause)))
    yield* Effect.repeat(write, { times: commits - 1 })
    yield* map.set(lastKey, 0)
    const entries = new Map(yield* map.entries())
    for (const follower of followers) assert.deepEqual(yield* Fiber.join(follower), entries, `WEFT_SEED=${random.seed}`)
    return gaps
  })

type Change = Changes.Change<number, number>

const isLater = (a: Changes.Position, b: Changes.Position): boolean =>
  a.version > b.version || (a.version === b.version && a.index > b.index)

export const followLaws: ReadonlyArray<Law> = [
  {
    name: "stream: all pages are of one version while others write",
    run: Effect.gen(function* () {
      const random = Prng.make(Prng.chooseSeed())
      const accounts = mapOf("stream-accounts")
      const count = 3_000
      yield* accounts.setMany(numbersBelow(count).map((i) => [2 * i, 10] as const))
      // Moves all money of an account to another one, which may be new.
      const transfer = Effect.suspend(() => {
        const [from, to] = [2 * random.below(count), random.below(2 * count)]
        return Tx.transact(
          Effect.gen(function* () {
            const moved = yield* accounts.remove(from)
            if (Option.isNone(moved)) return
            yield* accounts.modifyAt(to, (old) => Option.some(moved.value + Option.getOrElse(old, () => 0)))
          })
        )
      })
      let transfers = 0
      const countedTransfer = Effect.andThen(
        transfer,
        Effect.sync(() => void transfers++)
      )
      const writer = yield* Effect.forkChild(Effect.forever(Effect.andThen(countedTransfer, Effect.yieldNow)))
      // Lets others write between two pages.
      const waitForTransfers = Effect.suspend(() => {
        const next = transfers + 10
        return Effect.whileLoop({ while: () => transfers < next, body: () => Effect.yieldNow, step: () => {} })
      })
      for (let i = 0; i < (isFullScale ? 200 : 3); i++) {
        const entries = yield* Stream.runCollect(
          Stream.tap(accounts.stream(), ([key]) => (key % 2000 === 0 ? waitForTransfers : Effect.void))
        )
        const keys = entries.map(([key]) => key)
        assert.deepEqual(
          keys,
          [...new Set(keys)].sort((a, b) => a - b),
          `WEFT_SEED=${random.seed}`
        )
        const sum = entries.reduce((all, [, value]) => all + value, 0)
        assert.equal(sum, 10 * count, `money in pass ${i}. Replay: WEFT_SEED=${random.seed}`)
      }
      yield* Fiber.interrupt(writer)
      assert.deepEqual(
        yield* Stream.runCollect(accounts.stream({ from: 100, until: 200 })),
        yield* accounts.entries({ from: 100, until: 200 })
      )
    })
  },
  {
    name: "stream: continues after others have written elsewhere",
    run: Effect.gen(function* () {
      const map = mapOf("stream-quiet")
      const elsewhere = mapOf("stream-elsewhere")
      const keys = numbersBelow(1_500)
      yield* map.setMany(keys.map((key) => [key, key] as const))
      const writeElsewhere = Effect.forEach(numbersBelow(20), (i) => elsewhere.set(i, i))
      const read = map.stream().pipe(Stream.tap(([key]) => (key === 0 ? writeElsewhere : Effect.void)))
      assert.equal((yield* Stream.runCollect(read)).length, keys.length)
    })
  },
  {
    name: "a versioned result plus the changes after that version equals the current state",
    run: Effect.gen(function* () {
      const random = Prng.make(Prng.chooseSeed())
      const map = mapOf("versioned")
      yield* map.set(-1, 0)
      const write = Effect.suspend(() =>
        random.chance(0.3) ? map.remove(random.below(20)) : map.set(random.below(20), random.below(1000))
      )
      const writer = yield* Effect.forkChild(Effect.forever(Effect.andThen(write, Effect.yieldNow)))
      for (let i = 0; i < (isFullScale ? 500 : 20); i++) {
        // Also one that writes itself.
        const ownWrite = i % 4 === 0 ? map.set(1_000 + i, i) : Effect.void
        // Others commit before it ends.
        const read = Effect.tap(map.entries(), () => Effect.repeat(Effect.yieldNow, { times: 20 }))
        const { value, version } = yield* Tx.versioned(Effect.andThen(ownWrite, read))
        const copy = new Map(value)
        yield* Stream.runForEach(Stream.take(map.changes({ from: version }), 5), (change) =>
          Effect.sync(() => {
            assert.ok(change._tag !== "Gap")
            applyChange(copy, change)
          })
        )
      }
      yield* Fiber.interrupt(writer)
      const { version } = yield* Tx.versioned(map.set(7, 7))
      assert.ok(yield* map.compareAndSet(7, version, 8), "a write tells the version that compareAndSet expects")
    })
  },
  {
    name: "changes: followers that stop, lag and resume get each change once and in order, or a gap",
    run: Effect.gen(function* () {
      const commits = isFullScale ? 10_000 : 150
      const gaps = yield* checkResumedFollowers("resumed", commits)
      if (isFullScale) yield* Effect.sync(() => process.stdout.write(`${commits} commits, 5 followers, ${gaps} gaps\n`))
    })
  },
  {
    name: "follow: a copy has each change once, whenever its follower begins",
    run: Effect.gen(function* () {
      const random = Prng.make(Prng.chooseSeed())
      const map = mapOf("followed")
      yield* map.set(-1, 0)
      const commits = isFullScale ? 10_000 : 200
      const write = Effect.suspend(() => {
        const key = random.below(20)
        if (random.chance(0.2)) return Effect.asVoid(map.remove(key))
        return Effect.asVoid(map.set(key, random.below(1000)))
      })
      const writer = yield* Effect.forkChild(Effect.repeat(write, { times: commits }))
      const follower = (pauses: boolean) =>
        Effect.gen(function* () {
          const copy = new Map<number, number>()
          let last = 0
          yield* map.follow().pipe(
            Stream.takeUntil((change) =>
              change._tag === "Snapshot" ? change.entries.some(([key]) => key === -2) : change.key === -2
            ),
            Stream.runForEach((change) => {
              assert.ok(change.version >= last, "changes are in order")
              last = change.version
              applyChange(copy, change)
              return pauses ? Effect.repeat(Effect.yieldNow, { times: 20 }) : Effect.void
            })
          )
          return copy
        })
      const followers = yield* Effect.forEach(numbersBelow(6), (i) =>
        Effect.andThen(Effect.repeat(Effect.yieldNow, { times: 30 * i }), Effect.forkChild(follower(i % 2 === 0)))
      )
      yield* Fiber.join(writer)
      yield* map.set(-2, 0)
      const entries = new Map(yield* map.entries())
      for (const follower of followers)
        assert.deepEqual(yield* Fiber.join(follower), entries, `WEFT_SEED=${random.seed}`)
    })
  }
]
