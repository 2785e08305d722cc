/**
 * Crashes a process after each of its commits in turn: during `copyFrom`, and while it claims an email address that
 * must be unique across partitions.
 */
import { assert, it } from "vitest"
import { Deferred, Effect, Exit, Layer, Option, Schema } from "effect"
import { Backend } from "../../src/backend/Backend.ts"
import { DCounter, DJobs, DList, DMap, DRef, DSet, Migrations, Move, Partitions, Store, Tx } from "../../src/index.ts"
import { Servers, simulate } from "./support.ts"

const { Int, String: Text } = Schema

/**
 * Runs a program in two partitions. The stores apply its first `commits` commits, and then stop responding, as if it
 * had crashed. Returns whether the program reached that crash.
 */
const crashing = Effect.fnUntraced(function* <E>(
  servers: Servers,
  commits: number,
  program: (Shards: ReturnType<Servers["partitions"]>, own: Servers) => Effect.Effect<unknown, E>
) {
  const crashed = yield* Deferred.make<boolean>()
  let rest = commits
  const crashes = (store: Backend["Service"]): Backend["Service"] => ({
    ...store,
    commit: (requests) =>
      Effect.suspend(() => {
        if (--rest > 0) return store.commit(requests)
        const last = rest === 0 ? store.commit(requests) : Effect.void
        return last.pipe(Effect.andThen(Deferred.succeed(crashed, true)), Effect.andThen(Effect.never))
      })
  })
  const own = new Servers()
  own.layer = (name) => Layer.provide(Layer.effect(Backend, Effect.map(Backend, crashes)), servers.layer(name))
  return yield* Effect.raceFirst(Effect.as(program(own.partitions(2), own), false), Deferred.await(crashed))
})

/** Runs a test for 1, 2, 3 and more commits, until it returns false. Returns the last of these numbers. */
const eachCommit = async <E>(test: (commits: number) => Effect.Effect<boolean, E>) => {
  let commits = 0
  for (let hasMore = true; hasMore;) await simulate(Effect.map(test(++commits), (result) => (hasMore = result)))
  return commits
}

for (const hasChanged of [false, true])
  it(`a crashed copy is unusable until a rerun completes it${hasChanged ? " with a changed source" : ""}`, async () => {
    const balances = DMap.make("balances", { key: Int, value: Int, partitionBy: (account) => account })
    const history = DList.make("history", { value: Int, partitionBy: "local" })
    const visits = DCounter.make("visits", { partitionBy: "local" })
    const accounts = [0, 1, 2, 3, 4, 5]
    const crashAfter = Effect.fnUntraced(function* (commits: number) {
      const servers = new Servers()
      servers.lasting.add("old")
      const [Bank, old] = [servers.partitions(2), servers.layer("old")]
      const inOld = Effect.provide(Store.layer(old))
      yield* inOld(
        Effect.all([balances.setMany(accounts.map((n) => [n, n])), history.appendAll(accounts), visits.add(7)])
      )
      const copy = (Shards: typeof Bank, from = old) =>
        Shards.copyFrom(from, { collections: [balances], byEntry: [[history, (n) => n]], at: { visits: 1 } })
      yield* crashing(servers, commits, (Shards, own) => copy(Shards, own.layer("old")))
      const read = Effect.provide(Bank.all(Effect.all([balances.values(), history.values(), visits.get])), Bank.layer)
      const isOpen = Exit.isSuccess(yield* Effect.exit(read))
      const isChanged = hasChanged && !isOpen
      if (isChanged) yield* Move.cancel({ from: old })
      if (isChanged) yield* inOld(Effect.all([balances.remove(5), history.clear, visits.add(1)]))
      if (!isOpen) yield* copy(Bank)
      const expected = [0, 1].map((index) => {
        const own = accounts.filter((n) => Partitions.indexOf(n, 2) === index)
        return isChanged ? [own.filter((n) => n !== 5), [], index * 8] : [own, own, index * 7]
      })
      assert.deepStrictEqual<unknown>(yield* read, expected, `after ${commits} commits`)
      assert.include((yield* Effect.flip(inOld(visits.add(1)))).message, "is closed for writes")
      return !isOpen
    })
    assert.isAbove(await eachCommit(crashAfter), 7)
  })

it("a crashed copy resumes for `everywhere` collections, even if they have changed or have an older Schema", async () => {
  const partitionBy = "local"
  const older = DMap.make("prices", { key: Int, value: Int })
  const migrations = [Migrations.migration(Int, String)]
  const prices = DMap.make("prices", { key: Int, value: Text, migrations, partitionBy })
  const banned = DSet.make("banned", { value: Int, partitionBy })
  const motto = DRef.make("motto", { value: Int, initial: 0, partitionBy })
  const crashAfter = Effect.fnUntraced(function* (commits: number) {
    const servers = new Servers()
    const [Bank, old] = [servers.partitions(2), servers.layer("old")]
    const inOld = Effect.provide(Store.layer(old))
    yield* inOld(Effect.all([older.set(1, 1), prices.set(2, "two"), banned.addMany([1, 2]), motto.set(7)]))
    const copy = (Shards: typeof Bank) => Shards.copyFrom(old, { everywhere: [prices, banned, motto] })
    yield* crashing(servers, commits, copy)
    const read = Effect.provide(Bank.all(Effect.all([prices.values(), banned.values(), motto.get])), Bank.layer)
    const isOpen = Exit.isSuccess(yield* Effect.exit(read))
    if (!isOpen) yield* Effect.andThen(inOld(Effect.all([banned.remove(1), motto.reset])), copy(Bank))
    const expected = isOpen ? [["1", "two"], [1, 2], 7] : [["1", "two"], [2], 0]
    assert.deepStrictEqual<unknown>(yield* read, [expected, expected], `after ${commits} commits`)
    return !isOpen
  })
  assert.isAbove(await eachCommit(crashAfter), 7)
})

/** The recipe of "Unique across partitions" in docs/guide/partitions.md. */
it("after a crash while claiming an email address, no address has two owners or stays claimed but unused", async () => {
  const owners = DMap.make("owners", { key: Text, value: Text, partitionBy: (email) => email })
  const emails = DMap.make("emails", { key: Text, value: Text, partitionBy: (customer) => customer })
  const claims = DJobs.make("claims", { value: Schema.Struct({ customer: Text, email: Text }) })
  const releases = DJobs.make("releases", { value: Text })
  const inPartition = (index: number) =>
    ["a", "b", "c", "d", "e", "f", "g", "h"].filter((key) => Partitions.indexOf(key, 2) === index)
  // Each job must cross to the other partition.
  const [[ada, bob], [first, second]] = [inPartition(0), inPartition(1)]

  const shop = (Shop: ReturnType<Servers["partitions"]>, wishes: ReadonlyArray<readonly [string, string]>) => {
    const claim = (customer: string, email: string) =>
      Effect.gen(function* () {
        if (yield* owners.has(email)) return
        yield* owners.set(email, customer)
        yield* Shop.send(claims, customer, { customer, email })
      }).pipe(Tx.transact, Effect.provide(Shop.get(email)))
    const assign = Shop.worker(claims, ({ customer, email }, run) =>
      Effect.gen(function* () {
        const before = yield* emails.getAndSet(customer, email)
        if (Option.isSome(before)) yield* Shop.send(releases, before.value, before.value)
        yield* run.complete()
      }).pipe(Tx.transact)
    )
    const release = Shop.worker(releases, (email, run) =>
      Tx.transact(Effect.andThen(owners.remove(email), run.complete()))
    )
    const claimAll = Effect.forEach(wishes, (wish) => Effect.andThen(claim(...wish), Effect.sleep(300)))
    return (restMillis: number) =>
      Effect.raceAllFirst([assign, release, Effect.andThen(claimAll, Effect.sleep(restMillis))]).pipe(
        Effect.provide(Shop.layer)
      )
  }

  const crashAfter = Effect.fnUntraced(function* (commits: number) {
    const servers = new Servers()
    const Shop = servers.partitions(2)
    const wishes = [
      [ada!, first!],
      [ada!, second!]
    ] as const
    const hasCrashed = yield* crashing(servers, commits, (Shop) => shop(Shop, wishes)(0))
    yield* shop(Shop, [[bob!, second!]])(18_000)
    const all = (map: typeof owners) =>
      Effect.map(Effect.provide(Shop.all(map.entries()), Shop.layer), (all) => all.flat())
    const used = (yield* all(emails)).map(([customer, email]) => [email, customer] as const)
    assert.isNotEmpty(used)
    assert.sameDeepMembers(used, yield* all(owners), `after ${commits} commits`)
    return hasCrashed
  })
  assert.isAbove(await eachCommit(crashAfter), 12)
})
