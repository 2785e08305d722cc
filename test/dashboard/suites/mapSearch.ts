/** A person searches a map by its keys, indexes and values on the dashboard, and lists it in the order of an index. */
import { Array, Redacted, Schema } from "effect"
import { expect, it } from "vitest"
import { DCounter, DJobs, DMap } from "@weft/domain"
import { hangMillis } from "@weft/domain/test/timeouts"
import type { Start, Suite } from "../operator.ts"
import { photographer } from "../photographer.ts"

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

const visits = DMap.indexed("visits", {
  key: Schema.String,
  value: Schema.Struct({ city: Schema.String, at: Schema.Date, left: Schema.DateFromMillis }),
  indexes: { at: { fields: ["at"] }, place: { fields: ["city", "at"] }, moment: { fields: ["at", "city"] } }
})
const visit = (key: string, city: string, at: string) =>
  [key, { city, at: new Date(at), left: new Date(Date.parse(at) + 365 * 86_400_000) }] as const

const startWith = async (
  start: Start,
  collections: ReadonlyArray<typeof customers | typeof visits>,
  timezoneId = "UTC"
) => {
  const started = await start({ allowAnyone: true, collections }, { timezoneId })
  const { tab } = started
  const texts = () => tab.locator("tbody td:first-child").allInnerTexts()
  return {
    ...started,
    open: () => started.visit("data?name=customers"),
    find: async (text: string) => {
      await tab.getByLabel("Find", { exact: true }).fill(text)
      await tab.keyboard.press("Enter")
    },
    texts,
    keys: async () => (await texts()).map(Number),
    photograph: photographer(tab)
  }
}

export const mapSearch: Suite = (start) => {
  it("can be searched with stops and retries, and sorted by key or index", { timeout: 900_000 }, async () => {
    const { find, keys, open, photograph, press, see, service, tab } = await startWith(start, [])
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
  })

  it("lists the entries that a search can't decode", { timeout: 900_000 }, async () => {
    const stricter = customersWith(Schema.String.check(Schema.makeFilter((city) => city !== "Accra")))
    const { find, open, photograph, see, service, tab } = await startWith(start, [stricter])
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

  it.each([true, false])("finds days, times and several fields as it shows them; with the map: %s", async (hasMap) => {
    const { find, see, service, tab, texts, visit: open } = await startWith(start, hasMap ? [visits] : [], "Asia/Tokyo")
    await service.runPromise(
      visits.setMany([
        visit("ada", "New York", "2026-03-13T23:30:05.123Z"),
        visit("bao", "Oslo", "2026-03-14T09:00:00.500Z"),
        visit("cem", "Oslo", "2026-03-14T15:00:00Z")
      ])
    )
    await open("data?name=visits")
    await see("2026-03-14 08:30:05")
    // Each search has other matches than the one before it, so none passes on the rows of another.
    for (const [where, text, keys] of [
      ["by at", "2026-03-14", ["ada", "bao"]],
      ["by at", "2026-03-14 08:30:05 ", ["ada"]],
      ["by place", "Oslo, 2026-03-14 18:00:00", ["bao"]],
      ["by place", "New York 14.3.2026", ["ada"]],
      ["by place", " Osl ", ["bao", "cem"]],
      ["by moment", "2026-03-14, Oslo", ["bao"]],
      ["by key", " cem ", ["cem"]],
      ["anywhere", " York ", ["ada"]],
      ["anywhere", "left=2027-03-14 18:00:00", ["bao"]],
      ["anywhere", "city=Oslo ", ["bao", "cem"]]
    ] as const) {
      await tab.getByLabel("Where to look").selectOption(where)
      await find(text)
      await expect.poll(texts, { timeout: hangMillis, message: text }).toEqual(keys)
    }
    await tab.getByLabel("Where to look").selectOption("by place")
    await find("Oslo, 2026-02-30")
    await see('"2026-02-30" is not a day of the calendar. Type the fields in this order: city, at')
  })

  it("finds jobs and names in spite of the spaces around the text", async () => {
    const { see, service, tab, visit: open } = await start()
    const mails = DJobs.make("mails", { value: Schema.String })
    await service.runPromise(mails.addMany(["ada", "bao"].map((value) => ({ value, name: `to-${value}` }))))
    for (let i = 0; i < 13; i++) await service.runPromise(DCounter.make(`visits ${i}`).add(1))
    await open("jobs?queue=mails&state=waiting")
    await tab.getByLabel("Value").fill(" ada ")
    await tab.getByLabel("Name", { exact: true }).fill("to-ada ")
    await tab.keyboard.press("Enter")
    await see("1 matching job")
    await open("data")
    await tab.getByRole("link", { name: "visits 12" }).last().waitFor()
    await tab.getByLabel("Find by name").fill(" visits 12 ")
    await expect
      .poll(() => tab.locator("tbody td:first-child").allInnerTexts(), { timeout: hangMillis })
      .toEqual(["visits 12"])
  })
}
