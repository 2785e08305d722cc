/** A problem blames a message or an item only for as long as that one fails. */
import { Effect, Fiber, Redacted, Schedule, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { DQueue, type DTopic } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { InspectTopics, skipMessage } from "@weft/domain/internal"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { giveUp } from "@weft/domain/test/collections/deadMessageLaws"
import { StoreTupleSpace } from "@weft/tuplespace"
import { any } from "@weft/tuplespace/TupleSpace"
import * as Collections from "../../src/Collections.ts"
import { problemLine } from "../../src/protocol/operators/problemLine.ts"
import { tokenOf } from "../client/simulation/Cluster.ts"
import { everyone, onSite } from "../support/simulatedSite.ts"
import { type Any, inProcess, news, problems, runThenWait, simulate } from "./problemsWorld.ts"

const handle = ({ value }: { readonly value: number }) => (value === 1 ? Effect.fail("malformed") : Effect.void)
type Reader = Pick<DTopic.Subscription<number, any>, "process" | "worker">

const readers: Record<string, (reader: Reader) => Any> = {
  worker: ({ worker }) => worker(handle),
  "worker with retry": ({ worker }) => worker(handle, { retry: Schedule.spaced("2 seconds") }),
  process: ({ process }) => Effect.forever(Effect.delay(Effect.ignore(process(handle)), "2 seconds"))
}

describe.each(["store", "client"])("a subscriber of a %s", (where) => {
  it.each(Object.keys(readers))("that fails in its %s leads to its message, until that is skipped", (how) =>
    onSite(
      everyone,
      function* ({ serve, service, store }) {
        yield* serve("one", { login: undefined, token: Redacted.make(tokenOf("worker")) })
        // The cast is right, because each of these opens a process of its own.
        const inStore = <A>(self: Effect.Effect<A, unknown, any>) =>
          Effect.provideService(self as Effect.Effect<A, unknown, Backend>, Backend, store)
        const use = (yield* service("worker")).use as (step: Any) => Effect.Effect<unknown, unknown>
        const read = (topic: { readonly subscribe: (name: string) => Effect.Effect<Reader, unknown, any> }) =>
          Effect.flatMap(topic.subscribe("mail"), readers[how]!)
        yield* inStore(inProcess(Effect.andThen(news.subscribe("mail"), news.publishAll([0, 1, 2]))))
        const [, { id }] = yield* inStore(inProcess(InspectTopics.unread(news, "mail", 2))).pipe(
          Effect.map(([a, b]) => [a!, b!] as const)
        )
        const reader = yield* Effect.forkScoped(
          where === "store" ? inStore(inProcess(read(news))) : use(read(Collections.remote({ news }).news))
        )
        yield* Effect.andThen(Effect.sleep("40 seconds"), Fiber.interrupt(reader))
        const stuck = yield* inStore(problems)
        expect(stuck).toMatchObject([{ cause: "malformed", item: id }])
        expect(stuck[0]!.detail).toContain(
          `\`weft topic show news ${id}\` shows the message, and \`weft topic skip news mail ${id}\``
        )
        expect(yield* inStore(inProcess(InspectTopics.lags(news, 1, 1)))).toMatchObject([
          { failure: { error: "malformed" } }
        ])

        const skip = inStore(inProcess(skipMessage(news, "mail", id)))
        yield* Effect.andThen(skip, Effect.flip(skip))
        const [old, late] = yield* Effect.delay(inStore(problems), "10 minutes")
        expect(old).toMatchObject({
          level: "warning",
          detail: expect.stringContaining("No unread message is known to fail")
        })
        expect(old!.item).toBeUndefined()
        expect(problemLine(late!)).toMatch(/^news, subscriber "mail": is 10m behind · It is not taking messages/)
        expect(JSON.stringify([old, late])).not.toContain("skip")
      },
      { news }
    )
  )
})

const fail = Effect.flatMap(news.subscribe("mail"), ({ process }) => Effect.flip(process(() => Effect.fail("no"))))

it("`process` counts no delivery", () =>
  simulate(
    inProcess(
      Effect.gen(function* () {
        yield* Effect.all([news.subscribe("mail"), news.publish(1), fail, fail])
        const { worker } = yield* news.subscribe("mail")
        const seen: Array<number> = []
        yield* Effect.timeoutOption(
          worker((_, { deliveries }) => Effect.sync(() => seen.push(deliveries))),
          "1 second"
        )
        expect(seen).toEqual([1])
      })
    )
  ))

it("a message that a worker has failed on three times needs no reports, and no stored error", () =>
  simulate(
    Effect.gen(function* () {
      const failWithoutError = Effect.gen(function* () {
        // The cast is right, because servers use this method of a topic.
        const { next, record } = (news as any).subscription("mail")
        const { message }: any = yield* next
        for (const n of [1, 2, 3])
          yield* record(message.position, { _tag: "Failed", deliveries: n, failures: n, backoffMillis: 0 })
      })
      yield* runThenWait(Effect.all([news.subscribe("mail"), news.publish(1), failWithoutError]))
      expect((yield* problems).map(problemLine)).toEqual([
        expect.stringMatching(/message (\S+) keeps failing, 3 times .* skip news mail \1`/)
      ])
    })
  ))

it("a subscription that is behind has the error of its next message", () =>
  simulate(
    Effect.gen(function* () {
      yield* runThenWait(Effect.all([news.subscribe("mail"), news.publish(1), fail]), "2 minutes")
      expect(yield* problems).toMatchObject([{ kind: "overdue", cause: "no", item: expect.any(String) }])
    })
  ))

it("an error that is too large for the store does not stop the count", () =>
  simulate(
    inProcess(
      Effect.gen(function* () {
        const { worker } = yield* Effect.tap(news.subscribe("mail"), news.publish(1))
        yield* Effect.timeoutOption(
          worker(() => Effect.fail("€".repeat(1_000))),
          "500 millis"
        )
        expect((yield* InspectTopics.lags(news, 1, 1))[0]!.failure).toEqual({ times: 3, error: undefined })
      })
    ).pipe(Effect.provideService(Backend, MemoryBackend.make({ limits: { valueBytes: 2_000 } })))
  ))

it("a subscription that has skipped its last message has no problem", () =>
  simulate(
    Effect.gen(function* () {
      const skip = Effect.flatMap(InspectTopics.unread(news, "mail", 1), ([next]) =>
        skipMessage(news, "mail", next!.id)
      )
      yield* runThenWait(Effect.all([news.subscribe("mail"), news.publish(1), fail, fail, fail, skip]))
      expect(yield* problems).toEqual([])
    })
  ))

it("a message keeps its error during its next delivery", () =>
  simulate(
    inProcess(
      Effect.gen(function* () {
        const { worker } = yield* Effect.tap(news.subscribe("mail"), news.publish(1))
        yield* Effect.forkScoped(
          worker((_, { deliveries }) => (deliveries === 1 ? Effect.fail("no") : Effect.never), { grace: 0 })
        )
        const [lag] = yield* Effect.delay(InspectTopics.lags(news, 1, 1), "1 second")
        expect(lag!.failure).toEqual({ times: 1, error: "no" })
      })
    )
  ))

it("an item that keeps failing is among the leased ones during its next delivery", () =>
  simulate(
    Effect.gen(function* () {
      const retried = DQueue.make("retried", { value: Schema.Int, redeliverAfter: 0 })
      yield* runThenWait(
        Effect.andThen(retried.offer(1), Effect.replicateEffect(Effect.flip(retried.process(Effect.fail)), 10)),
        0
      )
      yield* Effect.forkScoped(inProcess(retried.process(() => Effect.never, { grace: 0 })))
      expect(yield* Effect.delay(problems, "1 second")).toMatchObject([{ level: "error", list: "leased" }])
    })
  ))

it("dead letters explain the reported failures, and the message after them is innocent", () =>
  simulate(
    Effect.gen(function* () {
      yield* runThenWait(
        Effect.all([news.subscribe("mail"), news.publishAll([1, 2]), fail, fail, fail, giveUp(news, "mail")]),
        0
      )
      expect(yield* problems).toMatchObject([{ message: "1 dead letter" }])
    })
  ))

it("a letter is found by its id after the topic has lost the message", () =>
  simulate(
    inProcess(
      Effect.gen(function* () {
        const mail = yield* Effect.tap(news.subscribe("mail"), news.publish(1))
        const { id } = (yield* InspectTopics.unread(news, "mail", 1))[0]!
        const found = Effect.map(InspectTopics.message(news, id), (message) => message?.id)
        expect(yield* Effect.andThen(Effect.all([giveUp(news, "mail"), news.trim({ last: 0 })]), found)).toBe(id)
        expect(yield* Effect.andThen(mail.retryDeadLetters(), found)).toBe(id)
        expect(yield* Effect.andThen(skipMessage(news, "mail", id), found)).toBeUndefined()
        for (const text of ["", "12", "1.70000", "99999999999999999.0"])
          expect(yield* Effect.flip(InspectTopics.message(news, text))).toMatchObject({
            reason: { _tag: "InvalidInput" }
          })
      })
    )
  ))

const terms = { redeliverAfter: 0, maxDeliveries: 10 }
const queue = DQueue.make("queue", { value: Schema.Int, ...terms })
const space = StoreTupleSpace.make("space", { tuple: Schema.Tuple([Schema.Int]), ...terms })

it.each<readonly [string, list: string, add: Any, fail: Any, remove: Any]>([
  ["item", "waiting", queue.offer(1), queue.process(Effect.fail), queue.removeDeadLetters()],
  ["tuple", "available", space.out([1]), space.process([any], Effect.fail), space.removeDeadLetters()]
])("once the %s that has failed is gone, the others are not suspected", (noun, list, add, fail, remove) =>
  simulate(
    Effect.gen(function* () {
      const failing = Effect.map(problems, (all) => all.filter(({ kind }) => kind === "failing"))
      yield* runThenWait(Effect.andThen(add, Effect.replicateEffect(Effect.flip(fail), 9)))
      expect(yield* failing).toMatchObject([{ level: "error", list }])
      yield* runThenWait(Effect.all([Effect.flip(fail), remove, add]))
      const found = yield* failing
      expect(found).toMatchObject([
        { level: "warning", detail: expect.stringContaining(`No ${noun} is known to fail`) }
      ])
      expect(found[0]!.list).toBeUndefined()
    })
  )
)
