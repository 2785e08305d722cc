/**
 * `copyFrom` with a failure or a concurrent process at each step, and the inputs that it refuses. It checks the
 * source's collections (the survey), closes the source and the targets, copies with checkpoints, and opens the targets.
 * In simulated time.
 */
import { assert, describe, expect, it } from "vitest"
import { Effect, Exit, Fiber, Layer, Schema, type Scope, Stream } from "effect"
import { Backend } from "../../src/backend/Backend.ts"
import { denied, limitExceeded } from "../../src/backend/errors.ts"
import type { CommitRequest } from "../../src/core/commits/Commit.ts"
import { epochOf } from "../../src/core/commits/Version.ts"
import * as InboxCells from "../../src/core/InboxCells.ts"
import { encode, encodePart } from "../../src/core/keys/KeyCodec.ts"
import { fence, sqlFence } from "../../src/core/MoveCells.ts"
import { predecessorsKey } from "../../src/core/StoreIdentity.ts"
import { auditLog, partitionMarker, shared } from "../../src/core/SystemKeys.ts"
import { jsonOf, jsonValue } from "../../src/core/values/JsonValue.ts"
import { DCounter, DJobs, DList, DMap, DRef, Migrations, Move, type Partitions, Tx } from "../../src/index.ts"
import { checkpoints, type Marker } from "../../src/partitions/marker.ts"
import { JobKeys } from "../../src/work/jobs/stored/JobKeys.ts"
import { OnDeadQueue } from "../../src/work/jobs/stored/states/OnDeadQueue.ts"
import { messageOf, Servers, simulate, writesTo } from "./support.ts"

const { Int, String: Text } = Schema
const balances = DMap.make("balances", { key: Int, value: Int, partitionBy: (account) => account })
const visits = DCounter.make("visits", { partitionBy: "local" })
const localMap = (name: string) => DMap.make(name, { key: Text, value: Text, partitionBy: "local" })
const accounts = [0, 1, 2, 3]

type Options = Partitions.CopyOptions<any, any>

/** Runs a test with accounts in the store "old". */
const test = (name: string, body: (servers: Servers) => Effect.fn.Return<void, unknown, Scope.Scope>) =>
  it(name, () => {
    const servers = new Servers()
    servers.lasting.add("old")
    const fill = servers.in("old", balances.setMany(accounts.map((n) => [n, n])))
    return simulate(
      Effect.andThen(
        fill,
        Effect.gen(() => body(servers))
      )
    )
  })

/** Each letter of `into` names the store of a partition. */
const copy = (servers: Servers, options: Options = {}, into = "01", from = "old") =>
  // The cast is right, because no collection here needs a service.
  servers
    .partitions(into.length, (index) => into[index]!)
    .copyFrom(servers.layer(from), { collections: [balances], ...options }) as unknown as Effect.Effect<
    Partitions.CopySummary,
    Error
  >

const whileCopying = (self: Effect.Effect<unknown, unknown>): Options => ({
  onProgress: ({ phase }) => (phase === "copy" ? Effect.orDie(Effect.asVoid(self)) : Effect.void)
})

const markerOf = (servers: Servers, name: string) =>
  servers.cells(name, (tx) => {
    const value = tx.get(partitionMarker)
    return value && (jsonOf(value) as Marker)
  })

const setsMarkerTo = (state: "closed" | "open", { writes }: CommitRequest) =>
  writes.some(
    (each) =>
      each._tag === "Set" &&
      each.key === partitionMarker &&
      "filledBy" in (jsonOf(each.value) as Marker) === (state === "closed")
  )

/** Runs a copy whose commits fail from the first one for which `fails` holds. */
const copyWithFailure = (
  servers: Servers,
  fails: (request: CommitRequest, name: string) => boolean,
  options?: Options
) => {
  let hasFailed = false
  const view = servers.through((store, name) => ({
    commit: (requests) =>
      (hasFailed ||= requests.some((each) => fails(each, name))) && name !== "old"
        ? denied("Not now")
        : store.commit(requests)
  }))
  return Effect.map(Effect.exit(copy(view, options)), Exit.isFailure)
}

/** Copies everything, and fails before it opens a partition. */
const copyWithoutOpening = (servers: Servers, options?: Options) =>
  copyWithFailure(servers, (request) => setsMarkerTo("open", request), options)

const reopen = (servers: Servers) => Move.cancel({ from: servers.layer("old") })

const entriesIn = (servers: Servers) =>
  Effect.map(
    Effect.forEach("01", (name) => servers.in(name, balances.entries())),
    (all) => Object.fromEntries(all.flat())
  )

describe("the targets", () => {
  test("are left unchanged if any target has data, has another partition count, or belongs to another set", function* (servers) {
    const mark = (names: string) =>
      Effect.provide(Effect.void, servers.partitions(names.length, (i) => names[i]!).layer)
    yield* Effect.all([servers.in("x", visits.add(1)), mark("abc"), mark("pq")])
    for (const into of ["0x", "0b", "0q"]) {
      expect(yield* messageOf(copy(servers, {}, into))).toMatchSnapshot(into)
      assert.isUndefined(yield* markerOf(servers, "0"))
    }
  })

  test("are accepted if they contain only an audit log", function* (servers) {
    const Shards = servers.partitions(2)
    yield* Effect.provide(Shards.all(localMap(auditLog).set("a", "")), Shards.layer)
    yield* copy(servers)
  })

  test("are refused if an application writes to a target after the check, but before it is closed", function* (servers) {
    yield* Effect.provide(Effect.void, servers.partitions(2).layer)
    const { proceed, hasStalled, view } = servers.holding(
      (request, name) => name === "1" && setsMarkerTo("closed", request)
    )
    const refusal = yield* Effect.forkChild(messageOf(copy(view)))
    yield* Effect.all([hasStalled.await, servers.in("1", visits.add(1)), proceed.open])
    assert.include(yield* Fiber.join(refusal), "has collections")
    // Partition 0 is closed now, as if the copy had been killed while it opened the others.
    assert.include(yield* messageOf(copy(servers)), "has collections")
  })

  test("are closed in order: partition 0 first", function* (servers) {
    const { proceed, view } = servers.holding((request, name) => name === "0" && setsMarkerTo("closed", request))
    const fiber = yield* Effect.forkChild(copy(view))
    const marker = yield* Effect.delay(markerOf(servers, "1"), 1000)
    yield* Effect.andThen(proceed.open, Fiber.join(fiber))
    assert.isUndefined(marker)
  })

  test("are opened with partition 0 last, and their checkpoints are then deleted", function* (servers) {
    const { proceed, view } = servers.holding((request, name) => name === "1" && setsMarkerTo("open", request))
    const fiber = yield* Effect.forkChild(copy(view))
    const marker = yield* Effect.delay(markerOf(servers, "0"), 1000)
    yield* Effect.andThen(proceed.open, Fiber.join(fiber))
    assert.isDefined(marker!.filledBy)
    assert.isEmpty(yield* servers.cells("0", (tx) => tx.range(checkpoints)))
  })

  test("may fail to open partway: the source stays closed, and a second run opens the remaining targets", function* (servers) {
    assert.isTrue(yield* copyWithFailure(servers, (request, name) => name === "0" && setsMarkerTo("open", request)))
    assert.include(yield* messageOf(servers.in("old", visits.add(1))), "closed for writes")
    yield* copy(servers)
  })

  test("count as complete even if deleting the checkpoints fails, and refuse a second copy", function* (servers) {
    const forgets = ({ writes }: CommitRequest) =>
      writes.some((each) => each._tag === "DeleteRange" && each.start === checkpoints.start)
    assert.isFalse(yield* copyWithFailure(servers, forgets))
    assert.include(yield* messageOf(copy(servers)), "has collections")
  })

  test("accept no writes from a run that another run has taken over", function* (servers) {
    yield* servers.in("other", balances.set(9, 9))
    const stopped = Effect.exit(copy(servers, whileCopying(Effect.interrupt), "01", "other"))
    assert.include(yield* messageOf(copy(servers, whileCopying(stopped))), "taken over")
    assert.isEmpty(yield* entriesIn(servers))
  })

  for (const ahead of ["old", "1"])
    test(`all begin an epoch above that of the store "${ahead}"`, function* (servers) {
      const epochIn = (name: string) =>
        Effect.provide(
          Backend.use(({ read }) => Effect.map(read({ keys: [], ranges: [] }), ({ version }) => epochOf(version))),
          servers.layer(name)
        )
      yield* Effect.andThen(epochIn(ahead), Effect.replicateEffect(servers.failOver(ahead), 3))
      const before = yield* epochIn(ahead)
      yield* copy(servers)
      for (const name of "01") assert.isAbove(yield* epochIn(name), before)
    })
})

describe("a second run", () => {
  test("notices a changed value although the number of entries is the same", function* (servers) {
    for (const account of accounts) {
      yield* Effect.all([
        copyWithoutOpening(servers),
        reopen(servers),
        servers.in("old", balances.set(account, 7)),
        copyWithoutOpening(servers)
      ])
      assert.deepStrictEqual(
        yield* entriesIn(servers),
        Object.fromEntries(accounts.map((n) => [n, n <= account ? 7 : n]))
      )
    }
  })

  test("does not trust the checkpoint of a collection that was being cleared", function* (servers) {
    const change = (balance: number) => Effect.andThen(reopen(servers), servers.in("old", balances.set(1, balance)))
    yield* Effect.andThen(copyWithoutOpening(servers), change(7))
    const cleared = new Set<string>()
    const isAfterClear = (request: CommitRequest, name: string) => {
      if (writesTo(checkpoints.start, request)) return cleared.has(name)
      if (request.writes.some(({ _tag }) => _tag.startsWith("Delete")) && name !== "old") cleared.add(name)
      return false
    }
    assert.isTrue(yield* copyWithFailure(servers, isAfterClear))
    yield* Effect.andThen(change(1), copy(servers))
    assert.deepStrictEqual(yield* entriesIn(servers), { 0: 0, 1: 1, 2: 2, 3: 3 })
  })

  test("resumes after the last commit of a first run that LimitExceeded had forced to use small commits", function* (servers) {
    let steps = 0
    const tooLarge = limitExceeded("Too large", { limit: "commitBytes", max: 1, actual: 2 })
    const entriesOf = ({ writes }: CommitRequest) =>
      writes.filter((each) => each._tag === "Set" && each.key.startsWith(encode(["balances"]))).length
    const view = servers.through((store) => ({
      commit: (requests) => {
        const entries = Math.max(...requests.map(entriesOf))
        return entries > 2 ? tooLarge : entries > 0 && ++steps > 1 ? denied("Not now") : store.commit(requests)
      }
    }))
    assert.include(yield* messageOf(copy(view, {}, "0")), "Not now")
    assert.isNotEmpty(yield* entriesIn(servers))
    yield* copy(servers, {}, "0")
    assert.deepStrictEqual(yield* entriesIn(servers), { 0: 0, 1: 1, 2: 2, 3: 3 })
  })

  test("keeps the outcomes of calls, and removes collections that are now in `leave`", function* (servers) {
    const calls = localMap("weft.calls")
    yield* Effect.all([servers.in("old", calls.set("a", "1 done")), copyWithoutOpening(servers)])
    assert.deepStrictEqual(yield* copy(servers, { leave: ["balances", "unknown"] }), { copied: {}, left: ["balances"] })
    assert.isEmpty(yield* entriesIn(servers))
    assert.deepStrictEqual(yield* servers.in("1", calls.values()), ["1 done"])
  })
})

describe("the source", () => {
  test("is checked once if nobody writes, and can't be copied in a transaction", function* (servers) {
    const phases: Array<string> = []
    yield* copy(servers, { onProgress: ({ phase }) => Effect.sync(() => void phases.push(phase)) })
    assert.deepStrictEqual(phases, ["check", "copy"])
    assert.include(String(yield* servers.in("x", Effect.exit(Tx.transact(copy(servers, {}, "ab"))))), "copyFrom")
  })

  test("is checked again if only one of its partitions was written during the check", function* (servers) {
    for (const name of "ab") servers.lasting.add(name)
    yield* copy(servers, {}, "ab")
    const write = Effect.ignore(servers.in("b", visits.add(1)))
    const copied = servers.partitions(2).copyFrom(
      servers.partitions(2, (index) => "ab"[index]!),
      { collections: [balances], onProgress: () => write }
    )
    assert.include(yield* messageOf(copied), '"visits"')
  })

  test("is copied with a collection that was created during the check", function* (servers) {
    const write = Effect.ignore(servers.in("old", visits.set(7)))
    yield* copy(servers, { at: { visits: 1 }, onProgress: () => write })
    assert.strictEqual(yield* servers.in("1", visits.get), 7)
  })

  test("is not recorded as the targets' predecessor if `leave` skips the stored outcomes of server calls", function* (servers) {
    const calls = localMap("weft.calls")
    yield* servers.in("old", calls.set("a", "1 done"))
    yield* copy(servers, { leave: ["weft.calls"] })
    assert.deepStrictEqual(yield* servers.cells("1", (tx) => jsonOf(tx.get(predecessorsKey)!)), [])
    assert.isEmpty(yield* servers.in("1", calls.values()))
  })

  test("may deny the commit that closes it, and the copy then fails with that error", function* (servers) {
    const view = servers.through((store) => ({
      commit: (requests) =>
        requests.some((each) => writesTo(fence, each)) ? denied("Read only") : store.commit(requests)
    }))
    assert.include(yield* messageOf(copy(view)), "Read only")
  })

  test("does not block the interruption of a copy while it is unresponsive", function* (servers) {
    const silence = Effect.andThen(
      Effect.sync(() => servers.silent.add("old")),
      Effect.interrupt
    )
    const fiber = yield* Effect.forkChild(copy(servers, whileCopying(silence)))
    yield* Effect.sleep("1 minute")
    const hasEnded = fiber.pollUnsafe() !== undefined
    servers.silent.clear()
    assert.isTrue(hasEnded)
  })

  const addBySql = (servers: Servers, queue: string) =>
    servers.cells("old", (tx) =>
      tx.set(InboxCells.rowKey(queue, "waiting", encodePart("1")), InboxCells.rowValue("{}"))
    )

  test("is refused if its inbox has jobs, even if they sort after those of a queue in `leave`", function* (servers) {
    yield* Effect.all([addBySql(servers, "bills"), addBySql(servers, "mails")])
    assert.include(yield* messageOf(copy(servers, { leave: ["bills"] })), 'SQL has added jobs to "mails"')
  })

  test("has its inbox closed, read once SQL transactions end, and reopened if the copy fails", function* (servers) {
    const events: Array<string> = []
    const view = servers.through((store, name) => {
      const awaitOpen = Effect.sync(() => void events.push("wait"))
      const external = { awaitOpen, isInUse: Effect.succeed(false), refuseWrite: () => undefined }
      const read: typeof store.read = (request) => {
        if (request.ranges[0]?.start === InboxCells.all.start) events.push("look")
        return store.read(request)
      }
      const commit: typeof store.commit = (requests) => {
        if (requests.some((each) => writesTo(sqlFence, each))) events.push("close")
        return store.commit(requests)
      }
      return name === "old" ? { capabilities: { ...store.capabilities, hasInbox: true }, commit, external, read } : {}
    })
    yield* Effect.exit(copy(view, whileCopying(Effect.interrupt)))
    assert.deepStrictEqual(events.slice(0, 3), ["close", "wait", "look"])
    assert.isUndefined(yield* servers.cells("old", (tx) => tx.get(sqlFence)))
    const served = servers.through(({ capabilities }) => ({ capabilities: { ...capabilities, hasInbox: true } }))
    assert.include(yield* messageOf(copy(served, {}, "ab")), "Name the database itself")
  })

  test("in memory fails the copy as modified if its change stream has a gap", function* (servers) {
    yield* servers.in("memory", balances.set(1, 1))
    const view = servers.through((store) => ({
      changes: (request) =>
        request.values === false && request.progress === true && request.ranges === undefined
          ? Stream.succeed({ _tag: "Gap", reason: "trimmed", version: 0 } as never)
          : store.changes(request)
    }))
    const options = { ...whileCopying(servers.in("memory", visits.add(1))), leave: ["visits"] }
    assert.include(yield* messageOf(copy(view, options, "01", "memory")), "has written to the source")
  })

  test("in memory fails the copy if one commit changes both copied and skipped collections", function* (servers) {
    yield* servers.in("memory", balances.set(1, 1))
    const writes = Effect.andThen(visits.add(1), Tx.transact(Effect.all([visits.add(1), balances.set(1, 2)])))
    const options = { ...whileCopying(servers.in("memory", writes)), leave: ["visits"] }
    assert.include(yield* messageOf(copy(servers, options, "01", "memory")), "has written to the source")
  })

  test("in memory fails the copy as modified even if the copying process is the writer", function* (servers) {
    const Old = servers.partitions(1, () => "memory")
    const inOld = Effect.provide(yield* Layer.build(Layer.provideMerge(Old.at(0), Old.layer)))
    yield* inOld(balances.set(1, 1))
    const { onProgress } = whileCopying(inOld(balances.set(1, 2)))
    const copied = servers.partitions(2).copyFrom(Old, { collections: [balances], onProgress })
    assert.include(yield* messageOf(inOld(copied)), "has written to the source")
  })

  test("can be copied with a handle that declares an index which the source lacks", function* (servers) {
    const shape = { key: Int, value: Schema.Struct({ n: Int }), partitionBy: (key: number) => key }
    yield* servers.in("old", DMap.make("orders", shape).set(1, { n: 1 }))
    yield* copy(servers, { collections: [balances, DMap.make("orders", shape)] })
    const indexed = DMap.indexed("orders", { ...shape, indexes: { n: { fields: ["n"] } } })
    assert.strictEqual((yield* copy(servers, { collections: [balances, indexed] }, "ab")).copied["orders"], 1)
  })
})

describe("the survey", () => {
  const listed = (self: Effect.Effect<unknown, Error>) =>
    Effect.map(messageOf(self), (message) =>
      [...message.matchAll(/^- "([^"]+)": (\w+)/gm)].map((each) => `${each[1]} ${each[2]}`)
    )

  test("ignores a handle from `byName` whose name differs from the requested name", function* (servers) {
    const byName = () => DList.make("cart", { value: Int, partitionBy: () => "ada" })
    assert.deepStrictEqual(yield* listed(copy(servers, { collections: [], byName })), ["balances a"])
  })

  test("places entries by their `partitionBy` although `at` names their map", function* (servers) {
    yield* copy(servers, { at: { balances: 0 } })
    const Shards = servers.partitions(2)
    const has = (account: number) => Effect.provide(balances.has(account), Shards.get(account))
    assert.notInclude(yield* Effect.provide(Effect.forEach(accounts, has), Shards.layer), false)
  })

  test("fails and lists the latches and barriers that any source partition has", function* (servers) {
    yield* copy(servers, {}, "ab")
    yield* servers.cells("b", (tx) => {
      for (const prefix of [shared.latches, shared.barriers]) tx.set(prefix + encodePart("a"), jsonValue({}))
    })
    const copied = servers.partitions(2).copyFrom(
      servers.partitions(2, (index) => "ab"[index]!),
      { collections: [balances] }
    )
    assert.deepStrictEqual(yield* listed(copied), ["weft.latches latches", "weft.barriers barriers"])
  })

  test("refuses the collections of workflows despite `at`, but not a map with a similar name", function* (servers) {
    const parts = ["ended", "inbox", "journal", "open", "overdue", "results", "waits", "watchers"].map(
      (part) => `flows/${part}`
    )
    const names = [...parts, "diary/journal"]
    yield* servers.in(
      "old",
      Effect.forEach(names, (name) => localMap(name).set("a", ""))
    )
    yield* servers.in("old", DJobs.make("flows/runs/order", { value: Int }).add(1))
    const at = Object.fromEntries(names.map((name) => [name, 0]))
    assert.sameMembers(
      yield* listed(copy(servers, { at })),
      [...parts, "flows/runs/order"].map((name) => `${name} workflows`)
    )
  })

  test("ignores a job queue that has only metadata which its workers recreate", function* (servers) {
    const mails = DJobs.make("mails", { value: Int })
    yield* servers.in(
      "old",
      Effect.flatMap(mails.add(1), (id) => mails.remove(id))
    )
    yield* servers.cells("old", (tx) => {
      new OnDeadQueue("mails", true).announce(tx)
      tx.set(new JobKeys("mails").parentQueues + encode(["reports"]), jsonValue({}))
    })
    assert.deepStrictEqual((yield* copy(servers)).copied, { balances: 4 })
  })

  test("refuses a unique index, and splits by `byEntry` although `at` names the list", function* (servers) {
    const indexes = { n: { fields: ["n"], unique: true } } as const
    const users = DMap.indexed("users", { key: Int, value: Schema.Struct({ n: Int }), indexes, partitionBy: "local" })
    assert.include(yield* messageOf(copy(servers, { byEntry: [[users, () => 1]] })), "is unique")
    const motto = DRef.make("motto", { value: Text, initial: "", partitionBy: "local" })
    assert.include(yield* messageOf(copy(servers, { byEntry: [[motto, () => 1]] })), `can't take "motto"`)
    const history = DList.make("history", { value: Int, partitionBy: "local" })
    yield* servers.in("old", history.appendAll(accounts))
    yield* copy(servers, { byEntry: [[history, Number]], at: { history: 0 } })
    assert.deepStrictEqual(yield* servers.in("1", history.values()), yield* servers.in("1", balances.keys()))
  })

  test("compares `everywhere` collections by value, and copies a call outcome that one source has", function* (servers) {
    const Old = servers.partitions(2, (index) => `old ${index}`)
    const migrations = [Migrations.migration(Int, String)]
    const prices = DMap.make("prices", { key: Text, value: Text, migrations, partitionBy: "local" })
    const calls = localMap("weft.calls")
    yield* Effect.provide(Effect.void, Old.layer)
    yield* servers.in(
      "old 0",
      Effect.andThen(DMap.make("prices", { key: Text, value: Int }).set("tea", 1), prices.set("tea", "2"))
    )
    yield* servers.in("old 1", Effect.andThen(prices.set("other", ""), prices.remove("other")))
    yield* servers.in("old 1", calls.set("key", "done"))
    const copied = servers.partitions(1).copyFrom(Old, { everywhere: [prices] })
    assert.match(yield* messageOf(copied), /differ in .*"tea"/)
    yield* servers.in("old 1", prices.set("tea", "2"))
    // The entries now have an earlier Schema, which each source knows by another number.
    const later = DMap.make("prices", {
      key: Text,
      value: Schema.NullOr(Text),
      migrations: [...migrations, Migrations.migration(Text, String)],
      partitionBy: "local"
    })
    for (const name of ["old 0", "old 1"]) yield* servers.in(name, later.set("milk", null))
    yield* servers.partitions(1).copyFrom(Old, { everywhere: [later] })
    assert.deepStrictEqual(yield* servers.in("0", calls.values()), ["done"])
  })
})

test("expiring values keep their Schema, although its number differs between the sources", function* (servers) {
  const Old = servers.partitions(2, (index) => `old ${index}`)
  const migrations = [Migrations.migration(Int, String)]
  const prices = DMap.make("prices", { key: Text, value: Text, migrations, partitionBy: "local" })
  const timeToLive = "1 hour"
  yield* Effect.provide(Effect.void, Old.layer)
  yield* servers.in("old 0", DMap.make("prices", { key: Text, value: Int }).set("a", 1, { timeToLive }))
  yield* servers.in("old 0", prices.set("b", "two", { timeToLive }))
  yield* servers.in("old 1", prices.set("c", "three", { timeToLive }))
  yield* servers.partitions(1).copyFrom(Old, { at: { prices: 0 } })
  assert.deepStrictEqual(yield* servers.in("0", prices.values()), ["1", "two", "three"])
})
