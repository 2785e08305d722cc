/**
 * If SQLite fails a commit, for example because the disk is full, the file store must roll back its state in memory,
 * too.
 */
import * as path from "node:path"
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import type { CommitRequest, Reply, Write } from "@weft/domain/core/commits/Commit"
import * as Limits from "@weft/domain/core/commits/Limits"
import { Prng } from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import { Database } from "../../src/internal/file/Database.ts"
import { FileStore } from "../../src/internal/file/FileStore.ts"
import { Writer } from "../../src/internal/file/Writer.ts"
import { client, memoryDirectory, textOf, value } from "./support.ts"

/** Small, so that the store flushes, truncates its log and evicts clients all the time. */
const limits: Limits.Limits = { ...Limits.defaults, recentCommits: 20, clients: 4 }
const options = { limits, cacheBytes: 2000, maxLogBytes: 1e6, flushCells: 5 }

const steps = isFullScale ? 20_000 : 500

const keys = Array.from({ length: 12 }, (_, i) => `k${i}`)

const textsIn = (store: FileStore) =>
  new Map(
    store
      .read({ keys: [], ranges: [{ start: "", end: "\xff" }] })
      .ranges[0]!.map(({ cell, key }) => [key, textOf(cell.value)])
  )

it.live("random commits with many disk-full errors give correct results, without a reload of the log", () =>
  Effect.gen(function* () {
    const file = path.join(yield* memoryDirectory, "desk.weft")
    const open = () => new FileStore(new Database({ path: file, journal: "wal", pageBytes: 4096, version: 0 }), options)
    const store = open()
    store.commit([
      [client({ commit: () => Effect.succeed([]) }).request([{ _tag: "Set", key: "k", value: value("0") }])]
    ])
    const { database } = store
    const commit = database.commit.bind(database)
    let isFull = false
    database.commit = () => {
      if (isFull) throw Object.assign(new Error("database or disk is full"), { errcode: 13 })
      commit()
    }
    database.lastLogRow = () => assert.fail("the log was read again")
    const prng = new Prng(Number(process.env["WEFT_SEED"] ?? 4711))
    const expected = new Map<string, string | undefined>([["k", "0"]])
    const sequences = new Map<string, number>()
    let refusals = 0
    const request = (text: string): CommitRequest => {
      const client = `s${prng.below(6)}`
      const sequence = (sequences.get(client) ?? 0) + 1
      sequences.set(client, sequence)
      const write = (): Write => {
        const key = prng.pick(keys)
        return prng.below(3) === 0
          ? { _tag: "Delete", key }
          : { _tag: "Set", key, value: value(text.padEnd(prng.pick([0, 0, 0, 0, 5000]))) }
      }
      return {
        id: { client, sequence },
        resolvedBelow: 0,
        base: store.version,
        atMillis: 0,
        reads: [],
        ranges: [],
        writes: [write()]
      }
    }
    const tags = (replies: ReadonlyArray<ReadonlyArray<Reply>>) => replies.flat().map(({ _tag }) => _tag)
    for (let step = 0; step < steps; step++) {
      const where = `step ${step} (WEFT_SEED=${prng.seed})`
      const batches = Array.from({ length: 1 + prng.below(3) }, (_, i) => [request(`${step}.${i}`)])
      isFull = prng.below(2) === 0
      if (isFull) {
        const { version } = store
        try {
          store.commit(batches)
        } catch {
          refusals++
          database.rollback()
          assert.strictEqual(store.version, version, where)
        }
        isFull = false
        assert.deepStrictEqual(textsIn(store), expected, where)
      }
      // Batches that failed now take effect. Batches that had nothing to write get the same reply again.
      assert.isTrue(
        tags(store.commit(batches)).every((tag) => tag === "Committed"),
        where
      )
      for (const { writes } of batches.flat()) {
        const [write] = writes
        if (write?._tag === "Set") expected.set(write.key, textOf(write.value))
        else if (write?._tag === "Delete") expected.delete(write.key)
      }
      assert.deepStrictEqual(textsIn(store), expected, where)
      if (step % 100 === 0) {
        const other = open()
        assert.deepStrictEqual(textsIn(other), textsIn(store), where)
        other.close()
      }
    }
    assert.isAbove(refusals, steps / 4)
    store.close()
  }).pipe(Effect.scoped)
)

it.live("a deleted key stays deleted after a refused batch has deleted it and set it again", () =>
  Effect.gen(function* () {
    const file = path.join(yield* memoryDirectory, "desk.weft")
    const open = () => new FileStore(new Database({ path: file, journal: "wal", pageBytes: 4096, version: 0 }), options)
    const { request } = client({ commit: () => Effect.succeed([]) })
    const set = (text: string) => request([{ _tag: "Set", key: "k", value: value(text) }])
    const remove = () => request([{ _tag: "Delete", key: "k" }])
    const first = open()
    first.commit([[set("in the table")]])
    first.close()
    const store = open()
    store.commit([[set("in the log")]])
    const commit = store.database.commit.bind(store.database)
    store.database.commit = () => {
      store.database.commit = commit
      throw Object.assign(new Error("database or disk is full"), { errcode: 13 })
    }
    assert.throws(() => store.commit([[remove(), set("refused")]]), /full/)
    store.database.rollback()
    store.commit([[remove()]])
    assert.deepStrictEqual(textsIn(store), new Map())
    store.close()
  }).pipe(Effect.scoped)
)

it.live("a commit retries after SQLite's locking protocol error, which heavy lock contention can cause", () =>
  Effect.gen(function* () {
    const database = new Database({
      path: path.join(yield* memoryDirectory, "desk.weft"),
      journal: "wal",
      pageBytes: 4096,
      version: 0
    })
    const writer = new Writer(new FileStore(database, options), 250, () => {})
    const begin = database.beginImmediate.bind(database)
    let failures = 3
    database.beginImmediate = (isUnsynced) => {
      if (failures-- > 0) throw Object.assign(new Error("locking protocol"), { errcode: 15 })
      begin(isUnsynced)
    }
    assert.strictEqual((yield* client(writer).set("a", "1"))._tag, "Committed")
    yield* Effect.promise(() => writer.close())
  }).pipe(Effect.scoped)
)
