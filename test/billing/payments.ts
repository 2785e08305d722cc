/** What the tests share in which a customer pays: a service with a card provider, invoices, and the page's controls. */
import { join } from "node:path"
import { Option } from "effect"
import type { BrowserContextOptions, Page } from "playwright-core"
import { afterAll, beforeAll, beforeEach, onTestFinished } from "vitest"
import { invoices } from "../../apps/billing/src/data.ts"
import { Provider } from "../../apps/billing/test/provider.ts"
import { Network } from "../connections/Network.ts"
import { ada, invoiceOf, type Portal, type Service } from "./portal.ts"

export const rowOf = (tab: Page, id: number) =>
  tab.getByRole("row").filter({ has: tab.getByText(`Invoice ${id}`, { exact: true }) })
export const shows = (tab: Page, id: number, text: string) => rowOf(tab, id).getByText(text, { exact: true }).waitFor()
export const confirmButton = (tab: Page) => tab.getByRole("dialog").getByRole("button", { name: /^Pay \$/ })

export const pay = async (tab: Page, id: number) => {
  await rowOf(tab, id).getByRole("button").click()
  await confirmButton(tab).click()
}

/** Tries to reload, and stays if the browser asks. Returns whether it has asked. */
export const warnsOnLeave = async (tab: Page) => {
  const asked = tab.waitForEvent("dialog").then((dialog) => dialog.dismiss().then(() => dialog.type()))
  const outcome = Promise.race([asked, tab.waitForEvent("framenavigated")])
  await tab.evaluate("setTimeout(() => location.reload())")
  return (await outcome) === "beforeunload"
}

export const photograph = async (tab: Page, name: string) => {
  const folder = process.env["WEFT_SCREENSHOTS"]
  if (folder) await tab.screenshot({ path: join(folder, `portal-${name}-${tab.viewportSize()!.width}.png`) })
}

export const networkTo = async (port: number) => {
  const network = await new Network().listen([port])
  onTestFinished(() => network.close())
  return network
}

/** Registers the hooks. Each test begins without invoices and charges. */
export const withPayments = ({ open, run, serve, setCookie }: Portal) => {
  const provider = new Provider()
  let service: Service
  /** Each test has new invoices. Their cents equal their ids, so a charge names its invoice. */
  let lastId = 100
  const serveWithCards = (env = {}) => serve({ CARDS_URL: provider.url, CARDS_TOKEN: "secret", ...env })

  beforeAll(async () => {
    await provider.listen()
    service = await serveWithCards()
  })
  afterAll(() => provider.close())
  beforeEach(async () => {
    provider.plan.length = provider.accepted.length = 0
    await run(invoices.clear)
  })

  const issue = async (count = 1, customerId = ada) => {
    const ids = Array.from({ length: count }, () => ++lastId)
    await run(invoices.setMany(ids.map((id) => [id, invoiceOf(customerId, id)])))
    return lastId
  }
  const statusOf = async (id: number) => Option.getOrThrow(await run(invoices.get(id))).status
  const charged = () => provider.accepted.map((charge) => (charge as { cents: number }).cents)
  const notOpen = async () =>
    (await run(invoices.entries())).flatMap(([id, { status }]) => (status === "open" ? [] : id))

  /** Ada opens the page, through a network of her own. */
  const visit = async (options?: BrowserContextOptions, port = service.port) => {
    const [person, network] = [await open(options), await networkTo(port)]
    await setCookie(person.tab, ada)
    const show = async (tab: Page) => {
      await tab.goto(network.through(`http://127.0.0.1:${port}`))
      await tab.getByText("you owe").waitFor()
      return tab
    }
    await show(person.tab)
    const goOffline = async () => {
      const end = network.beginOutage("refuses")
      await person.see("Reconnecting…")
      return end
    }
    return { ...person, goOffline, network, newTab: async () => show(await person.tab.context().newPage()) }
  }

  return { charged, issue, notOpen, provider, serveWithCards, service: () => service, statusOf, visit }
}
