/**
 * Draws the calls of one client, and the setting in which they run. Each write is ordered, and each read is of data
 * that no call changes. So a plan has only one right outcome, however its calls are timed.
 */
import { Effect, Option } from "effect"
import { Prng } from "@weft/domain/testing/Prng"
import type { Remote } from "../../../src/Collections.ts"
import { callsOfEveryKind, spareTakes } from "./everyKind.ts"
import { layouts, remote } from "./shop.ts"

const { deposit, locks, log, mails, news, note, orders, price, prices, secrets, tags, users, visits } = remote

export interface Step {
  readonly name: string
  readonly call: Effect.Effect<unknown, unknown, Remote>
  /** How long the client pauses before it starts the call. */
  readonly pauseMillis: number
  /** Whether the call runs under a lock that its client has lost without noticing. */
  readonly hasLostLock: boolean
  /** Set for a take of spare items: after how long it is interrupted. */
  readonly interruptMillis?: number
}

export const maxValueBytes = 20_000

/** What a call may draw from. `n` is its index in the plan. */
interface Draw {
  readonly n: number
  readonly prng: Prng
  /** Whether the call is one that fails. */
  readonly isBad: boolean
  /** Makes the call large enough for a burst to fill the send window. */
  readonly padding: string
}

type Kind = (draw: Draw) => Step["call"]

const earlier = ({ n, prng }: Draw) => Math.max(0, n - prng.between(1, 20))
const user = (draw: Draw) => ({ address: draw.isBad ? earlier(draw) : draw.n, profile: draw.padding })
const tooLong = ({ isBad, padding }: Draw) => (isBad ? "€".repeat(maxValueBytes / 2) : padding)
const addJob = (draw: Draw, options: Parameters<typeof mails.submit>[1]) =>
  Effect.map(mails.submit([draw.n, draw.padding], options), ({ outcome }) => outcome)
const hiddenChild = [{ queue: "hidden", id: "a" }]

/** Operations that come in long runs, and some of whose calls fail, by their collection. */
const batched = {
  users: {
    set: (draw) => users.set(draw.prng.chance(0.05) ? earlier(draw) : draw.n, user(draw)),
    compareAndSet: (draw) => users.compareAndSet(draw.prng.chance(0.1) ? earlier(draw) : draw.n, "empty", user(draw))
  },
  log: { append: ({ n }) => log.append(n) },
  prices: {
    get: ({ n }) => prices.get(n % 12),
    query: ({ n }) => price({ key: n % 12 }),
    note: ({ n }) => note({ n }),
    // Some of these wait for each other.
    lock: ({ n, prng }) => locks.write(`/shared/${prng.chance(0.1) ? 0 : n}`).withLock(Effect.succeed(n))
  },
  secrets: { set: ({ n }) => secrets.set(n, n) },
  tags: { add: ({ n }) => tags.add(n), remove: (draw) => tags.remove(earlier(draw)) },
  // The store refuses an overflow only at the commit.
  visits: { add: ({ isBad, n }) => visits.add(n % 40, isBad ? Number.MAX_SAFE_INTEGER : 1) },
  orders: { offer: ({ n }) => orders.offer(n) },
  news: { publish: (draw) => Effect.asVoid(news.publish(`${draw.n} ${tooLong(draw)}`)) },
  mails: {
    add: (draw) => addJob(draw, draw.isBad ? { maxAttempts: 0 } : {}),
    addWithId: (draw) => addJob(draw, { id: `${draw.prng.chance(0.1) ? earlier(draw) : draw.n}` }),
    addToGroup: (draw) =>
      addJob(draw, { group: `${draw.prng.chance(0.1) ? earlier(draw) : draw.n}`, maxAttempts: draw.isBad ? 0 : 1 }),
    addLater: (draw) => addJob(draw, { delay: "1 hour", children: draw.isBad ? hiddenChild : undefined })
  }
} satisfies Record<string, Record<string, Kind>>

type Collection = keyof typeof batched

/** Calls that come between those of their collection. */
const between: Partial<Record<Collection, Record<string, Kind>>> = {
  users: {
    // No key is in its range, so it gives `None` whether or not it is interrupted.
    interruptedTake: ({ prng }) =>
      Effect.map(Effect.timeoutOption(users.takeFirst({ from: 1e6 }), prng.pick([1, 5, 60])), Option.flatten),
    setMany: (draw) => users.setMany([[draw.n, user(draw)]]),
    remove: (draw) => Effect.map(users.remove(earlier(draw)), ({ _tag }) => _tag),
    removeRange: (draw) => users.removeRange({ from: earlier(draw), until: draw.n })
  },
  tags: { clear: () => tags.clear },
  orders: { poll: () => orders.poll },
  prices: { deposit: ({ n }) => deposit({ account: n }) },
  mails: {
    addMany: ({ n }) => Effect.asVoid(mails.addMany([{ value: [n, ""] }, { value: [-n, ""] }])),
    removeAll: () => mails.removeAll({ state: "delayed" })
  }
}

const drawSteps = (prng: Prng, hasFaults: boolean): Array<Step> => {
  const names = Object.keys(batched) as Array<Collection>
  const collections = [
    prng.pick<Collection>(["users", "users", "mails", "news", "prices"]),
    ...prng.shuffle(names)
  ].slice(0, prng.pick([1, 1, 2, 4]))
  const count = prng.pick([30, 100, 250])
  const padding = " ".repeat(prng.pick([0, 0, 1000, 4000]))
  const [badShare, aloneShare, pauseShare] = [
    prng.pick([1, 3, 10]) / count,
    prng.pick([0, 2, 10]) / count,
    prng.pick([0, 0.02, 0.2])
  ]
  const lostLocks = hasFaults ? 0 : prng.pick([0, 3])
  const steps: Array<Step> = []
  while (steps.length < count) {
    const collection = prng.pick(collections)
    const usual = prng.pick(Object.entries<Kind>(batched[collection]))
    const others = Object.entries(between[collection] ?? {})
    for (let left = prng.pick([8, 30, 250]); left > 0 && steps.length < count; left--) {
      const [name, kind] = others.length > 0 && prng.chance(aloneShare) ? prng.pick(others) : usual
      const call = kind({ n: steps.length, prng, isBad: prng.chance(badShare), padding })
      steps.push({
        name: `${collection}.${name}`,
        call,
        pauseMillis: prng.chance(pauseShare) ? prng.pick([1, 10, 60]) : 0,
        hasLostLock: kind === usual[1] && collection !== "prices" && prng.chance(lostLocks / count)
      })
    }
  }
  return steps
}

/** Runs of calls of one member, each of a few of its operations. */
const drawMixedSteps = (prng: Prng): Array<Step> => {
  const [count, interruptShare] = [prng.pick([100, 250]), prng.pick([0, 0.05, 0.3])]
  const steps: Array<Step> = []
  while (steps.length < count) {
    const rows = prng.shuffle([...prng.pick(callsOfEveryKind)]).slice(0, prng.pick([1, 2, 3, 20]))
    const spare = rows[0]!.tag.startsWith("space") ? spareTakes[1]! : spareTakes[0]!
    for (let left = prng.pick([12, 30, 70]); left > 0; left--) {
      const { draw, tag } = prng.pick(rows)
      const common = { pauseMillis: prng.chance(0.02) ? prng.pick([1, 10]) : 0, hasLostLock: false }
      if (!prng.chance(interruptShare)) steps.push({ ...common, name: tag, call: draw(steps.length, prng) })
      else steps.push({ ...common, name: "spare", call: spare, interruptMillis: prng.pick([0, 1, 4, 30, 60, 1e6]) })
    }
  }
  const forbidden = (n: number) => ({
    name: "secrets.set",
    call: secrets.set(n, n),
    pauseMillis: 0,
    hasLostLock: false
  })
  return [...steps, ...Array.from({ length: 8 }, (_, n) => forbidden(n))]
}

export const drawPlan = (seed: number) => {
  const prng = new Prng(seed)
  const [linkMillis, storeMillis] = prng.pick<[number, number | undefined]>([
    [0, undefined],
    [0, 2],
    [25, undefined],
    [0, 50],
    [25, 50],
    [200, 2]
  ])
  const isMixed = seed % 2 !== 0
  const maxCalls = isMixed ? undefined : prng.pick([undefined, undefined, undefined, undefined, 20, 70])
  const roundTripMillis = 2 * linkMillis + (storeMillis ?? 0) + 4
  const faultCount = maxCalls === undefined ? prng.pick([0, 0, 1, 3]) : 0
  return {
    setting: {
      seed,
      /** The time of a message in one direction, and of a round trip to the store. */
      linkMillis,
      storeMillis,
      hasNoCache: prng.chance(0.3),
      // Two servers would have different partitions in memory.
      layout: faultCount > 0 ? ("plain" as const) : prng.pick(Object.keys(layouts) as Array<keyof typeof layouts>),
      isRestricted: prng.chance(0.4),
      hasLiveQuery: prng.chance(0.3),
      /** A low limit makes the store refuse a large batch, and none of its calls. */
      requestWrites: prng.pick([100_000, 100_000, 100_000, 60]),
      /** If set, the server refuses some calls as overloaded. */
      maxCalls,
      /** `cut` loses the replies in flight. After `failover`, the first server can't be reached, but still commits. */
      faults: Array.from({ length: faultCount }, (_, i) => ({
        kind: i === 0 && prng.chance(0.5) ? "failover" : "cut",
        afterMillis: prng.between(1, 3 * roundTripMillis)
      })),
      /** How many calls the client has open at most. */
      concurrency: prng.pick([16, 100, 1000, 1000])
    },
    steps: isMixed ? drawMixedSteps(prng) : drawSteps(prng, faultCount > 0)
  }
}

export type Plan = ReturnType<typeof drawPlan>
