/** The rules of a subscription's `worker`, wherever it runs. `test/outages` and `test/idle` have its other rules. */
import { Array, Effect, Exit, Fiber, Schema, type Scope } from "effect"
import { describe, expect, it } from "vitest"
import { DTopic, Migrations, Store } from "@weft/domain"
import { endSession, InspectProcesses, InspectTopics, skipMessage } from "@weft/domain/internal"
import { Holding } from "@weft/domain/internal/client"
import { Collections } from "@weft/server"
import { permissions } from "../../packages/server/src/auth/Permissions.ts"
import { outcomeOf } from "../leases/Site.ts"
import { type Handler, news, Replicas, sides, user } from "./Replicas.ts"

/** Records the calls of handlers, as `a 1` for the message 1 in the replica "a". */
class Diary {
  readonly begun: Array<string> = []
  readonly ended: Array<string> = []
  readonly interrupted: Array<string> = []
  peak = 0
  private running = 0

  /** A handler that takes this long, and fails for the message 13. */
  handler(name: string, millis = 10): Handler {
    return ({ hasMissed, value }) => {
      const entry = `${name} ${value}${hasMissed ? " after a gap" : ""}`
      this.begun.push(entry)
      if (value === 13) return Effect.die(new Error("poison"))
      this.peak = Math.max(this.peak, ++this.running)
      return Effect.onExit(Effect.sleep(millis), (exit) =>
        Effect.sync(() => {
          this.running--
          ;(Exit.isSuccess(exit) ? this.ended : this.interrupted).push(entry)
        })
      )
    }
  }
}

const valuesOf = (entries: ReadonlyArray<string>) => entries.map((entry) => Number(entry.split(" ")[1]))
const subscription = news.subscribe("mail")
const nextId = Effect.map(InspectTopics.lags(news, 1, 1), ([lag]) => lag!.next!)
const skipNext = Effect.flatMap(nextId, (id) => skipMessage(news, "mail", id))
const holders = Effect.map(InspectProcesses.lockRequests, (all) =>
  all.filter(({ mode, state }) => mode === "X" && state === "holds")
)

/** A release that can't decode the message 7. */
const older = DTopic.make("news", { value: Schema.Int.check(Schema.makeFilter((n) => n !== 7)) })

describe.each(sides)("a worker %s", (side) => {
  const test = (name: string, body: (site: Replicas, diary: Diary) => Effect.fn.Return<void, unknown, Scope.Scope>) =>
    it(name, () => {
      const site = new Replicas()
      return site.play(
        Effect.gen(() => body(site, new Diary())),
        side !== "on a store"
      )
    })

  /** Starts the replica "a" with a first message, and then "b", which waits for the lock. */
  const startTwo = Effect.fnUntraced(function* (site: Replicas, diary: Diary, millis: number, worker?: object) {
    const first = site.start(side, diary.handler("a", millis), worker && { worker })
    yield* Effect.andThen(site.publish(1, 2), Effect.sleep(500))
    const second = site.start(side, diary.handler("b"))
    yield* Effect.sleep(500)
    return [first, second] as const
  })

  test("keeps the order, and is the only active one, also beside other kinds of replicas", function* (site, diary) {
    for (const each of side === "on a store" ? [side, side] : [side, side, ...sides])
      site.start(each, diary.handler("any"))
    // Some of the gaps are long enough for the active worker to release its lock.
    for (const n of Array.range(0, 5)) yield* Effect.delay(site.publish(20 + 2 * n, 21 + 2 * n), n * 4_000)
    yield* Effect.sleep("11 seconds")
    expect([valuesOf(diary.begun), diary.peak, site.logs]).toEqual([Array.range(20, 31), 1, []])
  })

  test("finishes and acknowledges its message when it stops, before the next one begins", function* (site, diary) {
    const [first] = yield* startTwo(site, diary, 3_000)
    yield* Effect.andThen(first.stop, Effect.sleep(500))
    expect(diary).toMatchObject({ begun: ["a 1", "b 2"], ended: ["a 1", "b 2"], peak: 1 })
  })

  test("leaves its message to the next one after its grace", function* (site, diary) {
    const [first] = yield* startTwo(site, diary, 60_000, { grace: "1 second" })
    yield* Effect.andThen(first.stop, Effect.sleep(500))
    expect(diary).toMatchObject({ interrupted: ["a 1"], ended: ["b 1", "b 2"], peak: 1 })
  })

  test("stops while its store is down, even with a message to acknowledge", function* (site, diary) {
    const [first] = yield* startTwo(site, diary, 2_000)
    site.stall(600_000)
    expect(yield* Effect.timeout(Effect.as(first.stop, diary.ended), "20 seconds")).toEqual(["a 1"])
  })

  test("acknowledges after a short outage, and repeats nothing", function* (site, diary) {
    yield* startTwo(site, diary, 2_000)
    site.stall(3_000)
    yield* Effect.sleep("8 seconds")
    expect(diary.begun).toEqual(["a 1", "a 2"])
  })

  test("interrupts its handler in a long outage, and continues afterwards", function* (site, diary) {
    site.start(side, diary.handler("a", 15_000))
    yield* Effect.andThen(site.publish(1), Effect.sleep(500))
    site.stall(20_000)
    yield* Effect.sleep("60 seconds")
    expect(diary).toMatchObject({ interrupted: ["a 1"], ended: ["a 1"] })
    expect(site.logs).toContainEqual(expect.stringContaining('"mail" of topic "news": a worker has lost its lock'))
  })

  test("is replaced if it pauses, and then does not move the subscription back", function* (site, diary) {
    const [first, second] = yield* startTwo(site, diary, 2_000)
    first.host.pause()
    yield* Effect.sleep("20 seconds")
    first.host.wake()
    yield* Effect.andThen(Effect.delay(second.stop, "1 second"), site.publish(3))
    yield* Effect.sleep("20 seconds")
    expect(diary.begun).toEqual(["a 1", "b 1", "b 2", "a 3"])
    // The graceful stop of the second worker adds no such line.
    expect(site.logs.filter((line) => line.includes("no heartbeat"))).toEqual([
      expect.stringContaining('Subscription "mail" of topic "news": the process of a worker ended')
    ])
  })

  test("logs that messages have gone before it read them", function* (site, diary) {
    yield* Effect.andThen(site.publish(1, 2, 3), site.run(news.trim({ last: 2 })))
    site.start(side, diary.handler("a"))
    yield* Effect.sleep("1 second")
    expect(diary.ended).toEqual(["a 2 after a gap", "a 3"])
    expect(site.logs).toEqual([expect.stringContaining('"mail" of topic "news" may have missed messages before')])
  })

  test("lets a fiber of its handler write after it has become idle", function* (site) {
    const topic = side === "in a typed client" ? Collections.remote({ news }).news : news
    const later = Effect.forkDetach(Effect.delay(topic.publish(2) as Effect.Effect<void, unknown, any>, "30 seconds"))
    const seen: Array<number> = []
    site.start(side, ({ value }) => (seen.push(value) === 1 ? later : Effect.void))
    yield* Effect.andThen(site.publish(1), Effect.sleep("40 seconds"))
    expect(seen).toEqual([1, 2])
  })

  test("reads no further message once an administrator has freed its lock", function* (site, diary) {
    site.start(side, diary.handler("a", 100))
    yield* Effect.andThen(site.publish(...Array.range(20, 60)), Effect.sleep(500))
    site.start(side, diary.handler("b", 100))
    yield* Effect.sleep(550)
    const [holder] = yield* site.run(holders)
    expect(holder).toMatchObject({ tree: "weft.topic.news", path: ["mail"] })
    yield* site.run(endSession(Store, holder!.session))
    const before = diary.begun.length
    yield* Effect.sleep("6 seconds")
    // One message may have been on its way to the worker.
    expect(diary.begun.slice(before).filter((entry) => entry.startsWith("a")).length).toBeLessThanOrEqual(1)
    expect(Array.dedupeAdjacent(valuesOf(diary.begun))).toEqual(Array.range(20, 60))
  })

  test("logs a failure, backs off up to a minute, and is freed by a skip at once", function* (site, diary) {
    site.start(side, diary.handler("a"))
    yield* Effect.andThen(site.publish(13, 14), Effect.sleep("250 seconds"))
    // Ten backoffs take 102 seconds, and two more of a minute follow.
    expect(diary.begun).toEqual(Array.replicate("a 13", 13))
    const id = yield* site.run(nextId)
    expect(site.logs.at(-1)).toContain(`"mail" of topic "news": delivery 13 of message ${id} failed. Error: poison`)
    yield* Effect.andThen(site.run(skipNext), Effect.sleep(500))
    expect(diary.ended).toEqual(["a 14"])
  })

  test("is freed by a seek at once, and begins its backoff anew for another message", function* (site, diary) {
    site.start(side, diary.handler("a"))
    yield* Effect.andThen(site.publish(13, 14, 13), Effect.sleep("30 seconds"))
    yield* Effect.andThen(site.run(Effect.flatMap(subscription, ({ seek }) => seek({ last: 1 }))), Effect.sleep(80))
    expect(site.logs.at(-1)).toContain(`delivery 1 of message ${yield* site.run(nextId)} failed`)
  })

  test("follows a seek that comes while its handler runs", function* (site, diary) {
    site.start(side, diary.handler("a", 1_000))
    yield* Effect.andThen(site.publish(1, 2, 3), Effect.sleep(500))
    yield* Effect.andThen(site.run(Effect.flatMap(subscription, ({ seek }) => seek({ last: 1 }))), Effect.sleep(5_000))
    expect(diary.begun).toEqual(["a 1", "a 3"])
  })

  test("reports the gap if its failing message is trimmed", function* (site, diary) {
    site.start(side, diary.handler("a"))
    yield* Effect.andThen(site.publish(13, 14), Effect.sleep("30 seconds"))
    yield* Effect.andThen(site.run(news.trim({ last: 1 })), Effect.sleep(500))
    expect(diary.ended).toEqual(["a 14 after a gap"])
  })

  test("reports the gap before a skipped message with the following one", function* (site, diary) {
    site.start(side, diary.handler("a"))
    yield* Effect.andThen(site.publish(13, 13, 14, 15), Effect.sleep("1 second"))
    yield* Effect.andThen(site.run(Effect.andThen(news.trim({ last: 3 }), skipNext)), Effect.sleep(500))
    expect(diary.ended).toEqual(["a 14 after a gap", "a 15"])
  })

  test("also if that gap is a message that has expired between two others", function* (site, diary) {
    const brief = DTopic.make("news", { value: Schema.Int, timeToLive: "1 second" })
    yield* site.run(Effect.all([news.publish(1), brief.publish(2), news.publishAll([13, 14])]))
    yield* Effect.sleep("2 seconds")
    site.start(side, diary.handler("a"))
    yield* Effect.andThen(Effect.delay(site.run(skipNext), "1 second"), Effect.sleep(500))
    expect(diary.ended).toEqual(["a 1", "a 14 after a gap"])
  })

  test("continues in a new epoch, and reports the gap", function* (site, diary) {
    site.start(side, diary.handler("a"))
    yield* Effect.andThen(site.publish(1), Effect.sleep(500))
    yield* Effect.andThen(site.store.raiseEpoch!(1), site.publish(2))
    yield* Effect.sleep("30 seconds")
    // A client may learn only from its acknowledgement that its lock is of the old epoch.
    expect(Array.dedupeAdjacent(diary.ended)).toEqual(["a 1", "a 2 after a gap"])
  })

  test("lets another one try a message that it can't decode", function* (site, diary) {
    site.start(side, diary.handler("old"), { topic: older })
    yield* Effect.andThen(site.publish(6, 7, 8), Effect.sleep("1 second"))
    expect(site.logs).toEqual([expect.stringContaining(`can't decode message ${yield* site.run(nextId)},`)])
    site.start(side, diary.handler("new"))
    yield* Effect.sleep("1 second")
    expect(diary.begun).toEqual(["old 6", "new 7", "new 8"])
  })

  test("continues at once if such a message is skipped", function* (site, diary) {
    site.start(side, diary.handler("old"), { topic: older })
    yield* Effect.andThen(site.publish(7, 8), Effect.sleep("1 second"))
    yield* Effect.andThen(site.run(skipNext), Effect.sleep(500))
    expect(diary.begun).toEqual(["old 8"])
  })

  test("closes the Scope of each handler, which holds no lock", function* (site) {
    const seen: Array<unknown> = []
    site.start(side, ({ value }) =>
      Effect.flatMap(Holding, (held) => {
        seen.push(held.length)
        return Effect.addFinalizer(() => Effect.sync(() => seen.push(`closed ${value}`)))
      })
    )
    yield* Effect.andThen(site.publish(1, 2), Effect.sleep(500))
    expect(seen).toEqual([0, "closed 1", 0, "closed 2"])
  })

  const ends: Array<readonly [what: string, change: Effect.Effect<unknown, unknown, Store>, reason: string]> = [
    ["its subscription is removed", Effect.flatMap(subscription, ({ remove }) => remove), "InvalidInput"],
    ["its topic is dropped", Migrations.drop("news"), "Dropped|InvalidInput"]
  ]
  if (side !== "on a store") ends.push(["its user may only read", permissions.set(user, { read: ["news"] }), "Denied"])
  for (const [what, change, reason] of ends)
    test(`fails, and leaves no lock, if ${what}`, function* (site, diary) {
      const replicas = yield* startTwo(site, diary, 2_000)
      yield* site.run(change)
      const exits = yield* Effect.timeout(Fiber.awaitAll(replicas.map(({ fiber }) => fiber)), "1 minute")
      expect(exits.map(outcomeOf)).toEqual(Array.replicate(expect.stringMatching(reason), 2))
      expect(yield* Effect.delay(site.run(holders), "15 seconds")).toEqual([])
    })

  test("refuses the option concurrency", function* (site, diary) {
    const { fiber } = site.start(side, diary.handler("a"), { worker: { concurrency: 2 } })
    expect(outcomeOf(yield* Effect.timeout(Fiber.await(fiber), "1 second"))).toContain("InvalidInput")
  })
})
