/** The billing service of the latest release is upgraded under load, one process at a time, and its servers first. */
import { spawn } from "node:child_process"
import { once } from "node:events"
import { join } from "node:path"
import { Effect } from "effect"
import { expect, it, type TestContext } from "vitest"
import { Backends } from "@weft/backends"
import { Store } from "@weft/domain"
import { hangMillis } from "@weft/domain/test/timeouts"
import { invoices, paidCents } from "../../apps/billing/src/data.ts"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { freePort } from "../../packages/backends/test/services/kit.ts"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { longQueueTime } from "../../packages/server/test/support/longQueueTime.ts"
import { commandOf, current, latest, type Release, under, withoutHistory } from "./Release.ts"
import { siteOf } from "./scenarios.ts"

const customers = 4
/** So many invoices are issued between two replacements, besides those that are issued during one. */
const invoicesPerStage = 100

const soon = <A>(look: () => A) => expect.poll(look, { timeout: hangMillis })
const sum = (numbers: ReadonlyArray<number>) => numbers.reduce((a, b) => a + b, 0)
const ascending = (numbers: ReadonlyArray<number>) => numbers.toSorted((a, b) => a - b)

/** Two servers, an instance of the service on each of them, and a third directly on the store. */
const deployment = async ({ onTestFinished }: TestContext, store: string) => {
  const outputs: Array<{ text: string }> = []
  /** Returns how to stop the process gracefully. */
  const run = async (
    release: Release,
    args: ReadonlyArray<string>,
    variables: Record<string, string>,
    ready: RegExp
  ) => {
    const child = spawn(process.execPath, args, under(release, variables))
    const [closed, output] = [once(child, "close"), { text: "" }]
    outputs.push(output)
    for (const stream of [child.stdout, child.stderr]) stream.on("data", (text) => (output.text += text))
    onTestFinished(() => void child.kill("SIGKILL"))
    await soon(() => ready.test(output.text) || child.exitCode !== null).toBe(true)
    expect(output.text).toMatch(ready)
    return async () => {
      child.kill()
      await closed
    }
  }
  const ports = await Promise.all([freePort(), freePort()])
  const server = (port: number) => (release: Release) => {
    const limits = ["--max-queue-time", `${longQueueTime.maxQueueTime}ms`, "--failover-timeout", "30s"]
    return run(
      release,
      [commandOf(release), "serve", "--port", `${port}`, "--json", ...limits],
      { WEFT_STORE: store },
      /^\{/m
    )
  }
  /** As a load balancer does, this sends no request to an instance that is being replaced. */
  const instances = new Map<number, Set<Promise<unknown>>>()
  const instance = (url: string) => async (release: Release) => {
    const port = await freePort()
    const variables = { WEFT_STORE: url, PORT: `${port}`, API_TOKEN: "staff" }
    const stop = await run(release, [join(release.folder(), "apps/billing/src/main.ts")], variables, /Listening on/)
    const requests = new Set<Promise<unknown>>()
    instances.set(port, requests)
    return async () => {
      instances.delete(port)
      await Promise.allSettled(requests)
      await stop()
    }
  }
  let sent = 0
  const post = (path: string, body: object) => {
    const [port, requests] = [...instances][sent++ % instances.size]!
    const headers = { "content-type": "application/json", authorization: "Bearer staff", connection: "close" }
    const request = fetch(`http://127.0.0.1:${port}${path}`, { method: "POST", headers, body: JSON.stringify(body) })
    const done = request.then(async (response) => expect(response.status, await response.text()).toBe(200))
    requests.add(done)
    return done
  }
  const through = (order: ReadonlyArray<number>) => `weft://${order.map((port) => `127.0.0.1:${port}`).join(",")}`
  return {
    servers: ports.map(server),
    services: [through(ports), through(ports.toReversed()), store].map(instance),
    post,
    /** The sums in all lines of the logs that begin so, in cents. */
    logged: (beginning: string) =>
      outputs.flatMap(({ text }) =>
        Array.from(text.matchAll(new RegExp(`${beginning} \\$(\\d+)\\.(\\d\\d)`, "g")), (match) =>
          Number(match[1]! + match[2])
        )
      )
  }
}

const upgrade = async (test: TestContext, store: string) => {
  const { logged, post, servers, services } = await deployment(test, store)
  const stops = await Promise.all(servers.map((start) => start(latest)))
  stops.push(...(await Promise.all(services.map((start) => start(latest)))))
  for (let id = 1; id <= customers; id++) await post("/customers", { name: `Ada ${id}`, email: `${id}@example.org` })

  // Each invoice has a sum of its own, by which the logs name it.
  const issued: Array<number> = []
  let isUpgraded = false
  const load = Promise.all(
    Array.from({ length: customers }, async (_, i) => {
      while (!isUpgraded) {
        for (let n = 0; n < 3; n++)
          await post(`/customers/${i + 1}/invoices`, { cents: issued.push(issued.length + 1) })
        await post(`/customers/${i + 1}/collect`, {})
        // The workers must keep up, however slow the machine is.
        await soon(() => issued.length - logged("charge customer \\d+:").length).toBeLessThan(invoicesPerStage)
      }
    })
  )
  const stage = async () => {
    const goal = issued.length + invoicesPerStage
    await soon(() => issued.length).toBeGreaterThan(goal)
  }
  const replaceAll = async () => {
    for (const [i, start] of [...servers, ...services].entries()) {
      await stage()
      await stops[i]!()
      stops[i] = await start(current)
    }
    await stage()
  }
  await Promise.all([load, replaceAll().finally(() => (isUpgraded = true))])

  await soon(() => sum(logged("We have received"))).toBeGreaterThanOrEqual(sum(issued))
  await soon(() => logged("Invoice \\d+ for").length).toBeGreaterThanOrEqual(issued.length)
  for (const stop of stops.toReversed()) await stop()
  const [stored, booked] = await Effect.runPromise(
    Effect.provide(Effect.all([invoices.values(), paidCents.get]), Store.layer(Backends.layer(store)))
  )
  expect(ascending(stored.filter(({ status }) => status === "paid").map(({ cents }) => cents))).toEqual(issued)
  expect(ascending(logged("charge customer \\d+:"))).toEqual(issued)
  expect(ascending(logged("Invoice \\d+ for"))).toEqual(issued)
  expect([booked, sum(logged("We have received"))]).toEqual([sum(issued), sum(issued)])
  console.log(`${issued.length} invoices were each stored, mailed, charged and booked once`)
}

describeUnless(withoutHistory(), `the billing service is upgraded from ${latest.name}`, () => {
  it("on a file", (test) => upgrade(test, `${siteOf(test).prefix}billing`))
  onPostgres("on PostgreSQL", ({ address }) => it("with one schema", (test) => upgrade(test, address())))
})
