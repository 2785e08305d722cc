/**
 * Runs the application of `docs/guide/tenants.md` on PostgreSQL in two processes, and kills one. The short form has 8
 * tenants, `WEFT_SCALE=full` has 1,000.
 */
import { fork } from "node:child_process"
import { once } from "node:events"
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { assert, it } from "@effect/vitest"
import { Effect, Layer, Schedule, Schema, Stream } from "effect"
import { SignJWT } from "jose"
import * as PostgresBackend from "@weft/backends/PostgresBackend"
import { DJobs, DMap, Store, Tenants, Tx } from "@weft/domain"
import { isFullScale } from "@weft/domain/testing/scale"
import { Api } from "@weft/server"
import * as BrowserClient from "@weft/server/BrowserClient"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { query } from "../../packages/backends/test/services/postgres.ts"
import { blocksOf } from "../../scripts/docs/blocks.ts"
import { root } from "../../scripts/files.ts"

const names = Array.from({ length: isFullScale ? 1_000 : 8 }, (_, index) => `t${index}`)
const secret = "known only to this test"

/** Maps the guide's durations to the shorter ones of this test. At full size, only the workflow's sleep differs. */
const shortened = { '"1 day"': '"5 seconds"', ...(!isFullScale && { '"2 minutes"': '"2 seconds"' }) }

/** Replaces the guide's last block: creates the given tenants, and sends its port to the parent. */
const main = `
await Effect.gen(function* () {
  yield* Effect.forEach(process.argv.slice(2), Orgs.create, { concurrency: 4 })
  process.on("disconnect", () => process.exit()).send((yield* HttpServer.HttpServer).address.port)
  yield* Effect.never
}).pipe(Effect.provide(server), Effect.runPromise)`

const writeProgram = Effect.gen(function* () {
  const guide = "docs/guide/tenants.md"
  let { code } = blocksOf(guide, readFileSync(join(root, guide), "utf8")).find((it) =>
    it.code.includes("const server =")
  )!
  for (const [long, short] of Object.entries(shortened)) {
    assert.lengthOf(code.split(long), 2, long)
    code = code.replace(long, short)
  }
  // Only a file inside the repository finds the packages.
  mkdirSync(join(root, "dist"), { recursive: true })
  const folder = mkdtempSync(join(root, "dist", "tenants-"))
  yield* Effect.addFinalizer(() => Effect.sync(() => rmSync(folder, { recursive: true })))
  writeFileSync(join(folder, "main.mts"), code + main)
  return join(folder, "main.mts")
})

const start = Effect.fnUntraced(function* (program: string, url: string, signUps: ReadonlyArray<string>) {
  const child = fork(program, signUps, { env: { ...process.env, DATABASE_URL: url, JWT_SECRET: secret, PORT: "0" } })
  const kill = Effect.sync(() => void child.kill("SIGKILL"))
  yield* Effect.addFinalizer(() => kill)
  const [port] = yield* Effect.promise(() => Promise.race([once(child, "message"), once(child, "exit")]))
  assert.isNull(child.exitCode)
  return { host: `127.0.0.1:${port}`, kill }
})

// What a browser client and an operator know of the application.
const Order = Schema.Struct({ item: Schema.String, isConfirmed: Schema.Boolean, isShipped: Schema.Boolean })
const orders = DMap.make("orders", { key: Schema.String, value: Order })
const confirmations = DJobs.make("confirmations", { value: Schema.String })
const api = {
  place: Api.fn("place", { payload: { id: Schema.String, item: Schema.String }, success: Schema.Void }),
  list: Api.query("list", { payload: {}, success: Schema.Array(Order) })
}
const shop = Api.remote(api)

/** A browser client at the path of `tenant`, whose user belongs to `own`. All tenants have a user of the same name. */
const asBrowserClient = (hosts: ReadonlyArray<string>, tenant: string, own = tenant) => {
  const token = new SignJWT().setProtectedHeader({ alg: "HS256" }).setAudience(own).setSubject("ada")
  const credentials = Effect.promise(() => token.setExpirationTime("1h").sign(new TextEncoder().encode(secret)))
  const urls = hosts.map((host) => `ws://${host}/${tenant}/weft`)
  return Effect.provide(BrowserClient.layer(api, urls, { credentials }))
}

/** All tenants use the same ids, so a shared store, engine or stored outcome would show. */
const place = (tenant: string, id: string) =>
  Effect.retry(shop.place({ id, item: `${id} of ${tenant}` }), {
    while: ({ reason }) => ["Unavailable", "CommitUnknown"].includes(reason._tag),
    schedule: Schedule.spaced(100)
  })

const forAll = <A, E, R>(each: (tenant: string, index: number) => Effect.Effect<A, E, R>) =>
  Effect.forEach(names, each, { concurrency: 4, discard: true })

/** At full size, all tenants place an order around the kill, but only some get the other checks, which cost more. */
const isSampled = (index: number) => !isFullScale || index % 25 === 0

const forSample = <A, E, R>(each: (tenant: string, index: number) => Effect.Effect<A, E, R>) =>
  forAll((tenant, index) => (isSampled(index) ? Effect.asVoid(each(tenant, index)) : Effect.void))

onPostgres("the guide's application for many tenants", ({ url }) => {
  const backendOf = (namespace: string) => PostgresBackend.layer({ url: url(), namespace })
  class Shared extends Store.named<Shared>()("shared") {}
  class Orgs extends Tenants.Service<Orgs>()("Orgs", {
    directory: Shared,
    backend: (tenant) => backendOf(`tenant-${tenant}`)
  }) {}
  const withoutWorkers = Layer.suspend(() => Layer.provideMerge(Orgs.layer, Shared.layer(backendOf("shared"))))

  it.live(
    "isolates tenants, and finishes the work of closed tenants after a kill",
    () =>
      Effect.gen(function* () {
        const program = yield* writeProgram
        const [doomed, survivor] = yield* Effect.all([start(program, url(), names), start(program, url(), [])], {
          concurrency: 2
        })

        // Each tenant writes in one process, and watches in the other.
        yield* forSample(
          Effect.fnUntraced(function* (tenant, index) {
            const [here, there] = index % 2 === 0 ? [doomed.host, survivor.host] : [survivor.host, doomed.host]
            const confirmed = shop.list.live({}).pipe(
              Stream.filter((all) => all.some((order) => order.isConfirmed)),
              Stream.take(1),
              Stream.runCollect
            )
            const [seen] = yield* Effect.all(
              [asBrowserClient([there], tenant)(confirmed), asBrowserClient([here], tenant)(place(tenant, "1"))],
              { concurrency: 2 }
            )
            assert.deepStrictEqual(
              seen.flat().map(({ item }) => item),
              [`1 of ${tenant}`]
            )

            const other = names[(index + 1) % names.length]!
            for (const call of [shop.list({}), shop.place({ id: "0", item: "forged" })]) {
              const { reason } = yield* Effect.flip(asBrowserClient([here], tenant, other)(Effect.asVoid(call)))
              assert.strictEqual(reason._tag, "Unauthenticated")
            }
          })
        )

        const { status } = yield* Effect.promise(() => fetch(`http://${survivor.host}/unknown/weft`))
        const stores = yield* Effect.promise(() => query(url(), "select name from weft.stores"))
        assert.deepStrictEqual([status, stores.length], [404, names.length + 1])

        // The process dies while it has calls, jobs and workflows. Browser clients continue in the other one.
        yield* forAll((tenant, index) =>
          asBrowserClient(
            [doomed.host, survivor.host],
            tenant
          )(Effect.andThen(place(tenant, "2"), index === names.length / 2 ? doomed.kill : Effect.void))
        )

        // No browser client connects from here on. This process has no workers, and its job is due after the workflows.
        const late = { item: "late", isConfirmed: false, isShipped: true }
        const addLate = Tx.transact(
          Effect.andThen(orders.set("3", late), confirmations.add("3", { delay: "8 seconds" }))
        )
        yield* forSample((tenant) => Effect.provide(addLate, Orgs.get(tenant)))
        const finished = Tx.transact(
          Effect.tap(orders.values(), (all) => Tx.check(all.every((order) => order.isConfirmed && order.isShipped)))
        )
        yield* forAll((tenant, index) =>
          Effect.map(Effect.provide(finished, Orgs.store(tenant)), (all) =>
            assert.deepStrictEqual(
              all.map(({ item }) => item),
              isSampled(index) ? [`1 of ${tenant}`, `2 of ${tenant}`, "late"] : [`2 of ${tenant}`]
            )
          )
        )
      }).pipe(Effect.provide(withoutWorkers)),
    isFullScale ? 3_600_000 : undefined
  )
})
