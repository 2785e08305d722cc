/** `weft backup` and `weft restore` as processes, on real servers. */
import { execFile, spawn, spawnSync } from "node:child_process"
import { once } from "node:events"
import * as fs from "node:fs"
import { join } from "node:path"
import { promisify } from "node:util"
import { Effect, Layer, Option, Schedule, Schema, Stream } from "effect"
import { expect, it } from "vitest"
import * as Backends from "@weft/backends/Backends"
import { DMap, Migrations, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { moves } from "@weft/domain/core/SystemKeys"
import * as RemoteStore from "@weft/server/RemoteStore"
import { isFullScale } from "@weft/domain/testing/scale"
import { onRedis } from "../../packages/backends/test/services/onRedis.ts"
import { checkSample } from "../../packages/server/test/sampleChecks.ts"
import { run } from "../../packages/server/test/support/served.ts"
import { directory, kill, threeServers } from "../../packages/server/test/support/serveProcess.ts"
import { accountCount, accounts } from "./backupWriter.ts"

const script = (path: string) => ["--no-warnings", join(import.meta.dirname, path)]
const program = script("../../packages/server/src/weft.ts")

/** Runs `weft`, and returns what it prints as JSON. Fails unless its exit code is 0. */
const weft = (...args: ReadonlyArray<string>) =>
  Effect.promise(async () => {
    const { stdout } = await promisify(execFile)(process.execPath, [...program, ...args, "--json"])
    return JSON.parse(stdout) as { readonly records: number; readonly checksum: string }
  })

const started = (args: ReadonlyArray<string>) =>
  Effect.acquireRelease(
    Effect.sync(() => spawn(process.execPath, args, { stdio: ["ignore", "pipe", "inherit"] })),
    kill
  )

const on = <A, E>(store: string, self: Effect.Effect<A, E, Store | Backend>) => {
  const backend = store.startsWith("weft:") ? RemoteStore.layer({ url: store }) : Backends.layer(store)
  return Effect.provide(self, Layer.merge(Store.layer(backend), backend))
}

/** The bytes of all keys and values, except the records of moves, which differ by location. */
const allCells = Effect.map(
  Effect.flatMap(Backend, (backend) => backend.read({ keys: [], ranges: [{ start: "", end: "\xff" }] })),
  ({ ranges }) =>
    ranges[0]!
      .filter(({ key }) => !key.startsWith(moves))
      .map(({ cell, key }) => [key, Buffer.from(cell.value.bytes).toString("hex")])
)

const Name = Schema.Struct({ first: Schema.String, last: Schema.String })
const names = DMap.make("names", { key: Schema.Int, value: Name })

const finishMigration = Effect.gen(function* () {
  yield* DMap.make("names", { key: Schema.Int, value: Schema.String }).set(1, "Ada Lovelace")
  const split = Migrations.migration(Schema.String, (name) => ({
    first: name.split(" ")[0]!,
    last: name.split(" ")[1]!
  }))
  yield* Migrations.migrate(DMap.make("names", { key: Schema.Int, value: Name, migrations: [split] }))
})

const fillAccounts = Effect.forEach(
  Array.from({ length: accountCount / 1_000 }, (_, i) => i * 1_000),
  (first) => accounts.setMany(Array.from({ length: 1_000 }, (_, i) => [first + i, 1] as const))
)

const sumOfAccounts = Stream.runFold(
  accounts.stream(),
  () => 0,
  (sum, [, balance]) => sum + balance
)

const timeout = isFullScale ? 1_800_000 : 900_000

onRedis("weft backup and weft restore", ({ address }) => {
  it("preserve every cell from a file to Redis, to three Raft servers, and to a file again", { timeout }, () =>
    run(
      Effect.gen(function* () {
        const here = yield* directory
        // The process that fills this store dies while it holds locks, a queue item, a tuple and a job.
        spawnSync(process.execPath, [
          ...script("../../packages/server/test/sampleStore.ts"),
          "file",
          "",
          join(here, "first")
        ])
        const first = `file:${join(here, "first")}`
        yield* on(first, finishMigration)
        yield* weft("backup", join(here, "held"), "--store", first)
        yield* weft("restore", join(here, "held"), "--store", first, "--replace")
        const cells = yield* on(first, allCells)
        expect(cells.length).toBeGreaterThan(50)
        const stores = [first, address(), yield* threeServers, `file:${join(here, "last")}`]
        for (const [i, to] of stores.slice(1).entries()) {
          const file = join(here, `${i}.backup`)
          const { checksum } = yield* weft("backup", file, "--store", stores[i]!)
          expect(yield* weft("restore", file, "--store", to)).toMatchObject({ checksum, records: cells.length })
          expect(yield* on(to, allCells)).toEqual(cells)
        }
        for (const store of stores.slice(1)) {
          yield* on(store, Effect.scoped(checkSample))
          // This process no longer has the migration.
          expect(yield* on(store, names.get(1))).toEqual(Option.some({ first: "Ada", last: "Lovelace" }))
        }
      })
    )
  )

  for (const kind of ["a file", "Redis"]) {
    it(`copy ${kind} while a process writes as fast as it can, and survive being killed`, { timeout }, () =>
      run(
        Effect.gen(function* () {
          const here = yield* directory
          const [file, store] = [join(here, "busy.backup"), kind === "Redis" ? address() : `file:${join(here, "busy")}`]
          yield* on(store, fillAccounts)
          const writer = yield* started([...script("backupWriter.ts"), store])
          yield* Effect.promise(() => once(writer.stdout, "data"))
          const killed = yield* started([...program, "backup", file, "--store", store])
          while (!fs.readdirSync(here).some((name) => name.startsWith("busy.backup"))) yield* Effect.sleep(1)
          yield* kill(killed)
          // On a busy machine, the backup may have ended before the signal. Then its file must be complete.
          if (!fs.existsSync(file)) yield* weft("backup", file, "--store", store)
          yield* kill(writer)
          expect(fs.readdirSync(here).join()).not.toContain(".part")

          const killedRestore = Effect.gen(function* () {
            const restore = yield* started([...script("killedRestoreWorker.ts"), store, file])
            expect(yield* Effect.promise(() => once(restore, "exit"))).toEqual([null, "SIGKILL"])
          }).pipe(Effect.scoped)
          const untilRefused = Effect.retry(Effect.flip(accounts.has(0)), Schedule.spaced(1))
          // This process has the map open when the restore begins.
          const [, , refusal] = yield* on(store, Effect.all([accounts.has(0), killedRestore, untilRefused]))
          expect(refusal.message).toContain("being restored")
          expect((yield* Effect.flip(on(store, accounts.size))).message).toContain("run it again")
          yield* weft("restore", file, "--store", store)
          expect(yield* on(store, sumOfAccounts)).toBe(accountCount)
          expect(yield* on(store, accounts.size)).toBeLessThan(accountCount)
        })
      )
    )
  }
})
