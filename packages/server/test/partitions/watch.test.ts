/**
 * `PartitionWatch`: how a server notices by probes (test reads) that a store is down, and what it allows then. In
 * simulated time.
 */
import { Context, Effect, Exit, type Scope } from "effect"
import { describe, expect, it } from "vitest"
import { timeoutsOf } from "@weft/domain/core/sessions/Timeouts"
import type { StoreShape } from "@weft/domain/Store"
import { closed, commitUnknown, denied, invalidInput, overloaded, unavailable } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { Sim } from "@weft/domain/testing/Sim"
import { administrator, Caller, userNamed } from "../../src/auth/Caller.ts"
import type { PartitionRef } from "../../src/collections/Kind.ts"
import { LostStore, requireKnownPermissions } from "../../src/serve/outages/knownPermissions.ts"
import { PartitionWatches } from "../../src/serve/outages/PartitionWatch.ts"
import { presentOf } from "../../src/serve/outages/presentOf.ts"

/** These rules use only the backend of a store. */
const storeOf = (backend: object) => ({ engine: { backend } }) as StoreShape

const noConnection = unavailable("No connection")
const busy = overloaded("Too many calls", { limit: "maxCalls", max: 1 })
const lostReply = commitUnknown("No reply", { client: "", sequence: 0 })

const codeOf = (call: Effect.Effect<unknown, StoreError>) =>
  Effect.match(call, {
    onSuccess: () => "ok",
    onFailure: ({ reason }) => ("code" in reason ? reason.code : undefined) ?? reason._tag
  })

describe("PartitionWatch", () => {
  const setUp = Effect.gen(function* () {
    const state = { response: Effect.void as Effect.Effect<void, StoreError>, probes: 0, changes: 0 }
    const read = () => {
      state.probes++
      return Effect.as(Effect.delay(state.response, 1), { version: 1 })
    }
    const store = storeOf({ capabilities: {}, read })
    const watches = new PartitionWatches(yield* Effect.context<Scope.Scope>(), timeoutsOf())
    watches.onChange = () => void state.changes++
    return { state, store, watches, watch: watches.of(undefined, store) }
  })
  const test = (name: string, body: (given: Effect.Success<typeof setUp>) => Effect.fn.Return<void, unknown>) =>
    it(name, () => new Sim().run(Effect.scoped(Effect.flatMap(setUp, (given) => Effect.gen(() => body(given))))))

  test("does not probe for quick calls, for refusals, or when idle", function* ({ state, watch }) {
    for (const call of [Effect.sleep(100), Effect.fail(busy), Effect.fail(invalidInput("No"))]) {
      const all = [watch.call(call), watch.call(call), watch.read(call)]
      expect(yield* Effect.forEach(all, codeOf, { concurrency: 3 })).toEqual(Array(3).fill(yield* codeOf(call)))
    }
    yield* Effect.sleep("1 minute")
    expect(state.probes).toBe(0)
  })

  test("probes once for overlapping slow calls, and interrupts none", function* ({ state, watch }) {
    const slow = watch.call(Effect.sleep("3 seconds"))
    yield* Effect.all([slow, Effect.delay(slow, 100)], { concurrency: 2 })
    expect(state).toMatchObject({ probes: 1, changes: 0 })
    state.response = Effect.never
    yield* slow
    expect(watch.isDown).toBe(true)
  })

  test("starts no call or read while the store is down, and runs one probe loop", function* ({ state, watch }) {
    state.response = noConnection
    const failed = [noConnection, closed("Closed"), lostReply].map((error) => codeOf(watch.call(Effect.fail(error))))
    expect(yield* Effect.all(failed, { concurrency: 3 })).toEqual(["PartitionDown", "PartitionDown", "CommitUnknown"])
    for (const call of [watch.call(Effect.die("started")), watch.read(Effect.die("started"))])
      expect(yield* codeOf(call)).toBe("PartitionDown")
    watch.countQuery(1)
    yield* Effect.sleep(10_100)
    expect(state).toMatchObject({ probes: 21, changes: 1 })
    state.response = Effect.void
    yield* Effect.andThen(watch.untilUp, Effect.sleep(1))
    expect([yield* codeOf(watch.call(Effect.void)), state.changes]).toEqual(["ok", 2])
  })

  test("preserves a call's error that is unrelated to the current outage", function* ({ state, watch }) {
    state.response = Effect.never
    expect(yield* codeOf(watch.call(Effect.delay(invalidInput("No"), "3 seconds")))).toBe("InvalidInput")
  })

  test("counts a store that refuses a probe as up, and preserves error codes", function* ({ state, watch }) {
    for (const response of [busy, denied("No")]) {
      state.response = response
      const errors = [noConnection, unavailable("Later", { code: "Restoring" }), lostReply]
      const codes = yield* Effect.forEach(errors, (error) => codeOf(watch.call(Effect.fail(error))))
      expect([codes, state.changes]).toEqual([["PartitionDown", "Restoring", "CommitUnknown"], 0])
    }
  })

  test("ends a read that hangs, and probes again after a probe that hangs", function* ({ state, watch }) {
    state.response = Effect.never
    expect(yield* codeOf(watch.read(Effect.sleep("2 seconds")))).toBe("PartitionDown")
    yield* Effect.sleep("20 seconds")
    expect(state.changes).toBe(1)
    state.response = Effect.void
    yield* Effect.sleep("6 seconds")
    expect(watch.isDown).toBe(false)
  })

  test("probes after a read that has failed", function* ({ state, watch }) {
    state.response = noConnection
    yield* Effect.andThen(Effect.flip(watch.read(noConnection)), Effect.sleep(10))
    expect(watch.isDown).toBe(true)
  })

  test("counts a store as down if its replica responds, but no leader does", function* ({ watches }) {
    const replica = storeOf({
      capabilities: { reads: "local" },
      read: () => Effect.succeed({ version: 1 }),
      commit: () => noConnection
    })
    const watch = watches.of(undefined, replica)
    yield* Effect.flip(watch.call(noConnection))
    expect(watch.isDown).toBe(true)
  })

  test("probes periodically while the store has any live query", function* ({ state, watch }) {
    const probes: Array<number> = []
    for (const change of [1, 1, -1, -1, 1] as const) {
      watch.countQuery(change)
      probes.push(
        yield* Effect.delay(
          Effect.sync(() => state.probes),
          5100
        )
      )
    }
    expect(probes).toEqual([1, 2, 3, 3, 4])
  })

  test("exists once for each partition, and once for the server's store", function* ({ store, watch, watches }) {
    const [bank, shop] = [0, undefined].map((own) => ({
      stores: { indexOf: () => own },
      servicesAt: () => Effect.never
    }))
    const of = (partitions: unknown, index: number) =>
      watches.of({ partitions, index, name: "" } as PartitionRef, store)
    const all = [watch, of(bank, 0), of(bank, 1), of(bank, 1), of(shop, 0), of(shop, 1), of(bank, 1)]
    yield* Effect.void
    expect(all.map((each) => all.indexOf(each))).toEqual([0, 0, 2, 2, 4, 5, 2])
  })
})

it.each([
  // Columns: kind of reads, minimum version, whether the latest commit is needed, the leader's reply, result. The
  // replica is at version 5.
  ["linearizable", 9, true, undefined, 5],
  ["local", 5, false, undefined, 5],
  ["local", 6, false, undefined, "behind"],
  ["local", 0, true, { _tag: "Committed", version: 5 }, 5],
  ["local", 0, true, { _tag: "Committed", version: 6 }, "behind"],
  ["local", 6, true, { _tag: "Committed", version: 5 }, "behind"],
  ["local", 0, true, { _tag: "Conflict", version: 5 }, "behind"]
])(
  "presentOf with %s reads, minimum version %i, needs latest commit: %s and leader's reply %j gives %s",
  (reads, least, isAfter, reply, result) => {
    const backend = {
      capabilities: { reads },
      read: () => Effect.succeed({ version: 5 }),
      commit: () => Effect.succeed([reply])
    }
    expect(Effect.runSync(Effect.orElseSucceed(presentOf(storeOf(backend))(least, isAfter), () => "behind"))).toBe(
      result
    )
  }
)

it("while its own store is down, a server admits only callers whose permissions it already knows", () => {
  const endUser = (functions: Array<string>, confirm?: boolean) =>
    ({
      _tag: "EndUser",
      permissions: { functions },
      confirm: confirm === undefined ? undefined : Effect.succeed(confirm)
    }) as never
  const callers = [
    administrator,
    endUser(["pay"]),
    endUser(["pay"], true),
    endUser(["pay"], false),
    endUser([]),
    userNamed("shop")
  ]
  const mayContinue = (lost: StoreError | undefined) =>
    callers.map((caller) => {
      const context = Context.add(Context.make(Caller, caller), LostStore, () => lost)
      return Exit.isSuccess(
        Effect.runSyncExitWith(context)(requireKnownPermissions([{ kind: "function", name: "pay" }]))
      )
    })
  expect(mayContinue(noConnection)).toEqual([true, true, true, false, false, false])
  expect(mayContinue(undefined)).not.toContain(false)
})
