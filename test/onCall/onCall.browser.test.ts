/**
 * The person on call finds and fixes the faults of a shop (`shop.ts`) on the dashboard, in Chromium, with few clicks.
 * Four processes open PostgreSQL themselves, so the dashboard learns of them only through the store.
 * `WEFT_SCREENSHOTS=FOLDER` saves a screenshot of each step.
 */
import { execFileSync, spawn } from "node:child_process"
import { createServer } from "node:http"
import { join } from "node:path"
import * as NodeHttpServer from "@effect/platform-node/NodeHttpServer"
import { Array, Clock, Effect, Layer, Logger, ManagedRuntime, Redacted } from "effect"
import * as HttpRouter from "effect/http/HttpRouter"
import { HttpServer } from "effect/http/HttpServer"
import { chromium, type Page as Tab } from "playwright-core"
import { expect, it, onTestFinished } from "vitest"
import * as PostgresBackend from "@weft/backends/PostgresBackend"
import { Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as Dashboard from "@weft/server/Dashboard"
import { isFullScale } from "@weft/domain/testing/scale"
import { hangMillis } from "@weft/domain/test/timeouts"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { missing, until } from "../../packages/backends/test/services/kit.ts"
import { startPostgres, withoutPostgres } from "../../packages/backends/test/services/postgres.ts"
import { exported, isOpen, isProviderUp, refunded, refunds, stock, whyRefundsFail } from "./shop.ts"

const maxClicks = 4
const failingRefunds = isFullScale ? 300 : 20
const [minute, hour] = [60_000, 3_600_000]

/** Runs a process whose time begins at `millis`. With a monotonic time of its own, it does not follow the store's clock. */
const at = <A, E>(millis: number, program: Effect.Effect<A, E, Store>) =>
  Clock.clockWith((clock) => {
    const behind = clock.currentTimeMillisUnsafe() - millis
    const now = () => clock.currentTimeMillisUnsafe() - behind
    const monotonic = () => clock.monotonicTimeNanosUnsafe() + BigInt(behind) * 1_000_000n
    const past: Clock.Clock = {
      currentTimeMillisUnsafe: now,
      currentTimeMillis: Effect.sync(now),
      currentTimeNanosUnsafe: () => BigInt(now()) * 1_000_000n,
      currentTimeNanos: Effect.sync(() => BigInt(now()) * 1_000_000n),
      monotonicTimeNanosUnsafe: monotonic,
      monotonicTimeNanos: Effect.sync(monotonic),
      sleep: (duration) => clock.sleep(duration)
    }
    const store = Store.layer(Layer.effect(Backend, Backend), { reportInterval: 10_000 })
    return program.pipe(Effect.provide([store, Logger.layer([])]), Effect.provideService(Clock.Clock, past))
  })

const runRefunds = (count: number, handler: Effect.Effect<void, string>) =>
  Effect.andThen(
    refunds.addMany(Array.makeBy(count, (i) => ({ value: { order: 4_700 + i, cents: 1_250 } }))),
    Effect.replicateEffect(Effect.ignore(refunds.process(() => handler)), count)
  )

/**
 * Starts PostgreSQL, the dashboard and the shop's processes. Refunds succeeded at first, and have failed since
 * `failsMillis`.
 */
const start = async (failsMillis: number) => {
  const postgres = await startPostgres()
  onTestFinished(() => postgres.remove())
  const routes = Dashboard.routes({ token: Redacted.make("on call") })
  const http = HttpRouter.serve(routes, { disableLogger: true, disableListenLog: true }).pipe(
    Layer.provideMerge(NodeHttpServer.layer(createServer, { host: "127.0.0.1", port: 0 })),
    Layer.merge(Store.layer(Layer.effect(Backend, Backend))),
    Layer.provideMerge(PostgresBackend.layer({ url: postgres.url }))
  )
  const service = ManagedRuntime.make(http)
  onTestFinished(() => service.dispose())
  await service.runPromise(stock.set("tea", 1_000))
  await service.runPromise(at(failsMillis - 2 * hour, runRefunds(8, Effect.void)))
  await service.runPromise(at(failsMillis, runRefunds(failingRefunds, Effect.fail(whyRefundsFail))))
  for (const host of [1, 2, 3, 4]) {
    const args = [join(import.meta.dirname, "shopWorker.ts"), postgres.url, `shop on web-${host}`]
    const child = spawn(process.execPath, args, { stdio: ["pipe", "inherit", "inherit"] })
    onTestFinished(() => void child.kill("SIGKILL"))
  }
  const { address } = await service.runPromise(HttpServer)
  return { service, url: `http://127.0.0.1:${"port" in address ? address.port : 0}/` }
}

const desktop = { width: 1280, height: 820 }

const fitsViewport = `document.documentElement.scrollWidth <= innerWidth &&
  [...document.querySelectorAll("button, nav a")].every((each) => each.getBoundingClientRect().right <= innerWidth)`

/** Checks that a view fits a phone and a desktop. */
const checkLayout = async (tab: Tab, name: string) => {
  const folder = process.env["WEFT_SCREENSHOTS"]
  for (const [device, viewport] of Object.entries({ phone: { width: 390, height: 844 }, desktop })) {
    await tab.setViewportSize(viewport)
    await tab.waitForFunction(fitsViewport)
    if (folder === undefined) continue
    for (const colorScheme of ["dark", "light"] as const) {
      await tab.emulateMedia({ colorScheme })
      await tab.screenshot({ path: join(folder, `${name}-${device}-${colorScheme}.png`) })
    }
  }
}

const whyNot = withoutPostgres() ?? missing({ program: "chromium", packages: ["chromium"] })

describeUnless(whyNot, "the person on call, with four processes on PostgreSQL", () => {
  it(`finds and fixes each fault in at most ${maxClicks} clicks`, { timeout: 900_000 }, async () => {
    // The plot of a day has steps of ten minutes.
    const night = Math.floor((Date.now() - 9 * hour) / (10 * minute)) * 10 * minute
    const { service, url } = await start(night + 1_000)
    const executablePath = execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim()
    const browser = await chromium.launch({ executablePath })
    onTestFinished(() => browser.close())
    const tab = await browser.newPage({ timezoneId: "UTC", viewport: desktop })
    tab.setDefaultTimeout(hangMillis)
    const errors: Array<unknown> = []
    tab.on("pageerror", (error) => errors.push(error))
    // The browser counts, so no click of the test can go uncounted.
    await tab.addInitScript("window.clicks = 0; addEventListener('pointerdown', () => window.clicks++, true)")
    const see = (text: string | RegExp) => tab.getByText(text).filter({ visible: true }).first().waitFor()
    const row = (name: RegExp) => tab.getByRole("row", { name })
    const follow = (name: string | RegExp) => tab.getByRole("link", { name }).first().click()
    const press = (name: string) => tab.getByRole("button", { name, exact: true }).click()
    const task = async (name: string, run: () => Promise<void>) => {
      await tab.evaluate("location.hash = ''; window.clicks = 0")
      await tab.getByRole("heading", { name: "Overview" }).waitFor()
      await run()
      expect(await tab.evaluate("window.clicks"), name).toBeLessThanOrEqual(maxClicks)
    }
    const reaches = (counter: typeof exported, count: number) =>
      until(
        `${counter.name} is ${count}`,
        async () => (await service.runPromise(counter.get)) >= count || undefined,
        180
      )

    await tab.goto(url)
    await tab.getByLabel("token").fill("on call")
    await tab.keyboard.press("Enter")
    await tab.getByRole("navigation", { name: "Views" }).waitFor()

    await task("finds the hot key, and the transactions that conflict on it", async () => {
      await follow("Hot keys")
      await see("Conflicts on “stock: tea”")
      // After a few conflicts the processes take turns, so only one of the two transactions may ever have conflicts.
      const loser = row(/^(sell|restock) \d+ \d+ %/).first()
      await Promise.all([loser.waitFor(), see("DCounter")])
      await checkLayout(tab, "hot-key")
    })

    await task("compares the transactions", async () => {
      await follow("Transactions")
      // The table of waits for a turn may have rows with these names, too.
      const withLink = { has: tab.getByRole("link") }
      await Promise.all([/^sell /, /^restock /].map((name) => row(name).filter(withLink).waitFor()))
      await checkLayout(tab, "transactions")
      await follow("sell")
      await see("Round trips / call")
      await checkLayout(tab, "transaction")
    })
    await service.runPromise(isOpen.set(false))
    await until(
      "each refund has failed today, too",
      async () => {
        const jobs = await service.runPromise(refunds.list("delayed", { limit: failingRefunds }))
        return jobs.filter(({ attempts }) => attempts === 2).length === failingRefunds || undefined
      },
      180
    )

    await task("sees when last night's failures began", async () => {
      await see("Failures of refunds started at or before")
      await follow(/^day$/)
      await see(`Failures of refunds started at ${new Date(night).toISOString().slice(0, 16).replace("T", " ")}`)
      await checkLayout(tab, "night")
    })

    await task("frees a stuck lock", async () => {
      await follow("Locks")
      await row(/exports\/2026.* waits shop on web/)
        .nth(2)
        .waitFor()
      expect(await service.runPromise(exported.get)).toBe(0)
      await press("End session")
      await checkLayout(tab, "lock")
      await press("Yes")
      await see("Nobody holds a lock")
    })
    await reaches(exported, 3)

    await task("sees that refunds fail, reads why, and runs them all again after the fix", async () => {
      await follow(/refunds: .*fail/)
      await see(`${failingRefunds} delayed (retry) jobs`)
      await see(whyRefundsFail)
      await checkLayout(tab, "failing")
      await service.runPromise(isProviderUp.set(true))
      await press("Retry all")
      await press("Yes")
      await see("No delayed (retry) jobs.")
    })
    await reaches(refunded, failingRefunds)
    expect(errors).toEqual([])
  })
})
