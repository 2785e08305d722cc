/**
 * The file store's flush, which writes cells from the log to the table of blocks. Reads must see unflushed cells, and
 * the log must stay short without losing them.
 */
import * as path from "node:path"
import { DatabaseSync } from "node:sqlite"
import { assert, describe, it } from "@effect/vitest"
import { Effect } from "effect"
import type { Cell, Entry, Range } from "@weft/domain/core/commits/Commit"
import { Prng } from "@weft/domain/testing/Prng"
import * as FileBackend from "../../src/FileBackend.ts"
import { Block } from "../../src/internal/file/Block.ts"
import { Database } from "../../src/internal/file/Database.ts"
import { maxRowBytes, severityOf } from "../../src/internal/file/sqliteError.ts"
import { UnflushedCells } from "../../src/internal/file/UnflushedCells.ts"
import { client, contents, directory, value } from "./support.ts"

const inOrder = (cells: ReadonlyMap<string, Cell>, { end, limit, reverse, start }: Range): ReadonlyArray<Entry> => {
  const found = [...cells].filter(([key]) => key >= start && key < end).sort(([a], [b]) => (a < b ? -1 : 1))
  if (reverse === true) found.reverse()
  return found.slice(0, limit).map(([key, cell]) => ({ key, cell }))
}

describe("unflushed cells", () => {
  it("merged with the table, equal a model of the store after random writes, deletions and flushes", () => {
    const prng = new Prng(Number(process.env["WEFT_SEED"] ?? 4711))
    const store = new Map<string, Cell>()
    const table = new Map<string, Cell>()
    const unflushed = new UnflushedCells(12)
    let flushes = 0
    const key = () => `k${String(prng.below(20)).padStart(2, "0")}`
    for (let version = 1; version <= 20_000; version++) {
      const changed = key()
      const before = store.get(changed)
      const after = prng.below(3) === 0 ? undefined : { value: value(`${version}`), version }
      if (before === undefined && after === undefined) continue
      if (after === undefined) store.delete(changed)
      else store.set(changed, after)
      if (unflushed.apply({ key: changed, before, after })) {
        assert.isTrue(table.delete(changed), "a missing row was to be deleted")
      }
      if (unflushed.isStepDue(0)) {
        flushes++
        for (const { cell, key } of unflushed.entries()) table.set(key, cell)
        unflushed.clear()
      }
      const [a, b] = [key(), key()].sort() as [string, string]
      const range = { start: a, end: `${b}~`, limit: prng.pick([undefined, 0, 1, 2, 5]), reverse: prng.below(2) === 0 }
      const where = `version ${version} (WEFT_SEED=${prng.seed})`
      assert.deepStrictEqual(
        unflushed.range(range, (rows) => inOrder(table, rows)),
        inOrder(store, range),
        where
      )
      const whole = { start: "", end: "~" }
      assert.strictEqual(unflushed.notInTable + table.size, inOrder(store, whole).length, where)
    }
    assert.isAbove(flushes, 100)
  })

  const inDirectory = (name: string, body: (file: string) => Effect.Effect<void, unknown>) =>
    it.live(name, () => Effect.scoped(Effect.flatMap(directory, (dir) => body(path.join(dir, "desk.weft")))))

  const rows = (file: string, sql: string): ReadonlyArray<unknown> => {
    const db = new DatabaseSync(file, { readOnly: true })
    try {
      return db
        .prepare(sql)
        .all()
        .map((row) => Object.values(row)[0])
    } finally {
      db.close()
    }
  }

  const keysInTable = (file: string) =>
    rows(file, "SELECT body FROM blocks ORDER BY start")
      .flatMap((body) => new Block(body as Uint8Array).entries())
      .map(({ key }) => key)

  inDirectory("a Set reaches the table only with the flush, but a Delete reaches it immediately", (file) =>
    Effect.scoped(
      Effect.gen(function* () {
        const { commit, set } = client(yield* FileBackend.make({ path: file, flushCells: 3 }))
        const table = () => keysInTable(file)
        for (const key of ["a", "b", "c"]) yield* set(key, "1")
        assert.deepStrictEqual(table(), [])
        yield* set("d", "1")
        assert.deepStrictEqual(table(), ["a", "b"])
        yield* set("d", "2")
        assert.deepStrictEqual(table(), ["a", "b", "c", "d"])
        yield* set("a", "2")
        yield* commit([{ _tag: "Delete", key: "a" }])
        yield* commit([{ _tag: "Delete", key: "b" }])
        assert.deepStrictEqual(table(), ["c", "d"])
      })
    )
  )

  inDirectory("a key that was read as absent is found once this process or another has flushed it", (file) =>
    Effect.scoped(
      Effect.gen(function* () {
        const here = yield* FileBackend.make({ path: file, flushCells: 3 })
        const there = yield* FileBackend.make({ path: file, flushCells: 3 })
        for (const [key, writer] of [
          ["a", here],
          ["b", there]
        ] as const) {
          const isPresent = Effect.map(here.read({ keys: [key], ranges: [] }), ({ cells }) => cells[0] !== undefined)
          assert.isFalse(yield* isPresent)
          const { set } = client(writer)
          for (const suffix of ["", ..."1234567"]) yield* set(key + suffix, "1")
          assert.include(keysInTable(file), key)
          assert.isTrue(yield* isPresent)
        }
      })
    )
  )

  inDirectory("a deletion deletes the row that another process has flushed", (file) =>
    Effect.scoped(
      Effect.gen(function* () {
        const here = client(yield* FileBackend.make({ path: file, flushCells: 3 }))
        const there = client(yield* FileBackend.make({ path: file, flushCells: 3 }))
        yield* here.set("a", "1")
        // The fourth cell makes the other process flush.
        for (const key of ["b", "c", "d"]) yield* there.set(key, "1")
        yield* here.commit([{ _tag: "Delete", key: "a" }])
        assert.notInclude(keysInTable(file), "a")
        assert.include(keysInTable(file), "b")
      })
    )
  )

  inDirectory("a flush is incremental, and a process that opens the file meanwhile continues it", (file) =>
    Effect.scoped(
      Effect.gen(function* () {
        const open = Effect.map(FileBackend.make({ path: file, flushCells: 64 }), (backend) => client(backend))
        const keys = Array.from({ length: 65 }, (_, i) => `k${100 + i}`)
        const first = yield* open
        yield* first.commit(keys.slice(1).map((key) => ({ _tag: "Set", key, value: value("1") })))
        const flushedTo = () => rows(file, "SELECT flushedTo FROM batches ORDER BY seq").at(-1)
        const writers = [first]
        for (let step = 1; step <= 16; step++) {
          if (step % 5 === 0) writers.push(yield* open)
          yield* writers[step % 5 === 0 ? writers.length - 1 : step % writers.length]!.set("k100", `${step}`)
          assert.deepStrictEqual(keysInTable(file), keys.slice(0, 4 * step))
          assert.strictEqual(flushedTo(), 1)
        }
        yield* first.set("k100", "last")
        assert.deepStrictEqual(keysInTable(file), keys)
        assert.isAbove(flushedTo() as number, 1)
      })
    )
  )

  inDirectory("closing the store flushes all cells", (file) =>
    Effect.gen(function* () {
      yield* Effect.scoped(Effect.flatMap(FileBackend.make({ path: file }), (backend) => client(backend).set("a", "1")))
      assert.deepStrictEqual(keysInTable(file), ["a"])
    })
  )

  inDirectory("the log stays short even if each process commits only once", (file) =>
    Effect.gen(function* () {
      for (let i = 0; i < 20; i++)
        yield* Effect.scoped(
          Effect.flatMap(FileBackend.make({ path: file, limits: { recentCommits: 5 } }), (backend) =>
            client(backend).set("a", `${i}`)
          )
        )
      assert.isBelow(rows(file, "SELECT count(*) FROM batches")[0] as number, 20)
    })
  )

  inDirectory("the log does not exceed maxLogBytes by more than one commit, however large the commits are", (file) =>
    Effect.scoped(
      Effect.gen(function* () {
        const { set } = client(yield* FileBackend.make({ path: file, maxLogBytes: 100_000 }))
        for (let i = 0; i < 40; i++) yield* set("a", "x".repeat(5000))
        assert.isBelow(rows(file, "SELECT sum(length(body)) FROM batches")[0] as number, 111_000)
      })
    )
  )

  inDirectory("a log row above maxRowBytes is refused with LimitExceeded, which is not fatal", (file) =>
    Effect.sync(() => {
      const database = new Database({ path: file, journal: "wal", pageBytes: 4096, version: 0 })
      try {
        // The memory of this array is never touched, so it costs nothing.
        database.appendLog({
          seq: 2,
          version: 1,
          commits: 1,
          bytesBefore: 0,
          flushedTo: 1,
          body: new Uint8Array(maxRowBytes + 1)
        })
        assert.fail("it was taken")
      } catch (error) {
        assert.match(String(error), /LimitExceeded.*maxRowBytes/)
        assert.strictEqual(severityOf(error), "refused")
      } finally {
        database.close()
      }
    })
  )

  inDirectory("unflushed rows stay in the log, even beyond its limits", (file) =>
    Effect.gen(function* () {
      const limits = { recentCommits: 10 }
      const first = FileBackend.make({ path: file, limits })
      yield* Effect.scoped(
        Effect.gen(function* () {
          const backend = yield* first
          yield* client(backend).set("early", "1")
          const { set } = client(backend)
          yield* Effect.forEach(
            Array.from({ length: 600 }, (_, n) => n),
            (n) => set("late", String(n))
          )
          // Another process reads the log of the first one, of which some rows are deleted by now.
          assert.isBelow(rows(file, "SELECT count(*) FROM batches")[0] as number, 600)
          const found = yield* Effect.scoped(Effect.flatMap(FileBackend.make({ path: file, limits }), contents))
          assert.deepStrictEqual(found, { early: "1", late: "599" })
        })
      )
    })
  )
})
