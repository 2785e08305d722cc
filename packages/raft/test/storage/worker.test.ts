/**
 * Tests the SQLite log storage and its worker thread: writes share a sync, the event loop continues, a dead thread is a
 * typed failure.
 */
import { execFile } from "node:child_process"
import * as fs from "node:fs"
import * as path from "node:path"
import { fileURLToPath } from "node:url"
import { promisify } from "node:util"
import { Effect, Result } from "effect"
import { afterEach, beforeEach, expect, it } from "vitest"
import { type LogStorage, LogStorageFactory } from "../../src/LogStorage.ts"
import { layer } from "../../src/SqliteLogStorage.ts"
import { openInline, openWorker } from "../../src/storage/openSqliteLog.ts"
import {
  adopt,
  close,
  entries,
  entry,
  fails,
  persist,
  sameEntries,
  snapshot,
  stageChunks,
  persistWork
} from "../../testing/logStorage/support.ts"
import { hookedPorts, removeDirectory, temporaryDirectory } from "../support/sqliteLog.ts"

let directory = ""
let file = ""
beforeEach(() => {
  directory = temporaryDirectory()
  file = path.join(directory, "log")
})
afterEach(() => removeDirectory(directory))

const persistMany = (log: LogStorage, from: number, count: number): Promise<ReadonlyArray<unknown>> =>
  Promise.allSettled(Array.from({ length: count }, (_, at) => persist(log, { entries: [entry(from + at)] })))

it("of many writes in flight, only the invalid ones are refused", async () => {
  const log = await openWorker({ path: file })
  const calls = [
    persist(log, { entries: entries(1, 2) }),
    persist(log, { entries: entries(9, 9) }).catch(() => "refused"),
    persist(log, { entries: entries(3, 4) }),
    persist(log, { truncateFrom: 3, entries: entries(3, 3, 2) }),
    persist(log, { entries: entries(3, 3) }).catch(() => "refused"),
    persist(log, { entries: entries(4, 4, 2) })
  ]
  expect(await Promise.all(calls)).toEqual([undefined, "refused", undefined, undefined, "refused", undefined])
  await close(log)
  const again = openInline({ path: file })
  sameEntries(again.restored.entries, [...entries(1, 2), ...entries(3, 4, 2)])
  await close(again)
})

it("writes in flight together share a transaction", async () => {
  const log = await openWorker({ path: file })
  await persistMany(log, 1, 500)
  await close(log)
  const again = openInline({ path: file })
  expect(again.restored.entries.length).toBe(500)
  await close(again)
  // Each transaction uses one number, and the head has the last one.
  const { DatabaseSync } = await import("node:sqlite")
  const database = new DatabaseSync(file)
  const body = database.prepare("SELECT body FROM head").get()!["body"] as Uint8Array
  database.close()
  const head = JSON.parse(Buffer.from(body).toString("utf8", 0, body.length - 4))
  expect(head.seq).toBeLessThan(400)
})

it("the caller may reuse its bytes when the call returns", async () => {
  const log = await openWorker({ path: file })
  const data = Buffer.from("payload")
  const call = persist(log, { entries: [{ ...entry(1), data }] })
  data.fill(0)
  await call
  await close(log)
  const again = openInline({ path: file })
  expect(Buffer.from(again.restored.entries[0]!.data).toString()).toBe("payload")
  await close(again)
})

it("as a service, the log is opened and closed with the scope", async () => {
  const write = Effect.gen(function* () {
    const { open } = yield* LogStorageFactory
    const log = yield* open
    yield* Effect.promise(() => persist(log, { entries: entries(1, 3) }))
    const twice = yield* Effect.flip(open)
    return [log.restored.entries.length, twice.reason._tag]
  })
  const run = () => Effect.runPromise(write.pipe(Effect.scoped, Effect.provide(layer({ path: file }))))
  expect(await run()).toEqual([0, "AlreadyOpen"])
  const again = await openWorker({ path: file })
  expect(again.restored.entries.length).toBe(3)
  await close(again)
})

it("closing the log times out if the disk hangs", async () => {
  const script = (name: string) => fileURLToPath(new URL(name, import.meta.url))
  const args = [
    "--no-warnings",
    "--import",
    script("../support/hangingLog.ts"),
    script("../support/hungDiskWorker.ts"),
    file
  ]
  const { stdout } = await promisify(execFile)(process.execPath, args, {
    env: { ...process.env, WEFT_HANG: `${file}.hangs` }
  })
  expect(stdout).toMatch(/\bdisk\b.* 50 ms.*\n(.*\n)*given up\nanswered\n$/)
  const again = await openWorker({ path: file })
  expect(again.restored.entries.length).toBe(1)
  await close(again)
})

it("a log that cannot be opened is a typed failure of the service", async () => {
  const missing = path.join(directory, "no", "such", "log")
  await fails(openWorker({ path: missing }), "IoFailed")
  await fails(
    Promise.resolve().then(() => openInline({ path: missing })),
    "IoFailed"
  )
})

it("a failed checkpoint is final: the next write fails", async () => {
  const ports = hookedPorts((sql) => {
    if (sql.includes("wal_checkpoint")) throw Object.assign(new Error("injected"), { errcode: 1034 })
  })
  const log = openInline({ path: file }, ports)
  await persist(log, { entries: Array.from({ length: 5 }, (_, at) => entry(at + 1, 1, 1 << 20)) })
  await fails(persist(log, { entries: [entry(6)] }), "IoFailed")
  await fails(persist(log, { entries: [entry(6)] }), "Ended")
  await close(log).catch(() => {})
})

it("a callback that throws does not prevent later callbacks", async () => {
  const log = openInline({ path: file })
  expect(() =>
    log.persist([persistWork({ entries: entries(1, 1) })], () => {
      throw new Error("the caller's bug")
    })
  ).toThrow("the caller's bug")
  let after: unknown
  log.persist([persistWork({ entries: entries(2, 2) })], (result) => (after = Result.isSuccess(result)))
  expect(after).toBe(true)
  await close(log)
})

it("new snapshots use the space of old ones, even if nothing else is written", async () => {
  const log = openInline({ path: file })
  await persist(log, { entries: entries(1, 30) })
  for (let index = 1; index <= 30; index++) {
    const made = snapshot(index, 1, 100_000)
    await stageChunks(log, "made", made, 10_000)
    await adopt(log, made.meta)
  }
  await close(log)
  expect(fs.statSync(file).size).toBeLessThan(600_000)
})
