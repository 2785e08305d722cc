/** The size of the write-ahead log. While it grows, each sync takes longer. */
import * as fs from "node:fs"
import * as path from "node:path"
import { DatabaseSync } from "node:sqlite"
import { Worker } from "node:worker_threads"
import { assert, describe, it } from "@effect/vitest"
import { Effect } from "effect"
import * as MachineLimits from "@weft/domain/core/commits/Limits"
import * as Version from "@weft/domain/core/commits/Version"
import { Database } from "../../src/internal/file/Database.ts"
import { FileStore } from "../../src/internal/file/FileStore.ts"
import { client, memoryDirectory, value } from "./support.ts"

const pageBytes = 4096
const walPages = 100

const open = (file: string, walPages: number): FileStore =>
  new FileStore(new Database({ path: file, journal: "wal", pageBytes, walPages, version: Version.none }), {
    limits: MachineLimits.make({}),
    cacheBytes: 1e6,
    maxLogBytes: 1e8,
    flushCells: 1e6
  })

/** Commits until the write-ahead log is shorter than before, or gives up after this many commits. */
const isTruncatedWithin = (store: FileStore, commits: number): boolean => {
  const { request } = client(undefined as never)
  let longest = 0
  for (let i = 0; i < commits; i++) {
    store.commit([[request([{ _tag: "Set", key: "a", value: value("x") }])]])
    if (store.database.isCheckpointDue) store.database.checkpoint()
    const { size } = fs.statSync(`${store.database.path}-wal`)
    if (size < longest) return true
    longest = size
  }
  return false
}

/** A thread with two connections that read alternately, so that there is always a reader. */
const overlappingReaders = `
  const { workerData, parentPort } = require("node:worker_threads")
  const { DatabaseSync } = require("node:sqlite")
  const pause = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2)
  const begin = (db) => db.exec("BEGIN; SELECT count(*) FROM batches")
  let [one, other] = [0, 1].map(() => new DatabaseSync(workerData, { timeout: 1000 }))
  begin(one)
  parentPort.postMessage("reads")
  for (;;) {
    pause()
    begin(other)
    pause()
    one.exec("ROLLBACK")
    ;[one, other] = [other, one]
  }
`

describe("the write-ahead log", () => {
  for (const bytes of [10, 1000, 20_000]) {
    it.live(`a checkpoint runs after walPages pages of all processes together, with values of ${bytes} bytes`, () =>
      Effect.scoped(
        Effect.map(memoryDirectory, (directory) => {
          const file = path.join(directory, "desk.weft")
          const { request } = client(undefined as never)
          const stores = Array.from({ length: 4 }, () => open(file, walPages))
          for (let i = 0; i < 600; i++) {
            const store = stores[i % stores.length]!
            store.commit([[request([{ _tag: "Set", key: "a", value: value("x".repeat(bytes)) }])]])
            if (store.database.isCheckpointDue) store.database.checkpoint()
          }
          const pages = fs.statSync(`${file}-wal`).size / pageBytes
          for (const store of stores) store.close()
          assert.isAbove(pages, walPages / 2)
          assert.isBelow(pages, walPages * 2)
        })
      )
    )
  }
  it.live("is truncated after a long read has let it grow", () =>
    Effect.scoped(
      Effect.map(memoryDirectory, (directory) => {
        const store = open(path.join(directory, "desk.weft"), 10)
        const reader = new DatabaseSync(store.database.path)
        reader.exec("BEGIN; SELECT count(*) FROM batches")
        assert.isFalse(isTruncatedWithin(store, 300))
        reader.close()
        assert.isTrue(isTruncatedWithin(store, 300))
        store.close()
      })
    )
  )

  it.live("does not grow forever while reads of other processes overlap", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const store = open(path.join(yield* memoryDirectory, "desk.weft"), 10)
        const worker = new Worker(overlappingReaders, { eval: true, workerData: store.database.path })
        yield* Effect.promise(() => new Promise((go) => worker.once("message", go)))
        const isCut = isTruncatedWithin(store, 20_000)
        yield* Effect.promise(() => worker.terminate())
        store.close()
        assert.isTrue(isCut)
      })
    )
  )
})
