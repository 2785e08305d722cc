/**
 * `npm run screenshots -- [--cluster] [FOLDER] [VIEW...]`: photographs the dashboard of the billing example in Debian's
 * Chromium, on a desktop and a phone, light and dark. With `--cluster`, the store is three servers of which one is killed.
 * The exit code is 1 if the page reports an error, or a view is too wide or has nothing to show. Needs `apt install chromium`.
 */
import { type ChildProcess, spawn } from "node:child_process"
import { once } from "node:events"
import { mkdirSync, mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { createInterface } from "node:readline"
import { setTimeout as sleep } from "node:timers/promises"
import { parseArgs } from "node:util"
import { Effect, Fiber, Logger, Random, Schedule, Schema } from "effect"
import { type Browser, chromium } from "playwright-core"
import { DTopic, Sessions, Store, Tx } from "@weft/domain"
import * as Lock from "@weft/domain/Lock"
import * as RemoteStore from "@weft/server/RemoteStore"
import { charges, invoices, mails, receipts } from "../apps/billing/src/data.ts"
import { MailerUnavailable } from "../apps/billing/src/mailer.ts"
import { remind } from "../apps/billing/src/reminders.ts"
import { seed } from "../apps/billing/src/seed.ts"
import { freePort } from "../packages/backends/test/services/kit.ts"
import { root } from "./files.ts"

interface Server {
  readonly url: string
  /** Where the page is. */
  readonly httpUrl: string
  readonly loginUrl: string
  readonly server: ChildProcess
}

/** Serves a store in a process of its own, at free ports. */
const startServer = async (store: string): Promise<Server> => {
  const weft = join(root, "packages", "server", "src", "weft.ts")
  const module = join(root, "apps", "billing", "src", "data.ts")
  const server = spawn(
    process.execPath,
    [weft, "serve", "--port", "0", "--http-port", "0", "--module", module, "--raw-store", "--json"],
    {
      stdio: ["ignore", "pipe", "ignore"],
      env: { ...process.env, WEFT_STORE: store }
    }
  )
  const [line] = (await once(createInterface(server.stdout), "line")) as [string]
  return { ...(JSON.parse(line) as Omit<Server, "server">), server }
}

const payments = DTopic.make("payments", { value: Schema.Struct({ invoice: Schema.Int, cents: Schema.Int }) })

const prepare = Effect.gen(function* () {
  yield* seed({ customers: 500, invoices: 1_200, deadMails: 24 })
  yield* payments.subscribe("bookkeeping")
  yield* mails.repeat("statements", "1 day", { to: "all@example.com", subject: "Your statement" })
  yield* mails.add({ to: "customer7@example.com", subject: "Your trial ends" }, { delay: "3 hours" })
  const children = yield* Effect.forEach([3, 6, 9], (invoice) => charges.add(invoice, { delay: "1 hour" }))
  yield* receipts.add(4, { id: "receipt-4", children: children.map(charges.ref) })
})

/** All processes change the same few invoices, so their commits conflict. */
const pay = Tx.fn("payInvoice")(function* () {
  const id = yield* Random.nextIntBetween(1, 3)
  yield* invoices.modify(id, (invoice) => ({ ...invoice, status: "paid" as const }))
  yield* payments.publish({ invoice: id, cents: 4_200 })
  yield* charges.add(id)
  yield* mails.addMany([1, 2].map((n) => ({ value: { to: `customer${id + n}@example.com`, subject: "Thank you" } })))
})

const send = Effect.flatMap(Random.next, (luck) =>
  luck < 0.1 ? Effect.fail(new MailerUnavailable({ message: "451 Try again later" })) : Effect.sleep("100 millis")
)

/** What each process of the service does. */
const work = Effect.all(
  [
    Effect.repeat(Effect.ignore(pay()), Schedule.jittered(Schedule.spaced("400 millis"))),
    mails.worker(() => send, { concurrency: 8 }),
    charges.worker(() => Effect.succeed(4_200), { concurrency: 4 }),
    remind,
    Lock.write("/exports/2026").withLock(Effect.never)
  ],
  { concurrency: "unbounded" }
).pipe(Effect.provideService(Sessions.Lease, "2 minutes"), Effect.retry(Schedule.spaced("1 second")))

const { positionals, values } = parseArgs({ options: { cluster: { type: "boolean" } }, allowPositionals: true })
const [folder = join(tmpdir(), "weft-screenshots"), ...wanted] = positionals

const names = ["a", "b", "c"]

const startServers = async (directory: string) => {
  if (values.cluster !== true) return [await startServer("memory")]
  const ports = await Promise.all(names.map(() => freePort()))
  const members = names.map((name, i) => `${name}=127.0.0.1:${ports[i]}`).join(",")
  return Promise.all(names.map((id) => startServer(`raft://${members}?id=${id}&path=${join(directory, `${id}.raft`)}`)))
}

const looks = [
  { name: "desktop-light", viewport: { width: 1280, height: 820 }, colorScheme: "light" },
  { name: "desktop-dark", viewport: { width: 1280, height: 820 }, colorScheme: "dark" },
  { name: "phone-light", viewport: { width: 390, height: 844 }, colorScheme: "light" },
  { name: "phone-dark", viewport: { width: 390, height: 844 }, colorScheme: "dark" }
] as const

const views = {
  overview: "overview?span=minutes",
  queues: "jobs",
  dead: "jobs?queue=mails&state=dead",
  job: "jobs?queue=mails&state=dead",
  schedules: "jobs?queue=mails&state=schedules",
  flow: "jobs?queue=receipts&state=blocked&job=receipt-4",
  invoices: "data?name=invoices",
  entry: "data?name=invoices&search=12&entry=12",
  topic: "data?name=payments",
  locks: "locks",
  clients: "clients",
  conflicts: "conflicts?span=minutes",
  transactions: "transactions?span=minutes",
  load: "load"
}

const chosen = Object.entries(views).filter(([view]) => wanted.length === 0 || wanted.includes(view))

/** Photographs the views. Returns what is wrong. */
const photograph = async (browser: Browser, { httpUrl: url, loginUrl }: Server): Promise<ReadonlyArray<string>> => {
  const wrong: Array<string> = []
  const page = await browser.newPage()
  page.on("pageerror", (error) => wrong.push(String(error)))
  page.setDefaultTimeout(180_000)
  // The plots need some reports.
  await page.goto(loginUrl)
  await sleep(70_000)
  for (const [view, address] of chosen) {
    await page.setViewportSize(looks[0].viewport)
    await page.goto(`${url}/#${address}`)
    await page.waitForSelector("main tbody tr")
    if (view === "job") await page.click("main tbody a")
    await sleep(1_000)
    for (const { colorScheme, name, viewport } of looks) {
      await Promise.all([page.setViewportSize(viewport), page.emulateMedia({ colorScheme })])
      await sleep(300)
      if (await page.evaluate("document.documentElement.scrollWidth > innerWidth"))
        wrong.push(`${name}: ${view} is too wide`)
      await page.screenshot({ path: join(folder, `dashboard-${name}-${view}.png`) })
    }
  }
  return wrong
}

const directory = mkdtempSync(join(tmpdir(), "weft-dashboard-"))
mkdirSync(folder, { recursive: true })
const servers = await startServers(directory)
const browser = await chromium.launch({ executablePath: "/usr/bin/chromium", args: ["--no-sandbox"] })
try {
  const url = `weft://${servers.map(({ url }) => url.slice("weft://".length)).join(",")}`
  const inProcess = <E>(program: Effect.Effect<unknown, E, Store>) =>
    Effect.provide(program, [Store.layer(RemoteStore.layer({ url })), Logger.layer([])])
  await Effect.runPromise(Effect.provideService(inProcess(prepare), Sessions.Owner, "billing on web-a"))
  const clients = names.map((name) => Effect.provideService(inProcess(work), Sessions.Owner, `billing on web-${name}`))
  const working = Effect.runFork(Effect.all(clients, { concurrency: "unbounded" }))
  servers[2]?.server.kill("SIGKILL")
  const wrong = await photograph(browser, servers[0]!)
  await Effect.runPromise(Fiber.interrupt(working))
  for (const each of wrong) console.log(`WRONG ${each}`)
  console.log(`${looks.length * chosen.length} pictures in ${folder}, ${wrong.length} problems`)
  process.exitCode = wrong.length === 0 ? 0 : 1
} finally {
  await browser.close()
  for (const { server } of servers) server.kill("SIGKILL")
  rmSync(directory, { recursive: true, force: true })
}
