/** The counts, the `retry` and the dead letters of a subscription's worker, wherever it runs. */
import { Array, Data, type Duration, Effect, Fiber, Option, Schedule, Schema, type Scope } from "effect"
import { describe, expect, it } from "vitest"
import { DTopic } from "@weft/domain"
import { InspectTopics, isUnderLock, skipMessage } from "@weft/domain/internal"
import { chooseSeed, Prng } from "@weft/domain/testing/Prng"
import { outcomeOf } from "../leases/Site.ts"
import { type Handler, news, Replicas, type Side, sides } from "./Replicas.ts"

const mail = news.subscribe("mail")
const dead = Effect.flatMap(mail, ({ deadLetters }) => deadLetters()).pipe(
  Effect.map((all) => all.map(({ deliveries, failure, value }) => [Option.getOrThrow(value), deliveries, failure]))
)
const retryDead = (count = 256) => Effect.flatMap(mail, ({ retryDeadLetters }) => retryDeadLetters(count))
const lag = Effect.map(InspectTopics.lags(news, 1, 9), ([only]) => only!)
const spaced = (gap: Duration.Input, times: number) => ({ retry: Schedule.upTo(Schedule.spaced(gap), { times }) })
const crashed = expect.stringContaining("sent no heartbeat")

class Declined extends Data.TaggedError("Declined") {}

/** What a handler does. `kill` ends its process. */
type Act = (value: number, deliveries: number, kill: () => Effect.Effect<never>) => Effect.Effect<unknown, unknown>

const failsIfNegative: Act = (value) => (value < 0 ? Effect.fail("no") : Effect.void)
const killsIfNegative: Act = (value, _, kill) => (value < 0 ? kill() : Effect.void)

/** Replicas whose handlers record their calls, as `7#2` for the second delivery of the message 7. */
class Site extends Replicas {
  readonly seen: Array<string> = []

  replica(side: Side, act: Act, worker: object = {}, topic: DTopic.DTopic<any> = news) {
    const handler: Handler = ({ hasMissed, value }, { deliveries }) => {
      this.seen.push(`${value}#${deliveries}${hasMissed ? " after a gap" : ""}`)
      return act(value, deliveries, () => Effect.andThen(Effect.sync(replica.kill), Effect.never))
    }
    const replica = this.start(side, handler, { worker, topic })
    return replica
  }

  /** Runs a step, and lets time pass. */
  after(step: Effect.Effect<unknown, unknown>, time: Duration.Input = "1 second") {
    return Effect.andThen(step, Effect.sleep(time))
  }
}

describe.each(sides)("a worker %s", (side) => {
  const test = (name: string, body: (site: Site) => Effect.fn.Return<void, unknown, Scope.Scope>) => {
    // A raw store differs only in who cleans up after a crash.
    if (side === "on a server's raw store" && !name.includes("kills")) return
    it(name, () => {
      const site = new Site()
      return site.play(
        Effect.gen(() => body(site)),
        side !== "on a store"
      )
    })
  }

  test("gives each error to its schedule, with its class, and makes a dead letter when that ends", function* (site) {
    const retry = Schedule.while(spaced("2 seconds", 2).retry, ({ input }) => !(input instanceof Declined))
    site.replica(side, (value) => (value === -2 ? new Declined() : value < 0 ? Effect.fail("no") : Effect.void), {
      retry
    })
    yield* site.after(site.publish(-1, -2, 3), "3 seconds")
    expect(site.seen).toEqual(["-1#1", "-1#2"])
    yield* Effect.sleep("2 seconds")
    expect(site.seen.slice(2)).toEqual(["-1#3", "-2#1", "3#1"])
    expect(yield* site.run(dead)).toEqual([
      [-1, 3, "no"],
      [-2, 1, "Declined"]
    ])
    expect(site.logs).toContainEqual(expect.stringMatching(/"news": message \S+ is a dead letter after delivery 3/))
  })

  test("continues the count, the backoff and the elapsed time of the worker before it", function* (site) {
    const worker = { retry: Schedule.while(Schedule.spaced("5 seconds"), ({ elapsed }) => elapsed < 8_000) }
    const first = site.replica(side, failsIfNegative, worker)
    yield* Effect.andThen(site.after(site.publish(-1, 2), "6 seconds"), first.stop)
    site.replica(side, failsIfNegative, worker)
    yield* Effect.sleep("2 seconds")
    expect(site.seen).toEqual(["-1#1", "-1#2"])
    yield* Effect.sleep("4 seconds")
    expect(site.seen.slice(2)).toEqual(["-1#3", "2#1"])
  })

  test("without a schedule continues the count at once, also after crashes, and never gives up", function* (site) {
    const first = site.replica(side, failsIfNegative)
    yield* Effect.andThen(site.after(site.publish(-1), "7 seconds"), first.stop)
    for (let i = 0; i < 2; i++) site.replica(side, killsIfNegative)
    yield* Effect.sleep("1 second")
    expect(site.seen.slice(-2)).toEqual(["-1#7", "-1#8"])
    yield* Effect.sleep("15 seconds")
    expect([site.seen.at(-1), yield* site.run(dead)]).toEqual(["-1#9", []])
  })

  test("makes a dead letter of a message that kills its process ten times, also after a retry", function* (site) {
    const crashes = Array.makeBy(10, (i) => `-1#${i + 1}`)
    const killTen = Effect.suspend(() => {
      site.replica(side, killsIfNegative, { retry: Schedule.recurs(1) })
      return Effect.sleep("80 seconds")
    }).pipe(Effect.replicateEffect(11))
    yield* Effect.andThen(site.publish(1, -1, 2), killTen)
    expect([site.seen, yield* site.run(dead)]).toEqual([["1#1", ...crashes, "2#1"], [[-1, 10, crashed]]])
    if (side !== "on a store") return
    yield* Effect.andThen(site.run(retryDead()), killTen)
    expect([site.seen.slice(12), yield* site.run(dead)]).toEqual([crashes, [[-1, 10, crashed]]])
  })

  test("keeps the backoff after a crash, although the workers that wait for it are killed", function* (site) {
    const retry = Schedule.recurs(1)
    yield* site.publish(-1)
    for (let i = 0; site.seen.length < 10; i++) {
      const { kill } = site.replica(side, killsIfNegative, { retry })
      yield* Effect.delay(Effect.sync(kill), "20 seconds")
      expect(i).toBeLessThan(30)
    }
    expect(site.seen).toEqual(Array.makeBy(10, (i) => `-1#${i + 1}`))
    expect(site.sim.elapsedMillis).toBeGreaterThan(220_000)
  })

  test("spends no retry and none of the schedule's time on deaths that a message has not caused", function* (site) {
    const retry = Schedule.while(spaced(100, 1).retry, ({ elapsed, input }) => input === "no" && elapsed < 5_000)
    const idle = site.replica(side, failsIfNegative, { retry })
    yield* Effect.andThen(site.after(site.publish(1)), Effect.sync(idle.kill))
    const busy = site.replica(side, () => Effect.never, { retry })
    yield* Effect.andThen(site.after(site.publish(2), "15 seconds"), Effect.sync(busy.kill))
    site.replica(side, (_, deliveries) => (deliveries === 3 ? Effect.fail("no") : Effect.void), { retry })
    yield* Effect.sleep("15 seconds")
    expect([site.seen, yield* site.run(dead)]).toEqual([["1#1", "2#2", "2#3", "2#4"], []])
  })

  test("makes no dead letter of a message whose handler outages have cut off", function* (site) {
    const outage = Effect.andThen(
      Effect.sync(() => site.stall(30_000)),
      Effect.never
    )
    const act: Act = (_, deliveries) => (deliveries === 1 ? Effect.fail("no") : deliveries < 4 ? outage : Effect.void)
    site.replica(side, act, { retry: Schedule.recurs(1) })
    yield* site.after(site.publish(1), "2 minutes")
    expect([site.seen, yield* site.run(dead)]).toEqual([["1#1", "1#2", "1#3", "1#4"], []])
  })

  test("counts the crashes of a message behind an expired one that stays", function* (site) {
    const [lasting, brief] = ["1 day", "1 second"].map((timeToLive: any) =>
      DTopic.make("news", { value: Schema.Int, timeToLive })
    )
    yield* site.run(Effect.all([lasting!.publish(1), brief!.publish(2), lasting!.publish(-3)]))
    yield* Effect.sleep("2 seconds")
    for (let i = 0; i < 3; i++) site.replica(side, killsIfNegative)
    yield* Effect.sleep("40 seconds")
    expect(site.seen).toEqual(["1#1", ...[1, 2, 3].map((n) => `-3#${n} after a gap`)])
  })

  test("keeps its count and its backoff if late copies of its calls arrive", function* (site) {
    site.replica(side, failsIfNegative, spaced("100 seconds", 2))
    yield* site.after(site.publish(-1), "110 seconds")
    // The cast reaches the methods that a server calls.
    const { next, record } = (news as any).subscription("mail")
    const { message } = yield* site.run<any>(next)
    const late = [
      { _tag: "Failed", deliveries: 1, failures: 1, backoffMillis: 0 },
      { _tag: "Begun", deliveries: 2 }
    ]
    for (const event of late) yield* site.run(record(message.position, event))
    yield* Effect.sleep("80 seconds")
    expect(site.seen).toEqual(["-1#1", "-1#2"])
    yield* Effect.sleep("20 seconds")
    expect(yield* site.run(dead)).toEqual([[-1, 3, "no"]])
  })

  test("makes no dead letter once it has lost its lock", function* (site) {
    const first = site.replica(side, () => Effect.delay(Effect.fail("no"), "2 seconds"), { retry: Schedule.recurs(0) })
    yield* site.after(site.publish(1))
    site.replica(side, () => Effect.never, { grace: 0 })
    yield* site.after(
      Effect.sync(() => first.host.pause()),
      "15 seconds"
    )
    yield* site.after(
      Effect.sync(() => first.host.wake()),
      "3 seconds"
    )
    expect([site.seen, yield* site.run(dead)]).toEqual([["1#1", "1#2"], []])
  })

  test("counts no graceful stop", function* (site) {
    const hangs: Act = (_, deliveries) => (deliveries === 1 && site.seen.length > 1 ? Effect.fail("no") : Effect.never)
    yield* site.publish(1)
    for (let i = 0; i < 3; i++)
      yield* Effect.delay(site.replica(side, hangs, { retry: Schedule.recurs(1), grace: 0 }).stop, "1 second")
    expect(site.seen).toEqual(["1#1", "1#1", "1#2", "1#2"])
  })

  test("stores a failure that comes during its grace", function* (site) {
    const first = site.replica(side, () => Effect.delay(Effect.fail("no"), "2 seconds"), { retry: Schedule.recurs(0) })
    yield* Effect.andThen(site.after(site.publish(1)), first.stop)
    expect(yield* site.run(dead)).toEqual([[1, 1, "no"]])
  })

  test("counts one delivery if all replicas die, and none if only one dies that waits", function* (site) {
    const slow: Act = () => Effect.sleep("20 seconds")
    const first = site.replica(side, slow, { grace: 0 })
    yield* site.after(site.publish(1))
    const others = Array.makeBy(3, () => site.replica(side, slow))
    yield* Effect.delay(Effect.sync(others[0]!.kill), "1 second")
    yield* site.after(Effect.delay(first.stop, "15 seconds"))
    for (const { kill } of others) kill()
    site.replica(side, failsIfNegative)
    yield* Effect.sleep("30 seconds")
    expect(site.seen).toEqual(["1#1", "1#1", "1#2"])
  })

  test("makes no dead letter of a message that a dead worker may not have seen", function* (site) {
    const first = site.replica(side, failsIfNegative)
    yield* Effect.andThen(site.after(site.publish(1)), Effect.sync(first.kill))
    site.replica(side, failsIfNegative, { retry: Schedule.recurs(0) })
    yield* site.after(site.publish(2), "15 seconds")
    expect([site.seen, yield* site.run(dead)]).toEqual([["1#1", "2#2"], []])
  })

  test("does not count a message that it can't decode", function* (site) {
    const older = DTopic.make("news", { value: Schema.Int.check(Schema.makeFilter((n) => n !== 7)) })
    site.replica(side, failsIfNegative, { retry: Schedule.recurs(0) }, older)
    yield* site.after(site.publish(7), "35 seconds")
    site.replica(side, failsIfNegative)
    yield* Effect.sleep("1 second")
    expect([site.seen, yield* site.run(dead)]).toEqual([["7#1"], []])
  })

  test("begins its count and its backoff anew after a seek, also one during a handler", function* (site) {
    const seek = site.run(Effect.flatMap(mail, (it) => it.seek("start")))
    const act: Act = (_, deliveries) => Effect.andThen(deliveries === 2 ? seek : Effect.void, Effect.fail("no"))
    const retry = Schedule.modifyDelay(Schedule.recurs(1), () => Effect.succeed(site.seen.length > 1 ? Infinity : 0))
    site.replica(side, act, { retry })
    yield* site.after(site.publish(1))
    expect(site.seen).toEqual(["1#1", "1#2", "1#1"])
    yield* site.after(seek, "61 seconds")
    expect([site.seen.slice(3), yield* site.run(dead)]).toEqual([["1#1"], []])
  })

  test("handles a retried letter during the backoff of a message, which keeps its count", function* (site) {
    const act: Act = (value) => (value === 2 || site.seen.length < 3 ? Effect.fail("no") : Effect.void)
    site.replica(side, act, spaced("5 seconds", 1))
    yield* site.after(site.publish(1, 2), "6 seconds")
    yield* site.after(site.run(retryDead()))
    expect(site.seen).toEqual(["1#1", "1#2", "2#1", "1#1"])
    yield* Effect.sleep("4 seconds")
    expect([site.seen.slice(4), yield* site.run(dead)]).toEqual([["2#2"], [[2, 2, "no"]]])
  })

  test("repeats no message if a letter is retried while its handler runs", function* (site) {
    const act: Act = (value) =>
      value === 2 ? site.run(retryDead()) : site.seen.length === 1 ? Effect.fail("no") : Effect.void
    site.replica(side, act, { retry: Schedule.recurs(0) })
    yield* site.after(site.publish(1, 2, 3))
    expect(site.seen).toEqual(["1#1", "2#1", "1#1", "3#1"])
  })

  test("finishes a failing letter before an older one that is retried later, and a skip drops it", function* (site) {
    const first = site.replica(side, failsIfNegative, { retry: Schedule.recurs(0) })
    yield* Effect.andThen(site.after(site.publish(-1, -2)), first.stop)
    site.replica(side, failsIfNegative, spaced("2 seconds", 9))
    const { deadLetters, retryDeadLetters } = yield* site.run(mail)
    yield* site.after(site.run(Effect.flatMap(deadLetters(), (all) => retryDeadLetters([all[1]!.stamp]))))
    yield* site.after(site.run(retryDead()), "2 seconds")
    const { next, unread } = yield* site.run(lag)
    yield* site.after(site.run(skipMessage(news, "mail", next!)))
    expect([unread, site.seen.slice(2)]).toEqual([2, ["-2#1", "-2#2", "-1#1"]])
  })

  test("reports a gap before a dead letter again, and keeps the letter beyond its time to live", function* (site) {
    const brief = DTopic.make("news", { value: Schema.Int, timeToLive: "5 seconds" })
    yield* site.run(Effect.andThen(brief.publishAll([1, -2, 3]), news.trim({ last: 2 })))
    site.replica(side, failsIfNegative, { retry: Schedule.recurs(0) })
    yield* site.after(Effect.delay(site.run(retryDead()), "8 seconds"))
    expect(site.seen).toEqual(["-2#1 after a gap", "3#1 after a gap", "-2#1"])
  })

  test("runs `onDead` for a message that kills its process ten times", function* (site) {
    const deaths: Array<unknown> = []
    const onDead = ({ value }: DTopic.Message<number>, letter: object) =>
      Effect.sync(() => deaths.push([value, letter]))
    yield* site.publish(-1)
    for (let i = 0; i < 11; i++) site.replica(side, killsIfNegative, { retry: Schedule.forever, onDead })
    yield* Effect.sleep("12 minutes")
    expect(deaths).toEqual([[-1, { deliveries: 10, failure: crashed }]])
  })

  test("runs `retry` outside its lock, and `onDead` too unless that stores the letter", function* (site) {
    const locked: Array<boolean> = []
    const look = () => Effect.withFiber((fiber) => Effect.sync(() => locked.push(isUnderLock(fiber))))
    site.replica(side, failsIfNegative, { retry: () => Effect.as(look(), Schedule.recurs(0)), onDead: look })
    yield* site.after(site.publish(-1))
    expect(locked).toEqual([false, side === "on a store"])
  })

  test("retries by default if its schedule throws, and refuses what is no schedule", function* (site) {
    const { fiber } = site.replica(side, failsIfNegative, { retry: { times: 3 } })
    expect(outcomeOf(yield* Effect.timeout(Fiber.await(fiber), "1 second"))).toContain("InvalidInput")
    site.replica(side, failsIfNegative, { retry: Schedule.while(Schedule.forever, () => Effect.die("a bug")) })
    yield* site.after(site.publish(-1), 600)
    expect([site.seen, yield* site.run(dead)]).toEqual([["-1#1", "-1#2", "-1#3"], []])
    expect(site.logs).toContainEqual(expect.stringContaining("the retry schedule of a worker failed"))
  })
})

/**
 * Replicas of all kinds fail, die and stop at random, replies are lost, and an operator retries letters. A message must
 * end as handled or as a dead letter, and not as both. Only a fault may repeat one that has succeeded.
 */
it.for(Array.range(0, 3).map((i) => chooseSeed() + i))("no message is lost or doubled, with the seed %i", (seed) => {
  const [site, prng, count, retries] = [new Site(seed), new Prng(seed), 30, 2]
  const isRough = seed % 2 === 0
  const [handled, failed]: [Array<number>, Array<number>] = [[], []]
  const running = new Set<ReturnType<Site["replica"]>>()
  const deaths = () => site.logs.filter((line) => line.includes("the process of a worker ended")).length
  let isCalm = false
  const start = () => {
    const act: Act = (value, _, kill) => {
      if (!isCalm && prng.chance(0.06)) {
        running.delete(replica)
        return kill()
      }
      const fails = !isCalm && prng.chance(value % 3 === 0 ? 0.9 : 0.2)
      if (fails) failed.push(value)
      return Effect.delay(fails ? Effect.fail("no") : Effect.sync(() => handled.push(value)), prng.below(50))
    }
    const replica = site.replica(isRough ? prng.pick(sides) : "on a store", act, spaced(50, retries))
    running.add(replica)
  }
  const history = Effect.gen(function* () {
    // A process that a handler started would inherit its lock.
    const supervise = Effect.sync(() => running.size < 2 && start())
    yield* Effect.forkScoped(Effect.repeat(supervise, Schedule.spaced(200)))
    site.setFaults(true)
    for (let value = 0; value < count; value++) {
      yield* site.after(site.publish(value), prng.below(1_500))
      if (prng.chance(0.15)) yield* site.run(retryDead(1))
      if (running.size === 0 || !prng.chance(0.15)) continue
      const replica = prng.pick([...running])
      running.delete(replica)
      if (isRough && prng.chance(0.5)) replica.kill()
      else yield* Effect.forkChild(replica.stop)
    }
    yield* Effect.sleep("30 seconds")
    site.setFaults(false)
    isCalm = true
    yield* Effect.repeat(Effect.delay(site.run(lag), "5 seconds"), { until: ({ unread }) => unread === 0, times: 30 })
    const letters = (yield* site.run(dead)).map(([value]) => value as number)
    const ended = [...handled, ...letters].toSorted((a, b) => a - b)
    // A kill or a lost session between a handler's end and its acknowledgement repeats that message.
    expect(isRough ? Array.dedupe(ended) : ended).toEqual(Array.range(0, count - 1))
    expect(letters.filter((letter) => failed.filter((value) => value === letter).length <= retries)).toEqual([])
    expect(site.seen.filter((call) => Number(call.split("#")[1]) > retries + 1 + deaths())).toEqual([])
    const before = handled.length
    yield* site.after(site.run(retryDead()), "20 seconds")
    expect([handled.slice(before), yield* site.run(dead)]).toEqual([letters, []])
    if (process.env["WEFT_SEED"] === undefined) expect(Math.min(letters.length, site.lostReplies)).toBeGreaterThan(0)
  })
  return site.play(history, isRough)
})
