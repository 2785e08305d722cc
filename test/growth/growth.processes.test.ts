/**
 * A bank grows from one store to 8 partitions, and then to 16. At each size, typed clients sign up and transfer, while
 * its servers are killed. The clients record each acknowledged call, and the balances must match that record exactly.
 */
import { fork } from "node:child_process"
import { once } from "node:events"
import * as path from "node:path"
import { NodeFileSystem } from "@effect/platform-node"
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Number, Option, Random, Schedule } from "effect"
import { Backends } from "@weft/backends"
import { StoreError } from "@weft/domain/StoreError"
import { until } from "@weft/domain/test/until"
import { Api, Client } from "@weft/server"
import { freePort } from "../../packages/backends/test/services/kit.ts"
import { withPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { withRedis } from "../../packages/backends/test/services/onRedis.ts"
import { startPostgres } from "../../packages/backends/test/services/postgres.ts"
import { startCluster } from "../../packages/backends/test/services/redis.ts"
import { directory, kill } from "../../packages/server/test/support/serveProcess.ts"
import { accounts, api, balances, claims, credits, gift, inOneStore, inPartitions } from "./bank.ts"
import { lastAuditId, prices, statementOf, visitors } from "./bank.ts"
import { openPage } from "./page.ts"

const remote = Api.remote(api)
const maxMillis = 900_000

/** The state that the acknowledged calls imply. */
class Ledger {
  readonly balances = new Map<string, number>()
  /** The account of each email address. */
  readonly claims = new Map<string, string>()
  signUps = 0
  calls = 0

  add(account: string, amount: number): void {
    this.balances.set(account, (this.balances.get(account) ?? 0) + amount)
  }
}

/** Returns whether the bank has accepted a call. Repeats a call only after an error which says that it had no effect. */
const isAccepted = <R>(call: Effect.Effect<void, { readonly _tag: "Refused" } | StoreError, R>) =>
  call.pipe(
    Effect.retry({
      while: (error) => StoreError.is(error) && error.isRetryable && !error.mayHaveTakenEffect,
      schedule: Schedule.spaced(50)
    }),
    Effect.as(true),
    Effect.catchTag("Refused", () => Effect.succeed(false))
  )

const signUp = Effect.fnUntraced(function* (ledger: Ledger) {
  const number = ledger.signUps++
  // Three accounts in a row want the same address, often at the same time. Every fourth account wants an earlier email
  // address.
  const wanted = number % 4 === 3 ? yield* Random.nextIntBetween(0, number) : number
  const [account, address] = [`account ${number}`, `${Math.floor(wanted / 4)}@bank.example`]
  if (!(yield* isAccepted(remote.signUp({ account, address })))) return
  assert.isFalse(ledger.claims.has(address), `${address} was given twice`)
  ledger.claims.set(address, account)
  ledger.add(account, gift)
})

const transfer = Effect.fnUntraced(function* (ledger: Ledger) {
  const known = [...ledger.balances.keys()]
  const any = Effect.map(Random.nextIntBetween(0, known.length, { halfOpen: true }), (index) => known[index]!)
  const [from, to, amount] = [yield* any, yield* any, yield* Random.nextIntBetween(1, 40)]
  if (!(yield* isAccepted(remote.transfer({ from, to, amount })))) return
  ledger.add(from, -amount)
  ledger.add(to, amount)
})

/** Starts a server, which ends with the scope. */
const serve = Effect.fnUntraced(function* (port: number, urls: ReadonlyArray<string>) {
  const child = fork(path.join(import.meta.dirname, "serverWorker.ts"), [String(port), ...urls])
  yield* Effect.addFinalizer(() => kill(child))
  const [said] = yield* Effect.promise(() => Promise.race([once(child, "message"), once(child, "exit")]))
  assert.strictEqual(said, "ready")
  return child
})

/**
 * Runs two servers until the scope ends. Kills each once while two clients call, and runs `meanwhile` concurrently with
 * the first kill.
 */
const runLoadWithKills = Effect.fnUntraced(function* <E, R>(
  ledger: Ledger,
  urls: ReadonlyArray<string>,
  meanwhile: Effect.Effect<unknown, E, R>
) {
  const ports = yield* Effect.replicateEffect(Effect.promise(freePort), 2)
  const servers = yield* Effect.forEach(ports, (port) => serve(port, urls), { concurrency: 2 })
  const addresses = ports.map((port) => `weft://127.0.0.1:${port}`)
  let isOpen = true
  const caller = Effect.gen(function* () {
    while (isOpen) {
      yield* ledger.claims.size === 0 || (yield* Random.next) < 0.3 ? signUp(ledger) : transfer(ledger)
      ledger.calls++
    }
  })
  const client = (order: ReadonlyArray<string>) =>
    Effect.provide(
      Effect.replicateEffect(caller, 4, { concurrency: 4 }),
      Client.layer(api, order, { timeout: maxMillis })
    )
  const someCalls = Effect.suspend(() => {
    const goal = ledger.calls + 100
    return until(() => ledger.calls >= goal)
  })
  const kills = Effect.gen(function* () {
    yield* someCalls
    const meanwhileFiber = yield* Effect.forkChild(meanwhile)
    yield* kill(servers[0]!)
    yield* Effect.all([serve(ports[0]!, urls), Fiber.join(meanwhileFiber), someCalls], { concurrency: 3 })
    yield* kill(servers[1]!)
    yield* someCalls
    isOpen = false
  })
  yield* Effect.all([client(addresses), client(addresses.toReversed()), kills], { concurrency: 3 })
})

const books = Effect.all({
  jobs: credits.counts,
  claims: claims.entries(),
  accounts: accounts.entries(),
  balances: balances.entries(),
  statements: Effect.flatMap(
    balances.keys(),
    Effect.forEach((account) => Effect.map(statementOf(account).values(), (all) => [account, Number.sumAll(all)]), {
      concurrency: 16
    })
  )
})

type Books = Effect.Success<typeof books>

/**
 * Waits until all transfers are credited. Checks the sum of the balances and that email addresses are unique, and
 * returns the stored data. No client may call meanwhile.
 */
const audit = Effect.fnUntraced(function* <E, R>(ofStores: Effect.Effect<ReadonlyArray<Books>, E, R>) {
  const joined = Effect.map(ofStores, (all) => ({
    isIdle: all.every(({ jobs }) => jobs.waiting + jobs.active + jobs.delayed === 0),
    claims: all.flatMap((each) => each.claims),
    accounts: all.flatMap((each) => each.accounts),
    balances: all.flatMap((each) => each.balances),
    statements: all.flatMap((each) => each.statements),
    total: all.flatMap((each) => each.balances).reduce((sum, [, balance]) => sum + balance, 0)
  }))
  yield* until(joined, ({ claims, isIdle, total }) => isIdle && total >= gift * claims.length, {
    what: "all money arrives",
    pause: Effect.sleep(500),
    maxPauses: 400
  })
  const found = yield* joined
  assert.strictEqual(found.total, gift * found.claims.length)
  assert.deepStrictEqual<unknown>(found.statements, found.balances)
  assert.strictEqual(new Set(found.accounts.map(([, address]) => address)).size, found.accounts.length)
  assert.sameDeepMembers(
    found.accounts.map(([account, address]) => [address, account]),
    found.claims.map((claim) => [...claim])
  )
  return found
})

const grow = Effect.fnUntraced(
  function* (urlOf: (namespace: string, index: number) => string) {
    const ledger = new Ledger()
    const assertMatchesLedger = <E, R>(ofStores: Effect.Effect<ReadonlyArray<Books>, E, R>) =>
      Effect.map(audit(ofStores), (found) => {
        assert.deepStrictEqual(new Map(found.claims), ledger.claims)
        assert.deepStrictEqual(new Map(found.balances), ledger.balances)
      })
    const urlsOf = (name: string, length: number) => Array.from({ length }, (_, i) => urlOf(`${name}-${i}`, i))
    const [one, eight, sixteen] = [urlsOf("one", 1), urlsOf("eight", 8), urlsOf("sixteen", 16)]
    const [Eight, Sixteen] = [inPartitions(eight).Bank, inPartitions(sixteen).Bank]
    const copied = {
      collections: [claims, accounts, balances, lastAuditId, visitors],
      byName: (name: string) => statementOf(name.slice("statement/".length)),
      everywhere: [prices],
      leave: ["credits"]
    }
    /** The id counter continues in the partition that owns it, and fails in all other partitions. */
    const assertNextId = (Bank: typeof Eight, id: number) =>
      Effect.map(Effect.provide(Bank.all(Effect.option(lastAuditId.addAndGet(1))), Bank.layer), (all) =>
        assert.deepStrictEqual(all.flatMap(Option.toArray), [id])
      )

    yield* Effect.provide(Effect.all([prices.set("gift", gift), lastAuditId.increment]), inOneStore(one[0]!).store)
    yield* Effect.scoped(
      Effect.andThen(
        runLoadWithKills(ledger, one, Effect.void),
        Effect.provide(assertMatchesLedger(Effect.all([books])), inOneStore(one[0]!).store)
      )
    )
    const page = yield* openPage(serve, one)
    yield* page.through(Eight.copyFrom(Backends.layer(one[0]!), copied), eight)
    yield* assertNextId(Eight, 2)
    yield* Effect.scoped(
      Effect.andThen(
        runLoadWithKills(ledger, eight, Effect.void),
        Effect.provide(assertMatchesLedger(Eight.all(books)), Eight.layer)
      )
    )
    yield* page.through(Sixteen.copyFrom(Eight, copied), sixteen)
    yield* assertNextId(Sixteen, 3)
    const backup = path.join(yield* directory, "backup")
    const claimsBefore = ledger.claims.size
    yield* Effect.scoped(
      Effect.andThen(
        runLoadWithKills(ledger, sixteen, Sixteen.backup(backup, { maxPause: maxMillis })),
        Effect.provide(assertMatchesLedger(Sixteen.all(books)), Sixteen.layer)
      )
    )

    yield* Sixteen.restore(backup, { replace: true })
    yield* serve(yield* Effect.promise(freePort), sixteen)
    const restored = yield* Effect.provide(audit(Sixteen.all(books)), Sixteen.layer)
    assert.isAbove(restored.claims.length, claimsBefore)
    assert.isBelow(restored.claims.length, ledger.claims.size)
    for (const [address, account] of restored.claims) assert.strictEqual(ledger.claims.get(address), account)
  },
  Effect.provide(NodeFileSystem.layer),
  Random.withSeed("growth")
)

const scopedServer = <S extends { readonly remove: () => Promise<void> }>(start: () => Promise<S>) =>
  Effect.acquireRelease(Effect.promise(start), (server) => Effect.promise(() => server.remove()))

const title = "repartitioning and restoring a bank preserve its money and its unique email addresses"

withRedis("on a Redis Cluster", () => {
  // A stalled machine must not make a node count as failed.
  const cluster = scopedServer(() => startCluster(3, 0, { "cluster-node-timeout": 60_000 }))
  it.live(
    title,
    () => Effect.flatMap(cluster, ({ url }) => grow((namespace) => `${url}?namespace=${namespace}`)),
    maxMillis
  )
})

withPostgres("on two PostgreSQL servers", () => {
  const servers = Effect.replicateEffect(
    scopedServer(() => startPostgres()),
    2
  )
  it.live(
    title,
    () => Effect.flatMap(servers, (all) => grow((namespace, index) => `${all[index % 2]!.url}?namespace=${namespace}`)),
    maxMillis
  )
})
