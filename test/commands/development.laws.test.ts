/**
 * Features for development, on real Redis and PostgreSQL: temporary stores, `reset`, and that a command with a mistyped
 * address creates no store.
 */
import { existsSync } from "node:fs"
import { join } from "node:path"
import { it } from "@effect/vitest"
import { Effect, Schema } from "effect"
import { expect } from "vitest"
import * as Backends from "@weft/backends/Backends"
import { DJobs, DMap, Migrations, Tx } from "@weft/domain"
import { epochOf } from "@weft/domain/core/commits/Version"
import { isFullScale } from "@weft/domain/testing/scale"
import { longLeaseStore } from "@weft/domain/test/timeouts"
import { temporaryDirectory } from "../../packages/backends/test/services/kit.ts"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { onRedis } from "../../packages/backends/test/services/onRedis.ts"
import { runWeft } from "../../packages/server/test/support/runWeft.ts"

const users = DMap.make("users", { key: Schema.String, value: Schema.Int })
const mails = DJobs.make("mails", { value: Schema.Int, result: Schema.Int })

const commandsCreateNothing = (address: () => string) =>
  it("only commands that fill a store create it, and reset empties it", async () => {
    const [store, file] = [address(), join(temporaryDirectory("backup"), "backup")]
    const weft = runWeft({ WEFT_STORE: store })
    const mistyped = runWeft({
      WEFT_STORE: `${store.replace(/[?&]namespace=\w+/, "")}${store.includes("?namespace") ? "?" : "&"}namespace=mistyped`
    })
    const refused = { exitCode: 1, errors: expect.stringContaining("does not exist") }
    expect(await weft("list")).toMatchObject(refused)
    expect(await weft("set", "users", "ada", "1", "--create")).toMatchObject({ exitCode: 0 })
    // If one of these commands created the store, the next would succeed.
    for (const command of [["backup", file], ["problems"], ["reset", "--yes"], ["list"]])
      expect(await mistyped(...command)).toMatchObject(refused)
    expect(existsSync(file)).toBe(false)
    expect(await weft("backup", file)).toMatchObject({ exitCode: 0 })
    expect(await mistyped("restore", file)).toMatchObject({ exitCode: 0 })
    expect(await weft("reset")).toMatchObject({ exitCode: 1, errors: expect.stringContaining("--yes") })
    expect(await weft("reset", "--yes", "--json")).toMatchObject({
      printed: expect.stringContaining('{"collections":["users"]}')
    })
    expect(await weft("list")).toMatchObject({ exitCode: 0, errors: expect.stringContaining("no collections") })
    expect(await mistyped("get", "users", "ada")).toMatchObject({ printed: expect.stringMatching(/^1$/m) })
  })

onRedis("commands on Redis", ({ address }) => commandsCreateNothing(address))

onPostgres("development on PostgreSQL", ({ address, server, url }) => {
  commandsCreateNothing(address)

  it("a command that only reads creates no schema", async () => {
    await runWeft({ WEFT_STORE: `${url()}?weftSchema=mistyped` })("list")
    expect(await server().ask("select from pg_namespace where nspname = 'mistyped'")).toEqual([])
  })

  it.live("each opening with temporary=true gets a store of its own, and leaves no row", () =>
    Effect.gen(function* () {
      const store = longLeaseStore(Backends.layer(`${url()}?temporary=true`))
      const test = (n: number) => Effect.provide(Effect.andThen(users.set(`${n}`, n), users.values()), store)
      expect(yield* Effect.forEach([1, 2, 3], test, { concurrency: 3 })).toEqual([[1], [2], [3]])
      const rows = "select from weft.stores union all select from weft.cells union all select from weft.log"
      expect(yield* Effect.promise(() => server().ask(rows))).toEqual([])
    })
  )

  it.live("a reset removes the jobs that SQL has added", () => {
    const ask = (sql: string) => Effect.promise(() => server().ask(sql))
    return Effect.gen(function* () {
      yield* ask("select queued.add_job('mails', '1')")
      yield* Migrations.reset()
      expect(yield* ask("select from queued.inbox")).toEqual([])
    }).pipe(Effect.provide(longLeaseStore(Backends.layer(`${url()}?weftSchema=queued`))))
  })

  it.live("repeated resets empty the store without using up epochs, while a worker runs", () =>
    Effect.gen(function* () {
      const epoch = Effect.map(Tx.versioned(users.size), ({ version }) => epochOf(version))
      const first = yield* epoch
      yield* Effect.forkChild(mails.worker(Effect.succeed))
      for (let test = isFullScale ? 2000 : 10; test > 0; test--) {
        yield* users.set(`${test}`, test)
        expect(yield* users.values()).toEqual([test])
        expect(yield* Effect.flatMap(mails.add(test, { id: "same" }), mails.awaitResult)).toBe(test)
        yield* Migrations.reset()
      }
      expect(yield* epoch).toBe(first)
    }).pipe(Effect.provide(longLeaseStore(Backends.layer(address()))))
  )
})
