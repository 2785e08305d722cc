/** The person on call finds out on the dashboard why executions have stopped, and ends or resumes them, in Chromium. */
import { execFileSync } from "node:child_process"
import { Context, Effect, Layer, Redacted } from "effect"
import { HttpServer } from "effect/http/HttpServer"
import { chromium } from "playwright-core"
import { expect, it, onTestFinished } from "vitest"
import { Backend } from "@weft/domain/Backend"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { hangMillis } from "@weft/domain/test/timeouts"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { missing } from "../../packages/backends/test/services/kit.ts"
import { oldName, stopOrders } from "../../packages/server/test/admin/invoices.ts"
import { served } from "../../packages/server/test/admin/servedDashboard.ts"
import { openShop, Order } from "../../packages/server/test/admin/shop.ts"
import { run } from "../../packages/server/test/support/served.ts"
import { photographer } from "../dashboard/photographer.ts"

const orders = {
  declined: "failed",
  "declined-2": "failed",
  "declined-alert": "failed",
  "declined-hourly": "suspended",
  outage: "stalled",
  large: "suspended"
} as const

/** Opens the dashboard, and logs in. */
const visit = async (url: string) => {
  const executablePath = execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim()
  const browser = await chromium.launch({ executablePath })
  onTestFinished(() => browser.close())
  const tab = await browser.newPage()
  tab.setDefaultTimeout(hangMillis)
  const errors: Array<unknown> = []
  tab.on("pageerror", (error) => errors.push(error))
  const panel = tab.getByRole("dialog")
  const see = (text: string | RegExp) => tab.getByText(text).filter({ visible: true }).first().waitFor()
  const follow = (name: string | RegExp) => tab.getByRole("link", { name }).first().click()
  const press = (name: string) => tab.getByRole("button", { name, exact: true }).click()
  const hasEvent = (text: RegExp) => panel.getByRole("listitem").filter({ hasText: text }).first().waitFor()
  const leave = () => tab.keyboard.press("Escape").then(() => panel.waitFor({ state: "detached" }))

  await tab.goto(url)
  await tab.getByLabel("token").fill("on call")
  await tab.keyboard.press("Enter")
  return { errors, follow, hasEvent, leave, panel, press, see, tab }
}

const onCall = async (url: string, fixBank: () => void) => {
  const { errors, follow, hasEvent, leave, panel, press, see, tab } = await visit(url)
  await see("1 stalled execution")
  await follow(/3 failed executions/)
  await follow(/declined-2/)
  await hasEvent(/step charge attempt 2 expected error.*The card of declined-2 was declined/)
  await leave()
  fixBank()
  await press("Resume all failed")
  await press("Yes")
  await see("you must open each and choose its step")
  await follow(/declined-alert/)
  await panel
    .getByRole("alert")
    .getByText(/^The card of declined-alert/)
    .waitFor()
  await press("Repeat “charge”")
  await press("Yes")
  await press("Remove")
  await press("Yes")
  await see(/^No execution has the id/)
  await leave()
  await see("No execution is failed.")

  await follow(/^stalled/i)
  await follow(/outage/)
  await panel.getByText("The ledger does not answer").first().waitFor()
  await press("Run now")
  await hasEvent(/child Shipment/)
  await panel.getByRole("link", { name: "Shipment" }).click()
  await tab.getByRole("dialog", { name: "Execution of Shipment" }).getByRole("link", { name: "Order" }).click()
  await hasEvent(/step charge/)
  await leave()

  await tab.getByLabel("Idempotency key or id").fill("declined-hourly")
  await press("Find")
  await press("Retry now")
  await press("Yes")
  await hasEvent(/step charge attempt 2/)
  await leave()

  await tab.getByLabel("Idempotency key or id").fill("large")
  await press("Find")
  await hasEvent(/signal approval waiting/)
  await press("Interrupt")
  await press("Yes")
  await hasEvent(/step release/)
  await panel.getByText("interrupted", { exact: true }).waitFor()
  await leave()

  await tab.getByLabel("Idempotency key or id").fill("ada")
  await press("List by open key")
  await see("key ada")
  await follow(/large-second/)
  await panel.getByRole("link", { name: "ada" }).click()
  await press("Interrupt all of this key")
  await press("Yes")
  await see("No open execution has the key “ada”.")
  expect(errors).toEqual([])
}

const afterDeploy = async (url: string) => {
  const { errors, follow, leave, panel, press, see, tab } = await visit(url)
  const open = async (order: string) => {
    await tab.getByLabel("Idempotency key or id").fill(order)
    await press("Find")
  }
  await follow(/stalled executions/)
  for (const order of ["buggy", "broken"]) {
    await open(order)
    await panel
      .getByText(/at (\w+\.)?readsNothing/)
      .first()
      .waitFor()
    await photographer(tab)(`defect of ${order}`)
    expect(await panel.getByRole("checkbox").count()).toBe(0)
    await leave()
  }

  await open("renamed-1")
  await see(`step “${oldName}”, signal “paid”`)
  expect(await panel.locator("button:disabled").allInnerTexts()).toEqual(["Release", "Release all with this stall"])
  await panel.getByLabel(`“${oldName}” is gone`).check()
  await press("Release")
  await see("The new step “pay” then begins, unless it stalls again at the signal “paid”.")
  await photographer(tab)("release question")
  await press("No")
  await panel.getByLabel("“paid” is gone").check()
  await photographer(tab)("stall")
  await press("Release all with this stall")
  await see("Each then goes on as its code says")
  await press("No")
  await press("Release")
  await see(`What counts as gone: “${oldName}”, “paid”. The new step “pay” then begins.`)
  await press("Yes")
  await see("Released 1 execution.")
  await leave()

  await open("renamed-2")
  await panel.getByLabel("is renamed to “pay”").check()
  await press("Release all with this stall")
  await see(`“pay” takes over the result of “${oldName}”`)
  await press("Yes")
  await see("Released 2 executions.")
  expect(errors).toEqual([])
}

const serveDashboard = Effect.fnUntraced(function* (backend: Layer.Layer<Backend>) {
  const page = yield* Layer.build(served({ token: Redacted.make("on call") }, backend))
  const { address } = Context.get(page, HttpServer)
  return `http://127.0.0.1:${"port" in address ? address.port : 0}/`
})

describeUnless(missing({ program: "chromium", packages: ["chromium"] }), "the dashboard's workflow view", () => {
  it("shows why executions have stopped, and resumes or interrupts them", { timeout: 600_000 }, () =>
    Effect.runPromise(
      Effect.scoped(
        Effect.gen(function* () {
          const backend = Layer.succeed(Backend, MemoryBackend.make())
          const { bank, call, steps } = yield* openShop(backend, orders)
          const OneByOne = WeftWorkflow.withScheduling(Order, () => ({ open: { key: "ada" } }))
          for (const order of ["large-first", "large-second"])
            yield* call(OneByOne.execute({ order }, { discard: true }))
          const url = yield* serveDashboard(backend)
          yield* Effect.promise(() => onCall(url, () => void (bank.isFixed = true)))
          expect(yield* steps("large")).toEqual(["release 1", "reserve 1"])
        })
      )
    )
  )

  it("shows the stacks of defects, and releases stalls", { timeout: 600_000 }, () =>
    run(
      Effect.gen(function* () {
        const backend = Layer.succeed(Backend, MemoryBackend.make())
        const renamed = ["renamed-1", "renamed-2", "renamed-3"]
        const { reach, resultOf } = yield* stopOrders(backend, ...renamed, "removed", "buggy", "broken")
        const url = yield* serveDashboard(backend)
        yield* Effect.promise(() => afterDeploy(url))
        expect(yield* Effect.forEach(renamed, resultOf)).toEqual(["pay", oldName, oldName])
        yield* reach("removed", "stalled")
      })
    )
  )
})
