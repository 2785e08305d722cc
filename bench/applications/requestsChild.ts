/** A process of the web service of `requests.ts`. */
import { strict as assert } from "node:assert"
import { setTimeout as sleep } from "node:timers/promises"
import { below, type Plan, range, runCallers } from "../support/callers.ts"
import { serveParent, childSettings } from "../support/children.ts"
import { type Counts, growth } from "../support/counts.ts"
import type { Address } from "../support/systems.ts"

const SESSIONS = 10_000
const API_KEYS = 100
const ACCOUNTS = 1000

const sessionOf = (user: number) => ({ user, name: `user ${user}`, roles: ["reader", "writer"], csrf: "x".repeat(32) })
const mail = { to: "someone@example.org", id: 1 }
const add = (numbers: ReadonlyArray<number>): number => numbers.reduce((a, b) => a + b)

interface Service {
  readonly load: () => Promise<unknown>
  /** Reads a session that has a time to live. */
  readonly session: (user: number) => Promise<{ readonly user: number }>
  readonly count: () => Promise<unknown>
  readonly addJob: () => Promise<unknown>
  /** Returns the requests of an API key in a fixed window, with this one. */
  readonly consume: (key: number) => Promise<number>
  /** Reads and writes a balance under its lock. */
  readonly deposit: (account: number) => Promise<unknown>
  readonly totals: () => Promise<{ readonly counter: number; readonly job: number; readonly lock: number }>
  readonly counts: () => Counts
}

const weft = async (address: Address): Promise<Service> => {
  const { Context, Effect, Layer, Option, Schema, Scope } = await import("effect")
  const RateLimiter = await import("effect/persistence/RateLimiter")
  const { DCounter, DJobs, DMap, Lock } = await import("@weft/domain")
  const WeftRateLimiter = await import("@weft/domain/effect/WeftRateLimiter")
  const { counts, run } = await (await import("../support/store.ts")).openStoreAt(address)
  const { Int, String: Text, Struct } = Schema
  const value = Struct({ user: Int, name: Text, roles: Schema.Array(Text), csrf: Text })
  const sessions = DMap.make("sessions", { key: Text, value, timeToLive: "1 hour" })
  const balances = DMap.make("balances", { key: Int, value: Int })
  const views = DCounter.make("views")
  const mails = DJobs.make("mails", { value: Struct({ to: Text, id: Int }) })
  const limiting = Layer.provide(RateLimiter.layer, WeftRateLimiter.layerStore())
  const limiter = Context.get(await run(Layer.buildWithScope(limiting, Scope.makeUnsafe())), RateLimiter.RateLimiter)
  // No key reaches the limit, and no count expires during a run.
  const limit = { limit: 1_000_000, window: "1000000 hours" } as const
  return {
    counts,
    load: async () => {
      const all = range(SESSIONS).map((user) => [`session ${user}`, sessionOf(user)] as const)
      for (let first = 0; first < SESSIONS; first += 1000) await run(sessions.setMany(all.slice(first, first + 1000)))
      await run(balances.setMany(range(ACCOUNTS).map((account) => [account, 0])))
    },
    session: (user) => run(Effect.map(sessions.get(`session ${user}`), Option.getOrThrow)),
    count: () => run(views.increment),
    addJob: () => run(mails.add(mail)),
    consume: async (key) => limit.limit - (await run(limiter.consume({ ...limit, key: `key ${key}` }))).remaining,
    deposit: (account) => {
      // A lock usually protects work that Weft can't look into, so the benchmark hides that this is one operation.
      const work = Effect.suspend(() => balances.modify(account, (n) => n + 1))
      return run(Lock.write(`/accounts/${account}`).withLock(work))
    },
    totals: async () => ({
      counter: await run(views.get),
      job: (await run(mails.counts)).waiting,
      lock: add(await run(balances.values()))
    })
  }
}

const byHand = async ({ port }: Address): Promise<Service> => {
  const connection = { host: "127.0.0.1", port }
  const redis = new (await import("ioredis")).Redis(connection)
  const defaultJobOptions = { removeOnComplete: true, attempts: 36 }
  const mails = new (await import("bullmq")).Queue("mails", { connection, defaultJobOptions })
  const script = async (lua: string) => {
    const sha = String(await redis.script("LOAD", lua))
    return (key: string, argument: string) => redis.evalsha(sha, 1, key, argument)
  }
  const consume = await script(`local n = redis.call('incr', KEYS[1])
    if n == 1 then redis.call('pexpire', KEYS[1], ARGV[1]) end
    return { n, redis.call('pttl', KEYS[1]) }`)
  const release = await script("if redis.call('get', KEYS[1]) == ARGV[1] then redis.call('del', KEYS[1]) end")
  return {
    counts: () => ({}),
    load: () =>
      redis
        .pipeline(
          range(SESSIONS).map((user) => ["set", `session ${user}`, JSON.stringify(sessionOf(user)), "EX", 3600])
        )
        .exec(),
    session: async (user) => JSON.parse((await redis.get(`session ${user}`))!),
    count: () => redis.incr("views"),
    addJob: () => mails.add("mail", mail),
    consume: async (key) => ((await consume(`key ${key}`, "3600000")) as ReadonlyArray<number>)[0]!,
    deposit: async (account) => {
      const token = crypto.randomUUID()
      while ((await redis.set(`lock ${account}`, token, "PX", 10_000, "NX")) === null) await sleep(2)
      await redis.set(`balance ${account}`, Number(await redis.get(`balance ${account}`)) + 1)
      await release(`lock ${account}`, token)
    },
    totals: async () => ({
      counter: Number(await redis.get("views")),
      job: await mails.getWaitingCount(),
      lock: add((await redis.mget(range(ACCOUNTS).map((account) => `balance ${account}`))).map(Number))
    })
  }
}

const address = childSettings() as Address
const service = await (address.system === "ioredis" ? byHand : weft)(address)

const requests = {
  session: async () => {
    const user = below(SESSIONS)
    assert.equal((await service.session(user)).user, user)
  },
  counter: service.count,
  job: service.addJob,
  "rate limit": () => service.consume(below(API_KEYS)),
  lock: () => service.deposit(below(ACCOUNTS))
}
export type Request = keyof typeof requests

const acknowledged: Record<string, number> = {}

const once = async (name: Request): Promise<void> => {
  await requests[name]()
  acknowledged[name] = (acknowledged[name] ?? 0) + 1
}

const api = {
  load: async () => void (await service.load()),
  /** Makes so many requests, rotating through these kinds. */
  warmUp: async (names: ReadonlyArray<Request>, times: number) => {
    for (let i = 0; i < times; i++) await once(names[i % names.length]!)
  },
  run: (plan: Plan, name: Request) => runCallers(plan, () => once(name), service.counts),
  /** The counts for each of so many requests, one after the other. The first request also opens its collections. */
  count: async (name: Request, times: number): Promise<Counts> => {
    await requests[name]()
    const before = service.counts()
    for (let i = 0; i < times; i++) await requests[name]()
    return growth(before, service.counts(), times)
  },
  acknowledged: (): Counts => acknowledged,
  stored: async (): Promise<Counts> => ({
    ...(await service.totals()),
    "rate limit": add(await Promise.all(range(API_KEYS).map(service.consume))) - API_KEYS
  })
}
export type Api = typeof api
serveParent(api)
