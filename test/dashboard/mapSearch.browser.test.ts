/** A person searches a map by its values on the dashboard, and lists it in the order of an index, in Chromium. */
import { execFileSync } from "node:child_process"
import { join } from "node:path"
import { Array, ManagedRuntime, Redacted, Schema } from "effect"
import { HttpServer } from "effect/http/HttpServer"
import { chromium } from "playwright-core"
import { expect, it, onTestFinished } from "vitest"
import { DMap } from "@weft/domain"
import { hangMillis } from "@weft/domain/test/timeouts"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { missing } from "../../packages/backends/test/services/kit.ts"
import { served } from "../../packages/server/test/admin/servedDashboard.ts"

const size = 4_400

const customersWith = (city: Schema.String) =>
  DMap.indexed("customers", {
    key: Schema.Int,
    value: Schema.Struct({
      name: Schema.String,
      email: Schema.String,
      city,
      orders: Schema.Int,
      joined: Schema.DateFromMillis,
      apiKey: Schema.Redacted(Schema.String)
    }),
    indexes: {
      email: { fields: ["email"] },
      joined: { fields: ["joined"] },
      apiKey: { key: Schema.String, of: ({ apiKey }) => [Redacted.value(apiKey)] }
    }
  })
const customers = customersWith(Schema.String)

const firstNames = ["Ada", "Bao", "Carmen", "Dmitri", "Esi", "Farid", "Greta", "Hiro", "Inés", "Jonas", "Kavya"]
const lastNames = ["Berg", "Costa", "Dubois", "Haddad", "Kim", "Müller", "Novak"]
const cities = ["Oslo", "Lisbon", "Accra", "Osaka", "Montréal"]

const customer = (n: number) => {
  const first = firstNames[n % firstNames.length]!
  const value = {
    name: `${first} ${n % 400 === 0 ? "Okonkwo" : lastNames[n % lastNames.length]}`,
    email: `${first.toLowerCase()}.${n}@example.org`,
    city: cities[n % cities.length]!,
    orders: (n * 31) % 47,
    joined: new Date(Date.UTC(2024, 0, 1) + ((n * 1_013) % size) * 12_345_000),
    apiKey: Redacted.make(`hunter-${n}-`)
  }
  return [n, value] as const
}
const all = Array.range(1, size).map(customer)

const start = async (collections: ReadonlyArray<typeof customers>) => {
  const service = ManagedRuntime.make(served({ collections }))
  onTestFinished(() => service.dispose())
  const { address } = await service.runPromise(HttpServer)
  const executablePath = execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim()
  const browser = await chromium.launch({ executablePath })
  onTestFinished(() => browser.close())
  const tab = await browser.newPage({ timezoneId: "UTC", viewport: { width: 1280, height: 800 } })
  tab.setDefaultTimeout(hangMillis)
  const errors: Array<unknown> = []
  tab.on("pageerror", (error) => errors.push(error))
  const folder = process.env["WEFT_SCREENSHOTS"]
  return {
    service,
    tab,
    errors,
    open: () => tab.goto(`http://127.0.0.1:${"port" in address ? address.port : 0}/#data?name=customers`),
    see: (text: string) => tab.getByText(text).waitFor(),
    press: (name: string) => tab.getByRole("button", { name, exact: true }).click(),
    find: async (text: string) => {
      await tab.getByLabel("Find", { exact: true }).fill(text)
      await tab.keyboard.press("Enter")
    },
    keys: async () => (await tab.locator("tbody td:first-child").allInnerTexts()).map(Number),
    photograph: async (name: string) => folder && (await tab.screenshot({ path: join(folder, `${name}.png`) }))
  }
}

describeUnless(missing({ program: "chromium", packages: ["chromium"] }), "a map on the dashboard", () => {
  it("can be searched with stops and retries, and sorted by key or index", { timeout: 900_000 }, async () => {
    const { errors, find, keys, open, photograph, press, see, service, tab } = await start([])
    await service.runPromise(customers.setMany(all))
    await open()

    // The search request that continues after key 2000 gets no response, until the test decides otherwise.
    let thirdStep: "hangs" | "fails" | "works" = "hangs"
    await tab.route(/\/rpc/, (route) => {
      const isThird = /Admin\.searchEntries.*values.*"2000/.test(route.request().postData() ?? "")
      if (!isThird || thirdStep === "works") return route.continue()
      return thirdStep === "fails" ? route.abort() : undefined
    })
    await find("Okonkwo")
    await see("Searching: 5 matches so far, 2,000 of 4,400 entries read")
    await photograph("search-running")
    await press("Stop")
    await see("Stopped: 5 matches so far, 2,000 of 4,400 entries read")
    thirdStep = "fails"
    await press("Continue")
    await see("The server is not responding")
    thirdStep = "works"
    await press("Continue")
    await see("11 matches in 4,400 entries")
    expect(await keys()).toEqual(Array.range(1, 11).map((n) => 400 * n))
    await photograph("search-result")

    await find("city=Oslo")
    await see("Stopped: 50 matches so far")
    await press("Find more")
    await see("Stopped: 100 matches so far")
    expect(await keys()).toEqual(Array.range(1, 100).map((n) => 5 * n))

    await find("hunter-77-")
    await see("No entry matches “hunter-77-”")
    await see("Redacted fields are hidden, and not searched")
    await photograph("nothing-found")
    await press("Show secrets")
    await see("1 match in 4,400 entries")
    expect(await keys()).toEqual([77])

    await find("")
    const newestFirst = all.toSorted(([, a], [, b]) => b.joined.getTime() - a.joined.getTime()).map(([n]) => n)
    const shows = (expected: ReadonlyArray<number>) => expect.poll(keys, { timeout: hangMillis }).toEqual(expected)
    await tab.getByLabel("Direction").selectOption("descending")
    await shows(Array.range(size - 49, size).toReversed())
    await tab.getByLabel("Order").selectOption("by joined")
    await shows(newestFirst.slice(0, 50))
    await photograph("index-order-reversed")
    await tab.getByRole("link", { name: "Next page" }).click()
    await shows(newestFirst.slice(50, 100))
    await tab.getByLabel("Direction").selectOption("ascending")
    await shows(newestFirst.toReversed().slice(0, 50))

    await tab.getByLabel("Order").selectOption("by apiKey")
    await see("Show the secrets to use it")
    expect(await tab.content()).not.toContain("hunter")
    await press("Show secrets")
    await tab.getByRole("link", { name: "1", exact: true }).waitFor()

    // An edit leaves the indexes stale, because the dashboard lacks the application's code.
    await find("Okonkwo")
    await tab.getByRole("link", { name: "800", exact: true }).click()
    await tab.locator("[name=name]").fill("Inés Berg")
    await tab.keyboard.press("Enter")
    await tab.getByRole("button", { name: "Save", disabled: true }).waitFor()
    await tab.keyboard.press("Escape")
    await see("10 matches in 4,400 entries")
    await see('skipped the index "email"')
    expect(errors).toEqual([])
  })

  it("lists the entries that a search can't decode", { timeout: 900_000 }, async () => {
    const stricter = customersWith(Schema.String.check(Schema.makeFilter((city) => city !== "Accra")))
    const { find, open, photograph, see, service, tab } = await start([stricter])
    await service.runPromise(customers.setMany(all.slice(0, 10)))
    await open()
    await find("Okonkwo")
    await see("No readable entry matches")
    await tab.getByText("2 entries can't be read, and may match too").click()
    await see("Keys: 2, 7")
    await see("cannot read it")
    await tab.setViewportSize({ width: 390, height: 800 })
    await photograph("unreadable-phone")
  })
})
