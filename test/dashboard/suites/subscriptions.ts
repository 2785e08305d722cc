/** A stuck subscription leads to its message, and to no other one once that is skipped. */
import { Array, Effect, Exit, Fiber, Layer, Schedule, Schema, Scope } from "effect"
import { expect, it, onTestFinished } from "vitest"
import { DQueue, DTopic, Store } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
import { longLease } from "@weft/domain/test/timeouts"
import { until } from "@weft/domain/test/until"
import * as Client from "@weft/server/Client"
import * as Collections from "@weft/server/Collections"
import { serveApi } from "../../../packages/server/test/support/clients.ts"
import { runWeft } from "../../../packages/server/test/support/runWeft.ts"
import type { Start, Suite } from "../operator.ts"

const orders = DTopic.make("orders", { value: Schema.Struct({ order: Schema.String }) })
const api = { orders }
const error = "<b>Order 2</b> has no address"

type Reader = Pick<DTopic.Subscription<{ readonly order: string }, any>, "process" | "worker">
type Handler = (message: DTopic.Message<{ readonly order: string }>) => Effect.Effect<void, string>

const readers: Record<string, (reader: Reader, handler: Handler) => Effect.Effect<unknown, unknown, any>> = {
  worker: ({ worker }, handler) => worker(handler),
  "worker with retry": ({ worker }, handler) => worker(handler, { retry: Schedule.spaced(20) }),
  process: ({ process }, handler) => Effect.forever(Effect.delay(Effect.ignore(process(handler)), 20))
}

/** Serves the store of the dashboard, for the command line and for typed clients. */
const serve = async ({ process }: Awaited<ReturnType<Start>>) => {
  const [runtime, scope] = [process("server"), Scope.makeUnsafe()]
  const stop = () => Effect.runPromise(Scope.close(scope, Exit.void))
  onTestFinished(stop)
  const backend = await runtime.runPromise(Effect.map(Store, ({ engine }) => engine.backend as Backend["Service"]))
  const url = `weft://127.0.0.1:${(await Effect.runPromise(Scope.provide(serveApi(api, backend), scope))).port}`
  return { url, weft: (line: string) => runWeft({ WEFT_STORE: url })(...line.split(" ")) }
}

export const subscriptions: Suite = (start) => {
  it.each([
    ["worker", "the store"],
    ["worker with retry", "a client"],
    ["process", "a client"]
  ])("a %s of %s that fails on an old message leads to it, and after a skip to no other", async (how, where) => {
    const started = await start()
    const { follow, process, see, service, tab, visit } = started
    const { url, weft } = await serve(started)
    const all = Array.makeBy(300, (i) => ({ order: `order ${i + 1}` }))
    await service.runPromise(Effect.andThen(orders.subscribe("billing"), orders.publishAll(all)))
    const handler: Handler = ({ value }) => (value.order === "order 2" ? Effect.fail(error) : Effect.void)
    const read = (reader: Reader) => readers[how]!(reader, handler) as Effect.Effect<unknown, unknown>
    const consumer = process("consumer")
    const reading = consumer.runFork(
      where === "a client"
        ? Effect.provide(
            Effect.flatMap(Collections.remote(api).orders.subscribe("billing"), read),
            Layer.merge(Client.layer(api, url), longLease)
          )
        : Effect.flatMap(orders.subscribe("billing"), read)
    )

    await visit("overview")
    await see("runs failed")
    await Effect.runPromise(Fiber.interrupt(reading))
    const advice = (await tab.locator("kbd").allInnerTexts()).join("\n")
    const [, show, id, skip] =
      /^weft (topic show orders (\S+))\nweft (topic skip orders billing \2)$/.exec(advice) ?? []
    expect(id, advice).toBeDefined()
    expect(await tab.getByRole("navigation", { name: "Views" }).innerText()).not.toContain("weft.")
    await follow(error)
    const card = tab.locator("section", { has: tab.getByRole("heading", { name: `Message ${id}` }) })
    await card.getByRole("alert").getByText(error).waitFor()
    await card.getByRole("row", { name: new RegExp(`^${id} fails in billing .* order 2$`) }).waitFor()
    await tab.getByRole("row", { name: /^\d+\.\d+ .* order 300$/ }).waitFor()
    await tab.setViewportSize({ width: 390, height: 800 })
    expect((await card.boundingBox())!.y, "on a phone").toBeLessThan(800)
    expect(JSON.parse((await weft(show!)).printed)).toMatchObject({
      id,
      value: { order: "order 2" },
      failsIn: [{ subscription: "billing", error }]
    })

    expect([(await weft(skip!)).exitCode, (await weft(skip!)).exitCode]).toEqual([0, 1])
    await card.getByText("fails in billing").waitFor({ state: "detached" })
    await visit("overview")
    await see("No unread message is known to fail")
    expect(await tab.getByRole("region", { name: "Problems" }).innerText()).not.toContain("skip")
    expect((await weft("problems")).printed).not.toContain("skip")
    expect((await weft("topic list orders billing --limit 1")).printed).toContain("order 3")
  })

  it("a queue's problem no longer points at its items once the one that failed is gone", async () => {
    const { follow, press, process, see, service, tab, visit } = await start()
    const scans = DQueue.make("scans", { value: Schema.String, redeliverAfter: 0, maxDeliveries: 10 })
    const consumer = process("consumer")
    const fail = Effect.flip(scans.process(() => Effect.fail("not a PDF")))
    await consumer.runPromise(Effect.andThen(scans.offer("broken.pdf"), Effect.replicateEffect(fail, 10)))
    await consumer.dispose()
    await service.runPromise(scans.offer("healthy.pdf"))
    await visit("overview")
    await follow("1 dead letter")
    await press("Remove")
    await press("Yes")
    await service.runPromise(until(scans.deadLetters(), ({ length }) => length === 0))
    await visit("overview")
    await see("No item is known to fail")
    expect(await tab.getByRole("img", { name: "error" }).count()).toBe(0)
  })
}
