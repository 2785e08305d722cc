/** An operator finds dead letters, changes all that were found, and gets a stuck subscription going. */
import { Array, Effect, Option, Redacted, Schedule, Schema } from "effect"
import { expect, it } from "vitest"
import { DPriorityQueue, DQueue, DTopic } from "@weft/domain"
import type { Undelivered } from "@weft/domain/DQueue"
import { until } from "@weft/domain/test/until"
import { StoreTupleSpace } from "@weft/tuplespace"
import { any } from "@weft/tuplespace/TupleSpace"
import { failItems, quietly, type Started, uploads } from "../incidents.ts"
import type { Suite } from "../operator.ts"
import { photographer } from "../photographer.ts"

const Order = Schema.Struct({ order: Schema.Int, shop: Schema.String })
type Order = typeof Order.Type

const ordersTo = (count: number): ReadonlyArray<Order> =>
  Array.makeBy(count, (order) => ({ order, shop: order % 2 === 0 ? "north" : "south" }))

const reject = ({ order }: Order) => Effect.fail(order < 3 ? "timeout" : "declined")
const times = (count: number, fail: Effect.Effect<unknown, unknown, any>) =>
  Effect.replicateEffect(Effect.ignore(fail), count)

const queue = DQueue.make("queue", { value: Order, maxDeliveries: 1 })
const ranked = DPriorityQueue.make("ranked", { value: Order, maxDeliveries: 1 })
const space = StoreTupleSpace.make("space", { tuple: Schema.Tuple([Order]), maxDeliveries: 1 })
const topic = DTopic.make("topic", { value: Order })

const giveUp = (name: string, count: number) =>
  Effect.flatMap(topic.subscribe(name, { from: "start" }), ({ deadLetters, worker }) =>
    Effect.raceFirst(
      worker(({ value }) => reject(value), { retry: Schedule.recurs(0) }),
      until(deadLetters({ limit: count }), ({ length }) => length === count)
    )
  )

const lettersOf = (name: string) => Effect.flatMap(topic.subscribe(name), ({ deadLetters }) => deadLetters())

interface Kind {
  readonly name: string
  readonly kill: (orders: ReadonlyArray<Order>) => Effect.Effect<unknown, unknown, any>
  readonly letters: Effect.Effect<ReadonlyArray<unknown>, unknown, any>
}

const kinds: ReadonlyArray<Kind> = [
  {
    name: "queue",
    kill: (all) => Effect.andThen(queue.offerAll(all), times(all.length, queue.process(reject))),
    letters: queue.deadLetters()
  },
  {
    name: "ranked",
    kill: (all) =>
      Effect.andThen(
        Effect.forEach(all, (each) => ranked.offer(each, { priority: -each.order })),
        times(all.length, ranked.process(reject))
      ),
    letters: ranked.deadLetters()
  },
  {
    name: "space",
    kill: (all) =>
      Effect.andThen(
        Effect.forEach(all, (each) => space.out([each])),
        times(all.length, Effect.scoped(Effect.flatMap(space.takeLeased([any]), ({ tuple: [each] }) => reject(each))))
      ),
    letters: space.deadLetters()
  },
  {
    name: "topic",
    kill: (all) => Effect.andThen(topic.publishAll(all), giveUp("billing", all.length)),
    letters: lettersOf("billing")
  }
]

const find = async ({ press, tab }: Started, field: string, text: string) => {
  await tab.getByRole("searchbox", { name: field }).fill(text)
  await press("Find")
}

const valuesOf = <A>(letters: ReadonlyArray<Undelivered<A>>) => letters.map(({ value }) => Option.getOrThrow(value))

const letters: Suite = (start) => {
  it.each(kinds)("53 dead letters of a $name are searched, removed and retried at once", async (kind) => {
    const started = await start()
    const { follow, press, see, service, tab, visit } = started
    await service.runPromise(quietly(kind.kill(ordersTo(53))))
    // Without the search, this letter is on the second page.
    await visit(`data?name=${kind.name}&section=dead&value=order%3D52`)
    await tab.getByRole("row", { name: "declined" }).getByRole("link").click()
    await tab.getByRole("dialog").getByText('"order": 52').waitFor()
    await follow("Close")
    await follow("Show all")
    await see("53 dead letters")
    await find(started, "Error", "timeout")
    await see("3 matching dead letters")
    await find(started, "Value", "shop=north")
    await see("dead 2 of 53")
    await photographer(tab)(`dead letters of a ${kind.name}`)
    await press("Remove all")
    await see(`Remove 2 dead letters of ${kind.name} (value “shop=north”, error “timeout”) permanently?`)
    await press("Yes")
    await see("Removed 2 dead letters.")
    await see("No dead letter matches")
    await follow(/^dead/)
    await press("Retry all")
    await see(`Retry 51 dead letters of ${kind.name} now?`)
    await press("Yes")
    await see("Requeued 51 dead letters.")
    expect(await service.runPromise(kind.letters)).toEqual([])
  })

  it("the question counts more than 1,000 dead letters, and those of another subscription stay", async () => {
    const { press, see, service, visit } = await start()
    const fail = [
      topic.publishAll(ordersTo(2)),
      giveUp("audit", 2),
      topic.publishAll(ordersTo(1_100)),
      giveUp("billing", 1_102)
    ]
    await service.runPromise(quietly(Effect.all(fail)))
    await visit("data?name=topic&section=dead&subscription=billing")
    await see("more than 1,000 matching dead letters")
    await press("Remove all")
    await see("Remove 1,102 dead letters of topic (subscription “billing”) permanently?")
    await press("Yes")
    await see("Removed 1,102 dead letters.")
    expect(await service.runPromise(lettersOf("audit"))).toHaveLength(2)
  })

  it("Remove all spares the letters that have died after the question, also for a second time", async () => {
    const { press, see, service, visit } = await start()
    await service.runPromise(failItems(uploads, ["again.pdf", "old.pdf"]))
    await visit("data?name=uploads&section=dead")
    await press("Remove all")
    await see("Remove 2 dead letters")
    const failAgain = Effect.andThen(
      uploads.retryDeadLetters(1),
      Effect.flip(uploads.process(() => Effect.fail("404")))
    )
    await service.runPromise(Effect.andThen(quietly(failAgain), failItems(uploads, ["new.pdf"])))
    await press("Yes")
    await see("Removed 1 dead letter. The others have")
    expect(valuesOf(await service.runPromise(uploads.deadLetters()))).toEqual(["again.pdf", "new.pdf"])
  })

  it("a search of dead letters looks into secrets only while they are shown, and so do its buttons", async () => {
    const { press, see, service, tab, visit } = await start()
    const logins = DQueue.make("logins", {
      value: Schema.Struct({ key: Schema.Redacted(Schema.String) }),
      maxDeliveries: 1
    })
    await service.runPromise(
      failItems(
        logins,
        ["hunter2", "other"].map((key) => ({ key: Redacted.make(key) }))
      )
    )
    await visit("data?name=logins&section=dead&value=hunter")
    await see("No dead letter matches")
    await press("Show secrets")
    await tab.getByRole("row", { name: "hunter2" }).getByRole("link").click()
    await tab.getByRole("dialog").getByText("Last error").waitFor()
    await tab.keyboard.press("Escape")
    await press("Remove all")
    await see("Remove 1 dead letter")
    await press("Yes")
    await see("Removed 1 dead letter.")
  })
}

const stuckMessages: Suite = (start) => {
  const stick = Effect.gen(function* () {
    const billing = yield* topic.subscribe("billing")
    yield* topic.publishAll(ordersTo(2))
    const failing = billing.worker(({ value }) => reject(value), { retry: Schedule.spaced(20) })
    return { failing: quietly(failing), next: billing.process(({ value }) => Effect.succeed(value.order)) }
  })

  const startStuck = async (options?: Parameters<typeof start>[0]) => {
    const started = await start(options)
    const { failing, next } = await started.service.runPromise(stick)
    const consumer = started.process("consumer")
    consumer.runFork(failing)
    await started.visit("overview")
    await started.see("weft topic skip")
    await consumer.dispose()
    return { ...started, next }
  }

  it.each(["Message", "Subscribers"])("Skip under “%s” moves a subscription past its stuck message", async (card) => {
    const { follow, next, press, see, service, tab } = await startStuck()
    await follow("weft topic skip")
    await tab
      .locator("section", { has: tab.getByRole("heading", { name: card }) })
      .getByRole("button", { name: "Skip" })
      .click()
    await see(
      card === "Message" ? /^Skip message \S+ \(“order: 0, shop: north”\) for “billing”/ : /^Skip message \S+ for/
    )
    await photographer(tab)(`skip under ${card}`)
    await press("Yes")
    await see("“billing” has skipped message")
    expect(await service.runPromise(next)).toBe(1)
  })

  it("a command is copied, also without a clipboard, and a read-only dashboard has no Skip", async () => {
    const { follow, press, see, tab } = await startStuck({ allowAnyone: true, readOnly: true })
    const command = await tab.getByText(/^weft topic skip/).innerText()
    await tab.context().grantPermissions(["clipboard-read", "clipboard-write"])
    await press("Copy “weft topic skip”")
    await see("Copied")
    await photographer(tab)("copy")
    expect(await tab.evaluate("navigator.clipboard.readText()")).toBe(command)
    await tab.evaluate("delete Navigator.prototype.clipboard")
    const prompted = tab.waitForEvent("dialog").then(async (dialog) => {
      await dialog.dismiss()
      return dialog.defaultValue()
    })
    await press("Copy “weft topic skip”")
    expect(await prompted).toBe(command)
    await follow("weft topic skip")
    await see("has failed on it")
    await tab.getByRole("row", { name: "fails in billing" }).nth(1).waitFor()
    expect(await tab.getByRole("button", { name: "Skip" }).count()).toBe(0)
  })
}

export const deadLetters: Suite = (start) => {
  letters(start)
  stuckMessages(start)
}
