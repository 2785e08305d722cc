/**
 * A map gets an index and a migration while the old release keeps writing. The index backfill and the migration are
 * each killed once. In the end no write is lost, and each index equals the data.
 *
 * The short form has 2,000 entries. `WEFT_SCALE=full` has 500,000, or `WEFT_ENTRIES`. It also prints the time of each phase.
 * And it limits the longest write and the memory of each process, so it needs a quiet machine.
 */
import { type ChildProcess, fork } from "node:child_process"
import { rmSync } from "node:fs"
import { join } from "node:path"
import { isDeepStrictEqual } from "node:util"
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Stream } from "effect"
import * as Backends from "@weft/backends/Backends"
import { DMap, Migrations, Store } from "@weft/domain"
import { chooseSeed } from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import { temporaryDirectory } from "../../packages/backends/test/services/kit.ts"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { keyOf, newRelease, recordOf, up } from "./releases.ts"
import type { Report, Task } from "./worker.ts"

const count = isFullScale ? Number(process.env["WEFT_ENTRIES"] ?? 500_000) : 2_000
const seed = chooseSeed()
const replay = `replay: WEFT_SEED=${seed}`
const timeoutMillis = isFullScale ? 3_600_000 : undefined

/**
 * A worker's live heap is below 50 MB. But on a machine with much memory, V8 may leave up to 150 MB of garbage in
 * addition, if it happens to allocate some literal in its old generation. The peak is then 550 MB instead of 420. With
 * this limit V8 collects in time, as it does in a small container. A process that keeps too much alive ends with an
 * error.
 */
const heapLimit = "--max-old-space-size=128"

const start = (task: Task) =>
  Effect.acquireRelease(
    Effect.sync(() =>
      fork(join(import.meta.dirname, "worker.ts"), [JSON.stringify(task)], {
        execArgv: [...process.execArgv, heapLimit],
        stdio: ["ignore", "ignore", "inherit", "ipc"]
      })
    ),
    (child) =>
      Effect.callback<void>((resume) => {
        child.once("exit", () => resume(Effect.void))
        if (!child.kill("SIGKILL")) resume(Effect.void)
      })
  )

const nextMessage = <A>(child: ChildProcess) =>
  Effect.callback<A>((resume) => {
    child.once("message", (message) => resume(Effect.succeed(message as A)))
    child.once("exit", (code) => resume(Effect.die(`a process ended with code ${code}; ${replay}`)))
  })

/**
 * Compares the map with the writes, and each index with the map. This release no longer has the migration, so reading
 * an unmigrated value fails.
 */
const compare = Effect.fnUntraced(function* (writes: Report["writes"]) {
  const packages = newRelease(4)
  const revisions = new Map([...Array.from({ length: count }, (_, id) => [id, 0] as const), ...writes])
  const expected = [...revisions].filter(([, revision]) => revision !== null).sort(([a], [b]) => a - b)
  const cells = { sha256: Array<string>(), section: Array<string>(), maintainer: Array<string>() }
  yield* Stream.runForEach(Stream.zipWithIndex(packages.stream()), ([[key, record], i]) =>
    Effect.sync(() => {
      const [id, revision] = expected[i]!
      const written = [keyOf(id), up(recordOf(id, revision!))]
      // `deepEqual` explains a difference, but is much slower.
      if (!isDeepStrictEqual([key, record], written)) assert.deepEqual([key, record], written, replay)
      cells.sha256.push(`${record.sha256}\0${key}`)
      cells.section.push(`${record.section}\0${String(record.size).padStart(5, "0")}\0${key}`)
      cells.maintainer.push(`${record.maintainer}\0${key}`)
    })
  )
  for (const name of ["sha256", "section", "maintainer"] as const) {
    const keys = yield* packages.by[name].keys()
    assert.equal(keys.length, expected.length, `${name}; ${replay}`)
    const isSame = cells[name].sort().every((cell, i) => cell.endsWith(`\0${keys[i]}`))
    assert.isTrue(isSame, `${name}; ${replay}`)
  }
  assert.lengthOf(yield* DMap.storedIndexes(packages), 3)
  assert.deepEqual(yield* Migrations.check([packages], { maxIndexEntries: 2_000 }), [])
})

const deploy = Effect.fnUntraced(function* (address: string) {
  const began = Date.now()
  const secondsUntil = (millis: number) => Math.round((millis - began) / 1_000)
  // The console of a test that passes is not shown.
  const print = (line: string) => isFullScale && process.stdout.write(`after ${secondsUntil(Date.now())} s: ${line}\n`)
  const peaks = new Map<string, number>()
  const record = (what: string, { peakMegabytes }: Report) => {
    peaks.set(what, peakMegabytes)
    print(`${what}, ${Math.round(peakMegabytes)} MB`)
  }
  const run = Effect.fnUntraced(function* (role: Task["role"], stopAt?: number) {
    const child = yield* start({ role, address, count, seed, ...(stopAt && { stopAt }) })
    record(stopAt ? `${role} until the kill` : role, yield* nextMessage<Report>(child))
  }, Effect.scoped)
  yield* run("load")
  // The initial load is only setup, so its memory is not checked.
  peaks.clear()
  const writer = yield* start({ role: "write", address, count, seed })
  yield* nextMessage(writer)
  const recordWriter = (report: Report) => {
    const { endMillis, millis } = report.longest
    const longest = `the longest took ${Math.round(millis)} ms, after ${secondsUntil(endMillis)} s`
    record(`${report.writes.length} writes until the fence (${longest})`, report)
    return report
  }
  const written = yield* Effect.forkChild(Effect.map(nextMessage<Report>(writer), recordWriter), {
    startImmediately: true
  })
  for (const role of ["build", "migrate"] as const) {
    yield* run(role, Math.floor(count / 2))
    assert.isUndefined(written.pollUnsafe(), "the writer has stopped before its fence")
    yield* run(role)
  }
  const { longest, writes } = yield* Fiber.join(written)
  yield* Effect.provide(compare(writes), Store.layer(Backends.layer(address)))
  print("each index equals the data")
  if (!isFullScale) return
  assert.isBelow(longest.millis, 1_000)
  for (const [what, peak] of peaks) assert.isBelow(peak, 500, what)
}, Effect.scoped)

const name = `a map of ${count} entries gets an index and a migration during writes`

it.live(
  `${name}, on a file`,
  ({ onTestFinished }) => {
    const directory = temporaryDirectory("large-map", !isFullScale)
    onTestFinished(() => rmSync(directory, { recursive: true, force: true }))
    return deploy(`file:${join(directory, "store.weft")}`)
  },
  timeoutMillis
)

onPostgres("on PostgreSQL", ({ address }) => void it.live(name, () => deploy(address()), timeoutMillis))
