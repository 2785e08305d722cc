/**
 * `npm run screenshots -- [FOLDER]`: photographs the web page in Debian's Chromium, on a desktop and a phone, light and dark. Three
 * servers form a cluster, clients use it, and one server is killed. The exit code is 1 if the page reports an error or a view has
 * nothing to show. Needs `apt install chromium`.
 */
import { type ChildProcess, spawn } from "node:child_process"
import { once } from "node:events"
import { mkdirSync, mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { createInterface } from "node:readline"
import { setTimeout as sleep } from "node:timers/promises"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Random from "effect/Random"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { type Browser, chromium } from "playwright-core"
import { DCounter, DJobs, DMap, DQueue, DTopic, Store, Tx } from "@weft/domain"
import * as Lock from "@weft/domain/Lock"
import * as RemoteStore from "@weft/server/RemoteStore"
import { StoreTupleSpace, TupleSpace } from "@weft/tuplespace"
import { freePort } from "../packages/backends/test/services/kit.ts"
import { root } from "./files.ts"

interface Server {
  readonly url: string
  /** Where the page is. */
  readonly httpUrl: string
  readonly server: ChildProcess
}

/** Serves a store in a process of its own, at free ports. */
const startServer = async (store: string): Promise<Server> => {
  const weft = join(root, "packages", "server", "src", "weft.ts")
  const server = spawn(process.execPath, [weft, "serve", "--port", "0", "--http-port", "0", "--json"], {
    stdio: ["ignore", "pipe", "ignore"],
    env: { ...process.env, WEFT_STORE: store }
  })
  const [line] = (await once(createInterface(server.stdout), "line")) as [string]
  return { ...(JSON.parse(line) as { readonly url: string; readonly httpUrl: string }), server }
}

const people = DMap.make("people", {
  key: Schema.String,
  value: Schema.Struct({ city: Schema.String, visits: Schema.Int })
})
const stock = DMap.make("stock", { key: Schema.String, value: Schema.Int })
const orders = DCounter.make("orders")
const news = DTopic.make("news", { value: Schema.String })
const inbox = DQueue.make("inbox", { value: Schema.String })
const mails = DJobs.make("mails", {
  value: Schema.Struct({ to: Schema.String, subject: Schema.String }),
  retry: Schedule.recurs(0),
  keepCompleted: "1 hour"
})
const desk = StoreTupleSpace.make("desk", { tuple: Schema.Tuple([Schema.String, Schema.Int]) })

/** What many applications do: sell, send mails, hold locks, wait for work. */
const office = Effect.gen(function* () {
  yield* people.setMany(
    Array.from({ length: 400 }, (_, i) => [`person-${i}`, { city: i % 2 ? "Ulm" : "Bonn", visits: i }] as const)
  )
  yield* Effect.forEach([1, 2, 3, 4, 5, 6, 7, 8, 9], (i) =>
    mails.add({ to: `person-${i}@example.org`, subject: "Your order" })
  )
  yield* inbox.offerAll(["Hello", "A question"])
  yield* news.publish("Open until eight")
  yield* desk.out(["result", 1])
  yield* Effect.forkChild(
    mails.worker(({ to }) => (to.includes("7") ? Effect.fail("mailbox full") : Effect.sleep("2 seconds")))
  )
  yield* Effect.forkChild(desk.take(["job", TupleSpace.any]))
  yield* Effect.forkChild(desk.take([TupleSpace.any, 7]))
  const hold = (lock: Lock.Lock<Lock.Path, Store>) => Effect.forkChild(lock.withLock(Effect.never))
  yield* hold(Lock.write("/reports/2026"))
  yield* hold(Lock.read("/reports/2025", "/users"))
  yield* Effect.sleep("1 second")
  yield* hold(Lock.write("/reports"))
})

/** Sells the same things as all other shops, so their commits conflict. Three sellers pause after each sale. */
const shop = Effect.gen(function* () {
  const sell = Effect.gen(function* () {
    const item = yield* Random.choice(["apples", "bread", "cheese", "milk"])
    const left = yield* stock.getOrSet(item, () => 1000)
    yield* stock.set(item, left - 1)
    yield* orders.increment
  })
  const seller = Effect.forever(
    Effect.andThen(Effect.ignore(Tx.transactWith(sell, { label: "sell" })), Effect.sleep("20 millis"))
  )
  yield* Effect.all([seller, seller, seller], { concurrency: "unbounded", discard: true })
})

const folder = process.argv[2] ?? join(tmpdir(), "weft-screenshots")

const names = ["a", "b", "c"]

const startServers = async (directory: string) => {
  const ports = await Promise.all(names.map(() => freePort()))
  const members = names.map((name, i) => `${name}=127.0.0.1:${ports[i]}`).join(",")
  return Promise.all(names.map((id) => startServer(`raft://${members}?id=${id}&path=${join(directory, `${id}.raft`)}`)))
}

const looks = [
  { name: "desktop-light", viewport: { width: 1280, height: 900 }, colorScheme: "light" },
  { name: "desktop-dark", viewport: { width: 1280, height: 900 }, colorScheme: "dark" },
  { name: "phone-light", viewport: { width: 390, height: 844 }, colorScheme: "light" },
  { name: "phone-dark", viewport: { width: 390, height: 844 }, colorScheme: "dark" }
] as const

const views = ["overview", "data/people", "data/mails/dead", "locks", "tuples"]

/** Photographs all views. Returns what is wrong. */
const photograph = async (browser: Browser, url: string): Promise<ReadonlyArray<string>> => {
  const wrong: Array<string> = []
  for (const { name, ...look } of looks) {
    const page = await browser.newPage(look)
    page.on("pageerror", (error) => wrong.push(`${name}: ${String(error)}`))
    await page.goto(url)
    await page.waitForSelector(".tile", { timeout: 60_000 })
    for (const view of views) {
      await page.goto(`${url}/#${view}`)
      await page.waitForSelector("main .card", { timeout: 60_000 })
      await sleep(1_000)
      if ((await page.locator("main > .empty").count()) > 0) wrong.push(`${name}: ${view} shows nothing`)
      if (view === "overview" && (await page.getByText("Slow transactions").count()) === 0)
        wrong.push(`${name}: no slow transactions`)
      await page.screenshot({ path: join(folder, `page-${name}-${view.replaceAll("/", "-")}.png`) })
    }
    await page.close()
  }
  return wrong
}

const directory = mkdtempSync(join(tmpdir(), "weft-page-"))
mkdirSync(folder, { recursive: true })
const servers = await startServers(directory)
const browser = await chromium.launch({ executablePath: "/usr/bin/chromium", args: ["--no-sandbox"] })
try {
  const url = `weft://${servers.map(({ url }) => url.slice("weft://".length)).join(",")}`
  const clients = [Effect.andThen(office, shop), shop, shop].map((program) =>
    Effect.provide(program, Store.layer(RemoteStore.layer({ url })))
  )
  const working = Effect.runFork(Effect.all(clients, { concurrency: "unbounded" }))
  await sleep(15_000)
  servers[2]!.server.kill("SIGKILL")
  await sleep(8_000)
  const wrong = await photograph(browser, servers[0]!.httpUrl)
  await Effect.runPromise(Fiber.interrupt(working))
  for (const each of wrong) console.log(`WRONG ${each}`)
  console.log(`${looks.length * views.length} pictures in ${folder}, ${wrong.length} problems`)
  process.exitCode = wrong.length === 0 ? 0 : 1
} finally {
  await browser.close()
  for (const { server } of servers) server.kill("SIGKILL")
  rmSync(directory, { recursive: true, force: true })
}
