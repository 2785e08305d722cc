/** Opens the stores that `sampleStore.ts` records. The process that used them was killed. */
import { execFileSync } from "node:child_process"
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import * as zlib from "node:zlib"
import { assert, describe, it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Stream from "effect/Stream"
import { Archive, Sessions, Tx } from "@weft/domain"
import { any } from "@weft/tuplespace/TupleSpace"
import * as Sample from "./sampleStore.ts"

const recorder = path.join(import.meta.dirname, "sampleStore.ts")

const checkContent = Effect.gen(function* () {
  const ada = ["ada", { email: "ada@example.org", age: 36 }] as const
  assert.deepEqual(yield* Sample.users.by.email.get("ada@example.org"), [ada])
  assert.deepEqual((yield* Sample.users.by.age.entries())[1], ada)
  assert.deepEqual(yield* Sample.tags.values(), ["a", "b"])
  assert.deepEqual(yield* Sample.songs.values(), ["one", "two", "three"])
  assert.equal(yield* Sample.visits.addAndGet(1), 42)
  assert.equal(yield* Sample.title.get, "Desk")
  assert.deepEqual(yield* Sample.profile.get, { name: "", born: new Date(1_000) })
  assert.deepEqual(yield* Sample.settings.get, { theme: { dark: false, size: 14 } })
  assert.deepEqual([...(yield* Sample.picture.read())], [1, 2, 3])
  assert.equal((yield* Tx.transact((yield* Sample.news.subscribe("reader")).take)).value, "second")
  assert.deepEqual(yield* Sample.alarms.takeN(2), ["fire", "smoke"])
  assert.deepEqual(yield* (yield* Sample.results).get(Sample.prompt), { answer: 42 })
  const [done] = yield* Sample.tasks.list("completed")
  assert.deepEqual([done?.value, done?.result], [Option.some(6), Option.some(42)])
})

/** The time to live of this letter is over. */
const checkDeadLetter = Effect.gen(function* () {
  const lines = yield* Stream.runCollect(Archive.export([Sample.letters]))
  assert.include(lines.join(""), '"isDead":true')
  assert.equal(yield* Sample.letters.reviveDeadLetters(), 1)
  assert.deepEqual(yield* Sample.letters.poll, Option.some("hello"))
})

/** Waits for everything that the process had. */
const checkReleased = Effect.gen(function* () {
  for (const lock of [Sample.reports, Sample.nightly, Sample.calls]) yield* lock.withLock(Effect.void)
  assert.deepEqual(yield* Sample.orders.takeN(3), [1, 2, 3])
  assert.deepEqual(yield* Sample.space.take(["task", 1]), ["task", 1])
  assert.deepEqual(yield* Sample.space.take(["task", any]), ["task", 2])
  assert.equal(yield* Sample.tasks.process((n) => Effect.succeed(n)), 7)
})

describe("a recorded store", () => {
  for (const [name, layer] of Object.entries(Sample.layers)) {
    it.live(`${name}: has all of its data, and releases what a dead process had`, () =>
      Effect.gen(function* () {
        const directory = yield* Effect.acquireRelease(
          Effect.sync(() => fs.mkdtempSync(path.join(os.tmpdir(), "weft-recorded-"))),
          (made) => Effect.sync(() => fs.rmSync(made, { recursive: true }))
        )
        const file = path.join(directory, "desk.weft")
        const recorded = path.join(directory, "recorded.txt")
        execFileSync(process.execPath, ["--no-warnings", recorder, name, recorded])
        const text = fs.readFileSync(recorded, "latin1")
        fs.writeFileSync(file, zlib.gunzipSync(Buffer.from(text, "base64")))
        yield* Effect.all([checkContent, checkDeadLetter, checkReleased], { discard: true }).pipe(
          Effect.provide(layer(file)),
          Effect.provideService(Sessions.Lease, Sample.lease)
        )
      }).pipe(Effect.scoped)
    )
  }
})
