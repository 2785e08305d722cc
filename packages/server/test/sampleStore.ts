/**
 * Records a store with something of every kind: `node packages/server/test/sampleStore.ts file OUTPUT.txt`. Keep the
 * recordings of each release, so that `sampleStore.processes.test.ts` can show that later versions still open them.
 */
import { spawnSync } from "node:child_process"
import * as fs from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { DatabaseSync } from "node:sqlite"
import * as zlib from "node:zlib"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as Persistence from "effect/persistence/Persistence"
import {
  DBytes,
  DCounter,
  DDoc,
  DJobs,
  DList,
  DMap,
  DPriorityQueue,
  DQueue,
  DRef,
  DSet,
  DTopic,
  Sessions,
  Store,
  Tx
} from "@weft/domain"
import * as Coordination from "@weft/domain/Coordination"
import * as Lock from "@weft/domain/Lock"
import * as FileBackend from "@weft/backends/FileBackend"
import * as RaftBackend from "@weft/backends/RaftBackend"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { any } from "@weft/tuplespace/TupleSpace"
import * as WeftPersistence from "@weft/domain/effect/WeftPersistence"

export const users = DMap.indexed("users", {
  key: Schema.String,
  value: Schema.Struct({ email: Schema.String, age: Schema.Int }),
  indexes: {
    email: { key: Schema.String, of: ({ email }) => [email], unique: true },
    age: { key: Schema.Int, of: ({ age }) => [age] }
  }
})
export const tags = DSet.make("tags", { value: Schema.String })
export const songs = DList.make("songs", { value: Schema.String })
export const visits = DCounter.make("visits")
export const title = DRef.make("title", { value: Schema.String, initial: "none" })
export const profile = DDoc.make("profile", {
  value: Schema.Struct({ name: Schema.String, born: Schema.Date }),
  initial: { name: "", born: new Date(0) }
})
export const settings = DDoc.make("settings", {
  value: Schema.Struct({ theme: Schema.Struct({ dark: Schema.Boolean, size: Schema.Int }) }),
  initial: { theme: { dark: false, size: 12 } }
})
export const picture = DBytes.make("picture")
export const news = DTopic.make("news", { value: Schema.String, timeToLive: Duration.infinity })
export const alarms = DPriorityQueue.make("alarms", { value: Schema.String, first: "highest" })
export const orders = DQueue.make("orders", { value: Schema.Int, capacity: 100 })
export const letters = DQueue.make("letters", { value: Schema.String, maxDeliveries: 1, timeToLive: "10 seconds" })
export const tasks = DJobs.make("tasks", { value: Schema.Int, result: Schema.Int, keepCompleted: Duration.infinity })
export const reports = Lock.write("/reports")
export const nightly = Coordination.mutex("nightly")
export const calls = Coordination.semaphore("calls", { permits: 1 }).take()
export const space = StoreTupleSpace.make("space", { tuple: Schema.Tuple([Schema.String, Schema.Int]) })

/**
 * Other processes wait this long after the recording process has died. A shorter lease would be lost when the disk
 * stalls.
 */
export const lease = "5 seconds"

/** The stores that have their data in one file. */
export const layers = {
  file: (path: string) => Store.layer(FileBackend.layer({ path })),
  raft: (path: string) => Store.layer(RaftBackend.layer({ id: "a", path }))
}
export type Kind = keyof typeof layers

/** A long key of a result. */
export const prompt = "why? ".repeat(200)
export const results = Effect.flatMap(Persistence.BackingPersistence, ({ make }) => make("answers")).pipe(
  Effect.provide(WeftPersistence.layerBacking())
)

const fill = Effect.gen(function* () {
  yield* users.set("ada", { email: "ada@example.org", age: 36 })
  yield* users.set("bob", { email: "bob@example.org", age: 7 })
  yield* tags.addMany(["b", "a"])
  yield* songs.appendAll(["one", "two", "three"])
  yield* visits.add(41)
  yield* title.set("Desk")
  yield* profile.at("born").set(new Date(1_000))
  yield* settings.at("theme").at("size").set(14)
  yield* picture.append(new Uint8Array([1, 2, 3]))
  const reader = yield* news.subscribe("reader")
  yield* news.publishAll(["first", "second"])
  yield* Tx.transact(reader.take)
  yield* alarms.offer("smoke", { priority: 1 })
  yield* alarms.offer("fire", { priority: 9 })
  yield* letters.offer("hello")
  yield* Effect.ignore(letters.process(() => Effect.fail("no such address")))
  yield* orders.offerAll([1, 2, 3])
  yield* tasks.add(6)
  yield* tasks.process((n) => Effect.succeed(n * 7))
  yield* tasks.add(7)
  for (const n of [1, 2]) yield* space.out(["task", n])
  yield* (yield* results).set(prompt, { answer: 42 }, undefined)
})

/** Acquires one resource of each kind, and dies while holding them. */
const hold = Effect.gen(function* () {
  yield* orders.takeLeased
  yield* reports.scoped
  yield* nightly.scoped
  yield* calls.scoped
  yield* space.takeLeased(["task", any])
  yield* Effect.forkScoped(tasks.worker(() => Effect.never))
  yield* Tx.transact(Effect.flatMap(tasks.counts, ({ active }) => Tx.check(active === 1)))
  process.kill(process.pid, "SIGKILL")
})

if (process.argv[1] === import.meta.filename) {
  const [, , kind, to, path] = process.argv as [string, string, Kind, string, string?]
  if (path !== undefined) {
    await Effect.andThen(fill, hold).pipe(
      Effect.scoped,
      Effect.provide(layers[kind](path)),
      Effect.provideService(Sessions.Lease, lease),
      Effect.runPromise
    )
  }
  const directory = fs.mkdtempSync(join(tmpdir(), "weft-sample-"))
  const made = join(directory, "store")
  spawnSync(process.execPath, [import.meta.filename, kind, to, made], { stdio: "inherit" })
  const database = new DatabaseSync(made)
  // Moves what is in the write-ahead log into the file.
  database.exec("PRAGMA wal_checkpoint(TRUNCATE)")
  database.close()
  fs.writeFileSync(to, zlib.gzipSync(fs.readFileSync(made)).toString("base64"))
  fs.rmSync(directory, { recursive: true })
}
