/** The buttons of a row stay on screen, and its panel shows what its cells cut. */
import { Effect, Redacted, Schedule, Schema } from "effect"
import { expect, it } from "vitest"
import { DQueue, DTopic } from "@weft/domain"
import { until } from "@weft/domain/test/until"
import { StoreTupleSpace } from "@weft/tuplespace"
import { any } from "@weft/tuplespace/TupleSpace"
import { failItems, quietly, uploads } from "../incidents.ts"
import type { Suite } from "../operator.ts"
import { photographer } from "../photographer.ts"

const text = `${"Dear customer, your parcel is late. ".repeat(20)}The end of the value`
const error = `${"The gateway has refused the request. ".repeat(12)}The end of the error`

const Letter = Schema.Struct({
  to: Schema.String,
  subject: Schema.String,
  text: Schema.String,
  url: Schema.String,
  token: Schema.Redacted(Schema.String)
})
const letter = {
  to: "ada.lovelace@analytical-engines.example",
  subject: text,
  text,
  url: `https://shop.example/${"x".repeat(300)}`,
  token: Redacted.make("hunter2")
}
const letters = DQueue.make("letters", { value: Letter, maxDeliveries: 1 })
const news = DTopic.make("news", { value: Letter })
const tasks = StoreTupleSpace.make("tasks", {
  tuple: Schema.Tuple([Schema.String, Schema.Redacted(Schema.String)]),
  maxDeliveries: 1
})

const failTuple = Effect.andThen(
  tasks.out([text, letter.token]),
  quietly(Effect.ignore(Effect.scoped(Effect.andThen(tasks.takeLeased([any, any]), Effect.fail(error)))))
)

const failMessage = Effect.gen(function* () {
  const mail = yield* news.subscribe("mail")
  yield* news.publish(letter)
  const worker = quietly(mail.worker(() => Effect.fail(error), { retry: Schedule.recurs(0) }))
  yield* Effect.raceFirst(
    worker,
    until(mail.deadLetters(), ({ length }) => length === 1)
  )
})

const deadLetters = [
  { name: "letters", fail: Effect.asVoid(failItems(letters, [letter], error)) },
  { name: "tasks", fail: failTuple },
  { name: "news", fail: failMessage }
]

export const rowPanels: Suite = (start) => {
  it.each(deadLetters)("a dead letter of $name has its buttons on screen, and a panel", async ({ fail, name }) => {
    const { see, service, tab, visit } = await start()
    await service.runPromise(fail)
    await visit(`data?name=${name}&section=dead`)
    for (const width of [1_280, 390]) {
      await tab.setViewportSize({ width, height: 800 })
      for (const name of ["Retry", "Remove"]) {
        const box = (await tab.getByRole("button", { name, exact: true }).boundingBox())!
        expect(box.x + box.width, `${name} at ${width} px`).toBeLessThanOrEqual(width)
      }
      expect(await tab.evaluate("document.documentElement.scrollWidth")).toBe(width)
      await photographer(tab)(`dead ${name} at ${width}`)
    }
    await tab.getByRole("row", { name: "Retry" }).getByRole("link").click()
    const panel = tab.getByRole("dialog")
    await panel.getByText(text).waitFor()
    await panel.getByText(error).waitFor()
    expect(await tab.content()).not.toContain("hunter2")
    await panel.getByRole("button", { name: "Show secrets" }).click()
    await panel.getByText("hunter2").waitFor()
    await panel.getByRole("button", { name: "Remove" }).click()
    await tab.getByRole("button", { name: "Yes" }).click()
    await see("It has left this list.")
    await panel.getByRole("button", { name: "Hide secrets" }).click()
    await panel.getByText("hunter2").waitFor({ state: "detached" })
  })

  it("a message has a panel, also after many newer ones", async () => {
    const { service, tab, visit } = await start()
    await service.runPromise(news.publish(letter))
    await visit("data?name=news")
    await tab.getByRole("row", { name: letter.to }).getByRole("link").click()
    await tab.getByRole("dialog").getByText(text).waitFor()
    await service.runPromise(news.publishAll(Array.from({ length: 60 }, () => ({ ...letter, subject: "", text: "" }))))
    await tab.reload()
    await tab.getByRole("dialog").getByText(text).waitFor()
  })

  it("the panel of a waiting item stays with that item while the queue moves", async () => {
    const { see, service, tab, visit } = await start()
    await service.runPromise(uploads.offerAll(["a.pdf", "b.pdf", "c.pdf"]))
    await visit("data?name=uploads")
    await tab.getByRole("row", { name: "b.pdf" }).getByRole("link").click()
    const panel = tab.getByRole("dialog")
    await panel.getByText("b.pdf").waitFor()
    await service.runPromise(uploads.take)
    await panel.getByText("1", { exact: true }).waitFor()
    await service.runPromise(uploads.take)
    await see("It has left this list.")
    expect(await panel.locator("pre").innerText()).toBe("b.pdf")
  })
}
