/** What a large file costs: opening and closing read little of it, and `compact` makes it small again. */
import * as fs from "node:fs"
import * as path from "node:path"
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Option, Schema, Stream } from "effect"
import { DMap, Store } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
import type { Write } from "@weft/domain/core/commits/Commit"
import { epochOf } from "@weft/domain/core/commits/Version"
import * as FileBackend from "../../src/FileBackend.ts"
import * as FileMaintenance from "../../src/internal/file/maintenance/FileMaintenance.ts"
import { describeUnless } from "../services/describeUnless.ts"
import { using } from "./inDirectory.ts"
import { client, contents, memoryDirectory, value } from "./support.ts"

const withFile = (name: string, body: (file: string) => Effect.Effect<void, unknown>) =>
  it.live(name, () => Effect.flatMap(memoryDirectory, (dir) => body(path.join(dir, "desk.weft"))))

const text = "x".repeat(900)
const set = (n: number): Write => ({ _tag: "Set", key: `k${n}`, value: value(text) })
const upTo = (length: number): Array<number> => Array.from({ length }, (_, i) => i)
const versionOf = (backend: Backend["Service"]) =>
  Effect.map(backend.read({ keys: [], ranges: [] }), ({ version }) => version)

/** Linux counts the bytes that each thread reads. */
const counters = "/proc/thread-self/io"
const bytesRead = (): number => Number(/^rchar: (\d+)/m.exec(fs.readFileSync(counters, "utf8"))![1])

describeUnless(fs.existsSync(counters) ? undefined : "needs Linux", "a get reads under 2 MB of a file", () => {
  const notes = DMap.make("notes", { key: Schema.Int, value: Schema.String })
  const setAll = (from: number, count: number) => notes.setMany(upTo(count).map((n) => [from + n, text]))
  const histories = {
    "that was bulk-loaded": Effect.forEach(upTo(20), (i) => setAll(1000 * i, 1000)),
    "whose log has many small rows": Effect.forEach(upTo(5000), () => setAll(0, 2)),
    "whose log has large rows": Effect.forEach(upTo(60), () => setAll(0, 160))
  }
  for (const [name, history] of Object.entries(histories)) {
    withFile(name, (file) =>
      Effect.gen(function* () {
        const store = Store.layer(FileBackend.layer({ path: file }))
        yield* Effect.provide(history, store)
        assert.isAbove(fs.statSync(file).size, 16e6)
        for (const program of [notes.get(1), Effect.andThen(notes.set(1, text), notes.get(1))]) {
          const before = bytesRead()
          assert.deepStrictEqual(yield* Effect.provide(program, store), Option.some(text))
          assert.isBelow(bytesRead() - before, 2e6)
        }
      })
    )
  }
})

withFile("a reopened store knows the outcomes, commits and epochs of log rows that it has not loaded", (file) =>
  Effect.gen(function* () {
    const old = client({ commit: () => Effect.succeed([]) }).request([{ _tag: "Add", key: "sum", delta: 1 }])
    const { epochBounds, start } = yield* using(file, (backend) =>
      Effect.gen(function* () {
        yield* backend.commit([old])
        for (let i = 0; i < 3; i++) yield* backend.raiseEpoch!(yield* versionOf(backend))
        const base = yield* versionOf(backend)
        const { request } = client(backend)
        for (let i = 0; i < 1000; i++) yield* backend.commit([{ ...request([set(0)]), base }])
        return { epochBounds: backend.location!().epochBounds, start: base }
      })
    )
    assert.strictEqual(epochOf(start), 3)
    yield* using(file, (backend) =>
      Effect.gen(function* () {
        assert.deepStrictEqual(backend.location!().epochBounds, epochBounds)
        const first = yield* Stream.runHead(backend.changes({ from: start + 7, values: true }))
        assert.deepInclude(Option.getOrThrow(first), { _tag: "Commit", version: start + 8 })
        // The log has no row for a rejection.
        const { commit, request } = client(backend)
        const base = yield* versionOf(backend)
        const rejected = { ...request([set(1)]), base, reads: [{ key: "k1", version: base + 1 }] }
        assert.strictEqual((yield* backend.commit([rejected]))[0]!._tag, "Conflict")
        assert.deepStrictEqual(yield* backend.commit([old]), [{ _tag: "Committed", version: 1 }])
        assert.strictEqual((yield* backend.commit([{ ...rejected, reads: [] }]))[0]!._tag, "Conflict")
        assert.strictEqual((yield* commit([set(1)]))._tag, "TooOld")
      })
    )
  })
)

for (const journal of ["wal", "rollback"] as const) {
  withFile(`compact frees the space of deleted cells, with a concurrent writer: ${journal}`, (file) =>
    Effect.gen(function* () {
      const options = { path: file, journal }
      const backend = yield* FileBackend.make(options)
      const { request } = client(backend)
      const commit = (writes: ReadonlyArray<Write>) =>
        Effect.flatMap(versionOf(backend), (base) => backend.commit([{ ...request(writes), base }]))
      const keys = upTo(10_000)
      yield* commit(keys.map(set))
      yield* commit(keys.filter((n) => n % 10 > 0).map((n) => ({ _tag: "Delete", key: `k${n}` })))
      const expected = yield* contents(backend)
      const compacting = yield* Effect.forkChild(FileMaintenance.compact(options))
      for (let n = 0; compacting.pollUnsafe() === undefined; n++) {
        const key = `k${(n * 7919) % 100}`
        yield* commit([{ _tag: "Set", key, value: value((expected[key] = `${n}`)) }])
        yield* Effect.sleep(1)
      }
      yield* Fiber.join(compacting)
      assert.isBelow(fs.statSync(file).size, 1.4 * 1000 * text.length)
      assert.deepStrictEqual(yield* contents(backend), expected)
      assert.deepStrictEqual(yield* Effect.scoped(Effect.flatMap(FileBackend.make(options), contents)), expected)
      const first = yield* Stream.runHead(backend.changes({ from: 0, values: true }))
      assert.deepInclude(Option.getOrThrow(first), { _tag: "Gap", reason: "trimmed" })
      assert.deepStrictEqual((yield* FileMaintenance.integrity(options)).corruptions, [])
    }).pipe(Effect.scoped)
  )
}
