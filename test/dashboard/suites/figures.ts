/** The figures of Transactions, Hot keys and Load say what has happened, or why they are missing. */
import { Effect, Layer, Schema } from "effect"
import { expect, it } from "vitest"
import { DJobs } from "@weft/domain"
import { hangMillis } from "@weft/domain/test/timeouts"
import { shortNumber } from "../../../packages/server/dashboard/format.ts"
import { sales, sellInProcesses, ways } from "../../../packages/server/test/admin/contention.ts"
import type { Suite } from "../operator.ts"
import { photographer } from "../photographer.ts"

export const figures: Suite = (start) => {
  it.each(["server function on a RemoteStore", "update of a client's map"] as const)(
    "shows the attempts and the hot key: %s",
    async (way) => {
      const { backend, see, tab, visit } = await start()
      // A process sends its last report when it ends.
      const runs = await Effect.runPromise(Effect.scoped(sellInProcesses(way, Layer.orDie(backend), 8)))
      const [name] = ways[way]
      await visit(`transactions?name=${name}`)
      const fact = (title: string) => tab.locator(`dt:text-is("${title}") + dd`).innerText()
      await expect.poll(() => fact("Calls"), { timeout: hangMillis }).toBe(String(sales))
      // A server's own conflicts come on top of a client's, and an attempt may end before it reaches the counted code.
      expect(Number(await fact("Attempts / call"))).toBeGreaterThanOrEqual(Number(shortNumber(runs / sales)))
      await visit("conflicts")
      await see("Conflicts on “stock: tea”")
      await tab.getByRole("link", { name }).waitFor()
    }
  )

  it("leads from a hot key to a loser without a name", async () => {
    const way = "transaction without a name"
    const { backend, follow, see, tab, visit } = await start()
    const runs = await Effect.runPromise(Effect.scoped(sellInProcesses(way, Layer.orDie(backend), 8)))
    await visit("conflicts")
    await see("Conflicts on “stock: tea”")
    await photographer(tab)("hot-keys")
    await follow(ways[way][0])
    await see("These calls have no name")
    await photographer(tab)("unnamed")
    const lost = async () =>
      Number((await tab.locator('dt:text-is("Lost attempts") + dd').innerText()).replace(",", ""))
    await expect.poll(lost, { timeout: hangMillis }).toBeGreaterThanOrEqual(runs - sales)
  })

  it("keeps the load of all processes apart from that of this server", async () => {
    const { tab, visit } = await start()
    await visit("load")
    const linesIn = async (name: string) => {
      const lines = tab.getByRole("region", { name }).locator(".u-legend .u-label")
      await lines.last().waitFor({ state: "attached" })
      return (await lines.allTextContents()).filter((label) => label !== "Time")
    }
    const tilesIn = (name: string) => tab.getByRole("region", { name }).locator("dt").allInnerTexts()
    expect(await linesIn("All processes")).toEqual(["commits"])
    expect(await tilesIn("All processes")).toEqual(["Commits"])
    expect(await linesIn("This server")).toEqual(["reads", "conflicts", "median", "p99"])
    await photographer(tab)("load")
    await tab.setViewportSize({ width: 390, height: 800 })
    await expect.poll(() => tab.evaluate("document.documentElement.scrollWidth"), { timeout: hangMillis }).toBe(390)
    await photographer(tab)("load-phone")
  })

  it("says why figures are missing, and shows them once they come", async () => {
    const { see, service, tab, visit } = await start()
    await service.runPromise(DJobs.make("mails", { value: Schema.Int }).add(1))
    await tab.route(/\/rpc/, (route) =>
      route.request().postData()?.includes('"Admin.stats"') === true ? route.abort() : route.continue()
    )
    for (const [view, title] of [
      ["overview", "Overview"],
      ["jobs", "Jobs"],
      ["jobs?queue=mails", "mails"],
      ["transactions", "Transactions"]
    ] as const) {
      await visit(view)
      await tab.getByRole("heading", { name: title, level: 1 }).waitFor()
      await see("The server is not responding")
      const captions = "[...document.querySelectorAll('.plot')].map((it) => getComputedStyle(it, '::after').content)"
      expect(await tab.evaluate(captions)).toEqual(["none"])
    }
    await tab.getByText("Loading…").waitFor({ state: "detached" })
    await photographer(tab)("transactions-error")
    await tab.unrouteAll()
    await see("No process has reported a named transaction")
    await expect.poll(() => tab.getByRole("alert").count(), { timeout: hangMillis }).toBe(0)
  })
}
