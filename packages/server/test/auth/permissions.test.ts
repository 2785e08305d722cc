/**
 * A server enforces the permissions of users of the raw store, also while they are revoked, and audits their writes.
 */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Redacted from "effect/Redacted"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { describe, expect, it } from "vitest"
import { DCounter, DJobs, DMap, DQueue, DRef, Store, Tx } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import type { Change, CommitRecord, Write } from "@weft/domain/core/commits/Commit"
import { prefixEnd } from "@weft/domain/core/keys/Key"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import { cleanupPrefix, cleanupValue } from "@weft/domain/core/sessions/SessionCells"
import * as Lock from "@weft/domain/Lock"
import type { StoreError } from "@weft/domain/StoreError"
import { isFullScale } from "@weft/domain/testing/scale"
import { Access } from "../../src/auth/Access.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import { audit, permissions } from "../../src/auth/Permissions.ts"
import { run, serve } from "../support/served.ts"

const token = Redacted.make("administrator")
const users = { ada: Redacted.make("a"), bob: Redacted.make("b") }

/** A server, and the store as the administrator and two users have it. */
const served = (options = {}) =>
  Effect.map(serve({ token, users, ...options }), (port) => {
    const as = (token: Redacted.Redacted) => RemoteStore.layer({ url: `weft://127.0.0.1:${port}`, token })
    const stores = { admin: as(token), ada: as(users.ada), bob: as(users.bob) }
    return {
      backend: stores.ada,
      as: <A, E>(who: keyof typeof stores, program: Effect.Effect<A, E, Store>): Effect.Effect<A, E | StoreError> =>
        Effect.provide(program, Store.layer(stores[who]))
    }
  })

const prices = DMap.make("prices", { key: Schema.String, value: Schema.Int })
const orders = DQueue.make("orders", { value: Schema.String })
const secret = DRef.make("secret", { value: Schema.String, initial: "" })
const total = DCounter.make("total")

/** Commits one write without a transaction. */
const commit = (sequence: number, write: Write) =>
  Effect.gen(function* () {
    const { commit } = yield* Backend
    const id = { client: "raw", sequence }
    const [reply] = yield* commit([
      { id, resolvedBelow: 0, base: 0, atMillis: 0, reads: [], ranges: [], writes: [write] }
    ])
    return reply
  })

const denied = <A, E, R>(self: Effect.Effect<A, E, R>) =>
  Effect.map(Effect.flip(self), (error) => expect(error).toMatchObject({ reason: { _tag: "Denied" } }))

describe("a user", () => {
  it("with read permission can use a built index, even after writes by processes without that index", () =>
    run(
      Effect.gen(function* () {
        const { as } = yield* served()
        const indexed = DMap.indexed("prices", {
          key: Schema.String,
          value: Schema.Int,
          indexes: { price: { key: Schema.Int, of: (price: number) => [price] } }
        })
        const find = indexed.by.price.get(3)
        const errorOf = (program: Effect.Effect<unknown, StoreError, Store>) =>
          Effect.map(Effect.flip(as("ada", program)), ({ reason }) => `${reason._tag}: ${reason.message}`)
        yield* as("admin", permissions.set("ada", { read: ["prices"], write: [] }))
        yield* as("admin", prices.set("tea", 3))
        expect(yield* as("ada", indexed.size)).toBe(1)
        expect(yield* errorOf(find)).toMatch(/^Denied: .* write to "prices" .* an index is not up to date/)
        yield* as("admin", find)
        expect(yield* as("ada", find)).toEqual([["tea", 3]])
        yield* as("admin", Effect.all([prices.set("tea", 4), prices.set("coffee", 3)]))
        for (const read of [find, Tx.transact(find)]) expect(yield* as("ada", read)).toEqual([["coffee", 3]])
        expect(yield* errorOf(indexed.set("tea", 5))).toMatchSnapshot()
        yield* as("admin", permissions.remove("ada"))
        expect(yield* errorOf(find)).toContain("may not use")
      })
    ))

  it("with read permission can use a built total, even after writes by processes without that total", () =>
    run(
      Effect.gen(function* () {
        const { as } = yield* served()
        const totals = { all: { key: Schema.Null, of: () => [null], sum: (price: number) => price } }
        const { all } = DMap.indexed("prices", { key: Schema.String, value: Schema.Int, totals }).totals
        yield* as("admin", permissions.set("ada", { read: ["prices"], write: [] }))
        yield* as("admin", prices.set("tea", 3))
        yield* denied(as("ada", all.get(null)))
        yield* as("admin", Effect.andThen(all.get(null), prices.set("coffee", 4)))
        expect(yield* as("ada", all.get(null))).toEqual({ count: 2, sum: 7 })
        yield* as("admin", prices.removeMany(["coffee", "tea"]))
        expect(yield* as("ada", all.entries())).toEqual([])
        yield* as("admin", permissions.remove("ada"))
        yield* denied(as("ada", all.get(null)))
      })
    ))

  it("may do nothing at first, and later what an administrator has allowed", () =>
    run(
      Effect.gen(function* () {
        const { as } = yield* served()
        yield* as("admin", Effect.all([prices.set("tea", 3), secret.set("42"), orders.offer("first")]))
        yield* as("ada", Effect.all([denied(prices.get("tea")), denied(orders.take), denied(total.increment)]))
        yield* as("ada", denied(Lock.write("/desk").withLock(Effect.void)))

        yield* as("admin", permissions.set("ada", { read: ["price*"], write: ["orders"] }))
        yield* as(
          "ada",
          Effect.gen(function* () {
            expect(yield* prices.entries()).toEqual([["tea", 3]])
            expect(yield* orders.take).toBe("first")
            yield* orders.offer("second")
            yield* denied(prices.set("tea", 0))
            yield* denied(secret.get)
            yield* denied(secret.set("43"))
            // A transaction with one forbidden part has no effect at all.
            yield* denied(Tx.transact(Effect.andThen(orders.offer("third"), total.increment)))
            expect(yield* orders.size).toBe(1)
          })
        )
        yield* as("bob", denied(orders.take))
      })
    ))

  it("can't read or change permissions, even with a permission for everything", () =>
    run(
      Effect.gen(function* () {
        const { as } = yield* served()
        yield* as("admin", permissions.set("ada", { read: ["*"], write: ["*", "weft.rights", "weft.*"] }))
        yield* as(
          "ada",
          Effect.gen(function* () {
            yield* secret.set("43")
            yield* denied(permissions.get("ada"))
            yield* denied(permissions.set("ada", { read: [], write: [] }))
            yield* denied(permissions.clear)
          })
        )
      })
    ))

  it("can't store a cleanup action that changes a collection which it may not write", () =>
    run(
      Effect.gen(function* () {
        const { as, backend } = yield* served()
        yield* as("admin", permissions.set("ada", { read: [], write: ["orders"] }))
        const victim = encode(["secret", true])
        const order = (keys: ReadonlyArray<string>) => {
          const key = cleanupPrefix("ada/a session that has ended") + encode(["x"])
          const write = { _tag: "Set", key, value: cleanupValue({ kind: "remove", keys }) } as const
          return Effect.provide(commit(keys.length, write), backend)
        }
        expect(yield* order([victim])).toMatchObject({ _tag: "Refused", reason: "Denied" })
        expect(yield* order([encode(["orders", true]), victim])).toMatchObject({ reason: "Denied" })
      })
    ))

  it("can't suppress the commits of others by using their commit ids first", () =>
    run(
      Effect.gen(function* () {
        const { as, backend } = yield* served()
        yield* as("admin", permissions.set("ada", { read: ["total"], write: [] }))
        yield* as(
          "admin",
          Effect.gen(function* () {
            yield* total.increment
            yield* Effect.gen(function* () {
              const { changes, commit, outcome } = yield* Backend
              // The stream also has commits of other clients, so find the commit that incremented the counter.
              const isIncrement = (change: Change) =>
                change._tag === "Commit" && change.changes.some(({ key }) => key.startsWith(encode([total.name])))
              const seen = yield* Stream.runHead(Stream.filter(changes({ from: 0, values: false }), isIncrement))
              const { id, version } = Option.getOrThrow(seen) as CommitRecord
              const next = (n: number) => ({ ...id, sequence: id.sequence + n })
              const empty = { resolvedBelow: 0, base: version, atMillis: 0, reads: [], ranges: [], writes: [] }
              yield* commit([1, 2, 3].map((n) => ({ ...empty, id: next(n) })))
              yield* Effect.forEach([4, 5, 6], (n) => outcome(next(n)))
            }).pipe(Effect.provide(backend))
            for (let n = 2; n <= 8; n++) {
              yield* total.increment
              expect(yield* total.get).toBe(n)
            }
          })
        )
      })
    ))

  it("sees isLocal only on its own changes", () =>
    run(
      Effect.gen(function* () {
        const { as } = yield* served()
        yield* as(
          "admin",
          Effect.andThen(permissions.set("ada", { read: [], write: ["prices"] }), prices.set("tea", 3))
        )
        const seen = yield* as(
          "ada",
          Effect.andThen(prices.set("tea", 4), Stream.runCollect(Stream.take(prices.changes({ from: 0 }), 2)))
        )
        expect(seen.map((change) => "isLocal" in change && change.isLocal)).toEqual([false, true])
      })
    ))

  it("can process items and jobs and take locks, without a separate permission for sessions", () =>
    run(
      Effect.gen(function* () {
        const { as } = yield* served()
        yield* as("admin", permissions.set("ada", { read: [], write: ["orders", "jobs"], locks: [{ path: "/desk" }] }))
        const jobs = DJobs.make("jobs", { value: Schema.String })
        const done = as(
          "ada",
          Effect.gen(function* () {
            yield* orders.offer("one")
            expect(yield* orders.process((order) => Effect.succeed(order))).toBe("one")
            yield* jobs.add("work")
            expect(yield* jobs.process((value) => Effect.succeed(value))).toBe("work")
            const seen = yield* Deferred.make<string>()
            const worker = yield* Effect.forkChild(jobs.worker((value) => Deferred.succeed(seen, value)))
            yield* jobs.add("later", { delay: 20 })
            expect(yield* Effect.raceFirst(Deferred.await(seen), Fiber.join(worker))).toBe("later")
            yield* Fiber.interrupt(worker)
            expect(yield* jobs.counts).toMatchObject({ waiting: 0, active: 0 })
            return yield* Lock.write("/desk").withLock(orders.size)
          })
        )
        expect(yield* done).toBe(0)
      })
    ))

  it("sees only changes that it may read, also after its permissions have changed", () =>
    run(
      Effect.gen(function* () {
        const { as } = yield* served()
        yield* as("admin", permissions.set("ada", { read: ["prices"], write: [] }))
        const seen = yield* as("ada", Stream.runCollect(Stream.take(prices.changes({ from: 0 }), 2))).pipe(
          Effect.forkChild
        )
        yield* as("admin", Effect.all([secret.set("44"), prices.set("tea", 3)]))
        yield* as("admin", permissions.set("ada", { read: ["prices", "orders"], write: [] }))
        yield* as("admin", prices.set("tea", 4))
        expect((yield* Fiber.join(seen)).map(({ _tag }) => _tag)).toEqual(["Added", "Updated"])
        yield* as("ada", denied(Stream.runDrain(Store.changes({ ranges: [{ start: "", end: "\xff" }] }))))
      })
    ))
})

it("no commit of a user takes effect after the commit that revoked its permission", () =>
  run(
    Effect.gen(function* () {
      const { as } = yield* served()
      const mayCount = permissions.set("ada", { read: [], write: ["total"] })
      for (let round = 0; round < (isFullScale ? 50 : 3); round++) {
        yield* as("admin", mayCount)
        const hasCounted = yield* Deferred.make<void>()
        const counting = Effect.forever(Effect.andThen(total.increment, Deferred.succeed(hasCounted, undefined)))
        const four = Effect.all([counting, counting, counting, counting], { concurrency: "unbounded" })
        const work = yield* Effect.forkChild(Effect.exit(as("ada", four)))
        yield* Deferred.await(hasCounted)
        // A read of the count would commit only by luck, because priority does not stop the writers of another user.
        yield* as("admin", Tx.transact(Effect.andThen(permissions.remove("ada"), total.set(0))))
        expect(String(yield* Fiber.join(work))).toContain("Denied")
        expect(yield* as("admin", total.get)).toBe(0)
      }
    })
  ))

it("a blind write is refused, too, if the permission was revoked since the user's last commit", () =>
  run(
    Effect.gen(function* () {
      const { as, backend } = yield* served()
      yield* as("admin", Effect.andThen(total.increment, permissions.set("ada", { read: [], write: ["total"] })))
      yield* Effect.gen(function* () {
        const write = { _tag: "Add", key: encode(["total", true]), delta: 1 } as const
        expect(yield* commit(1, write)).toMatchObject({ _tag: "Committed" })
        yield* as("admin", permissions.remove("ada"))
        expect(yield* commit(2, write)).toMatchObject({ _tag: "Conflict" })
        expect(yield* commit(3, write)).toMatchObject({ _tag: "Refused", reason: "Denied" })
        // A retransmission of the commit that took effect.
        expect(yield* commit(1, write)).toMatchObject({ _tag: "Committed" })
      }).pipe(Effect.provide(backend))
      expect(yield* as("admin", total.get)).toBe(2)
    })
  ))

it("the audit log has every change of a collection, with the user who made it", () =>
  run(
    Effect.gen(function* () {
      const { as } = yield* served({ audit: true })
      yield* as("admin", permissions.set("ada", { read: [], write: ["orders"] }))
      yield* as("ada", Effect.andThen(orders.offer("one"), orders.take))
      yield* as("admin", Tx.transact(Effect.andThen(prices.set("tea", 3), total.increment)))
      const found = yield* as("admin", audit.values({ limit: 1_000 }))
      const made = found.map(({ collections, user }) => [user, collections.toSorted()])
      expect(made).toEqual([
        [undefined, ["weft.rights"]],
        ["ada", ["orders"]],
        ["ada", ["orders"]],
        [undefined, ["prices", "total"]]
      ])
    })
  ))

it("the audit log records * for a deleted range that begins or ends in another collection", () =>
  run(
    Effect.gen(function* () {
      const { as, backend } = yield* served({ audit: true })
      yield* as("admin", permissions.set("ada", { read: [], write: ["stock-*"] }))
      const [a, b] = [encode(["stock-a"]), encode(["stock-b"])]
      const ranges = [
        [a, prefixEnd(a)],
        [a, prefixEnd(b)],
        [a.slice(0, -2), b]
      ] as const
      for (const [i, [start, end]] of ranges.entries())
        yield* Effect.provide(commit(i, { _tag: "DeleteRange", start, end }), backend)
      const [, ...found] = yield* as("admin", audit.values({ limit: 1_000 }))
      expect(found.map(({ collections }) => collections)).toEqual([["stock-a"], ["*"], ["*"]])
    })
  ))

describe("collection patterns in a permission", () => {
  const mayRead = (names: ReadonlyArray<string>, name: string) =>
    new Access("ada", { read: names, write: [] }).unreadableKey({ keys: [encode([name, true, 1])], ranges: [] }) ===
    undefined

  it.each([
    [["shop"], "shop", true],
    [["shop"], "shops", false],
    [["shop"], "sho", false],
    [["shop*"], "shops", true],
    [["shop*"], "sho", false],
    [["*"], "anything", true],
    [["*"], "weft.rights", false],
    [["weft*"], "weft.rights", false],
    [["weft*"], "wefts", true],
    [["weft.rights"], "weft.rights", false],
    [[], "shop", false]
  ])("%j cover %s: %s", (names, name, expected) => expect(mayRead(names, name)).toBe(expected))
})
