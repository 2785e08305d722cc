/**
 * `migrate` runs concurrently with a writer and is killed three times. In the end every value has the new Schema, and
 * no update is lost. The default run has 2,000 entries. `WEFT_SCALE=full` has 1,000,000, or `WEFT_ENTRIES`, and prints
 * the writer's latency on a quiet store and during the migration.
 */
import { fork, type ChildProcess } from "node:child_process"
import * as path from "node:path"
import { assert, it } from "@effect/vitest"
import { Effect, Stream } from "effect"
import { type Migrations, Store } from "@weft/domain"
import { chooseSeed } from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import * as FileBackend from "../../../src/FileBackend.ts"
import { directory, memoryDirectory } from "../support.ts"
import { after, before, type WriterMessage, type Writes } from "./migrateWorker.ts"

const count = isFullScale ? Number(process.env["WEFT_ENTRIES"] ?? 1_000_000) : 2_000
const seed = chooseSeed()
const replay = `replay: WEFT_SEED=${seed}`

const start = (...args: ReadonlyArray<string>) =>
  Effect.acquireRelease(
    Effect.sync(() =>
      fork(path.join(import.meta.dirname, "migrateWorker.ts"), args, { stdio: ["ignore", "ignore", "inherit", "ipc"] })
    ),
    (child) =>
      Effect.callback<void>((resume) => {
        child.once("exit", () => resume(Effect.void))
        if (!child.kill("SIGKILL")) resume(Effect.void)
      })
  )

/** Waits for the first message that `isWanted`. */
const receive = <A>(child: ChildProcess, isWanted: (message: A) => boolean) =>
  Effect.callback<A>((resume) => {
    const onMessage = (message: A) => isWanted(message) && resume(Effect.succeed(message))
    child.on("message", onMessage)
    child.once("exit", (code) => resume(Effect.die(`a process ended with code ${code}; ${replay}`)))
  })

const ask = (writer: ChildProcess, message: WriterMessage) =>
  Effect.suspend(() => {
    writer.send(message)
    return receive<Writes>(writer, () => true)
  })

type Progress = Migrations.MigrateProgress & { readonly isDone?: true }

/** Runs `migrate` in a process, and kills that at the first report that `isEnough`. */
const migrateUntil = (file: string, isEnough: (progress: Progress) => boolean) =>
  Effect.scoped(Effect.flatMap(start(file, "migrate"), (child) => receive(child, isEnough)))

const latencyOf = ({ millis }: Writes): string => {
  const sorted = millis.toSorted((a, b) => a - b)
  const at = (share: number) => `${sorted[Math.floor((sorted.length - 1) * share)]!.toFixed(2)} ms`
  return `p99 ${at(0.99)} (p50 ${at(0.5)}, p99.9 ${at(0.999)}, max ${at(1)}, ${sorted.length} writes)`
}

it.live(
  `migrate of ${count} entries, killed three times, loses no update of a concurrent writer`,
  () =>
    Effect.gen(function* () {
      const file = path.join(yield* isFullScale ? directory : memoryDirectory, "prices.weft")
      // This process opens the store only before and after, so that only the writer and the migration use it meanwhile.
      const store = Effect.provide(Store.layer(FileBackend.layer({ path: file })))
      const fill = (from: number) =>
        before.setMany(Array.from({ length: Math.min(1_000, count - from) }, (_, i) => [from + i, { euros: from + i }]))
      const starts = Array.from({ length: Math.ceil(count / 1_000) }, (_, i) => i * 1_000)
      yield* store(Effect.forEach(starts, fill, { discard: true }))

      const writer = yield* start(file, "write", String(count), String(seed))
      const phase = (millis: number) => Effect.andThen(Effect.sleep(isFullScale ? millis : 0), ask(writer, "report"))
      const warmUp = yield* phase(3_000)
      const quiet = yield* phase(5_000)
      const startMillis = performance.now()
      for (let kill = 0; kill < 3; kill++) {
        yield* migrateUntil(file, ({ isDone, rewritten }) => isDone === true || rewritten >= count / 8)
      }
      const last = yield* migrateUntil(file, ({ isDone }) => isDone === true)
      const seconds = ((performance.now() - startMillis) / 1_000).toFixed(1)
      const busy = yield* ask(writer, "stop")
      assert.isAtMost(last.rewritten, count - 3 * (count / 8), "the last run did again what the others had done")
      if (isFullScale) {
        // The console of a test that passes is not shown.
        process.stdout.write(
          `writer on a quiet store: ${latencyOf(quiet)}\nwriter during migrate:   ${latencyOf(busy)}\n`
        )
        process.stdout.write(
          `migrate of ${count} entries took ${seconds} s, and its last run rewrote ${last.rewritten}\n`
        )
      }

      const updates = new Uint32Array(count)
      for (const { keys } of [warmUp, quiet, busy]) for (const key of keys) updates[key]!++
      let next = 0
      // Without the migration, an old value would fail.
      const compare = Stream.runForEach(after.stream(), (entry) =>
        Effect.sync(() => assert.deepEqual(entry, [next, { cents: next * 100, updates: updates[next++]! }], replay))
      )
      yield* store(compare)
      assert.equal(next, count)
    }).pipe(Effect.scoped),
  isFullScale ? 3_600_000 : undefined
)
