/** Registers tests that share one Chromium, or says why they are skipped. */
import { execFileSync } from "node:child_process"
import { type Browser, type BrowserContextOptions, chromium, type LaunchOptions, type Page } from "playwright-core"
import { afterAll, beforeAll, expect, onTestFinished } from "vitest"
import { hangMillis } from "@weft/domain/test/timeouts"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { missing } from "../../packages/backends/test/services/kit.ts"

/** A tab, and what a person does in it. */
export interface Person {
  readonly tab: Page
  readonly see: (text: string | RegExp) => Promise<void>
  readonly follow: (link: string | RegExp) => Promise<void>
  readonly press: (button: string) => Promise<void>
}

/** Opens a tab with cookies of its own, 1,280 px wide and in UTC. An uncaught error in it fails the test. */
export type OpenTab = (options?: BrowserContextOptions) => Promise<Person>

const openTab = async (browser: Browser, options: BrowserContextOptions = {}): Promise<Person> => {
  const context = await browser.newContext({ timezoneId: "UTC", viewport: { width: 1280, height: 800 }, ...options })
  context.setDefaultTimeout(hangMillis)
  const errors: Array<Error> = []
  context.on("weberror", (event) => errors.push(event.error()))
  onTestFinished(async () => {
    await context.close()
    expect(errors).toEqual([])
  })
  const tab = await context.newPage()
  return {
    tab,
    see: (text) => tab.getByText(text).filter({ visible: true }).first().waitFor(),
    follow: (name) => tab.getByRole("link", { name }).first().click(),
    press: (name) => tab.getByRole("button", { name, exact: true }).click()
  }
}

export const inChromium = (name: string, register: (open: OpenTab) => void, launch?: LaunchOptions): void =>
  describeUnless(missing({ program: "chromium", packages: ["chromium"] }), name, () => {
    let browser: Browser
    beforeAll(async () => {
      const executablePath = execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim()
      browser = await chromium.launch({ ...launch, executablePath })
    })
    afterAll(() => browser.close())
    register((options) => openTab(browser, options))
  })
