/** An open file store stops if its files are removed, replaced or corrupted from outside. */
import * as fs from "node:fs"
import * as path from "node:path"
import { DatabaseSync } from "node:sqlite"
import { assert } from "@effect/vitest"
import { Context, Effect, Fiber, Layer, Schema } from "effect"
import { DQueue, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { inDirectory, using } from "./inDirectory.ts"
import { client } from "./support.ts"

const ways: ReadonlyArray<readonly [what: string, (file: string) => void]> = [
  ["the file is removed", (file) => fs.renameSync(file, `${file}.away`)],
  [
    "the file is replaced",
    (file) => {
      fs.copyFileSync(file, `${file}.copy`)
      fs.renameSync(`${file}.copy`, file)
    }
  ],
  ["the write-ahead log is removed", (file) => fs.rmSync(`${file}-wal`)],
  [
    "the write-ahead log is replaced",
    (file) => {
      fs.renameSync(`${file}-wal`, `${file}-wal.away`)
      fs.copyFileSync(`${file}-wal.away`, `${file}-wal`)
    }
  ],
  ["the directory is moved away", (file) => fs.renameSync(path.dirname(file), `${path.dirname(file)}.away`)],
  [
    "the directory is replaced",
    (file) => {
      const directory = path.dirname(file)
      fs.renameSync(directory, `${directory}.away`)
      fs.cpSync(`${directory}.away`, directory, { recursive: true })
    }
  ]
]

// After a second without changes in the directory, the store no longer checks each file.
for (const quietMillis of [0, 1100]) {
  inDirectory(
    `the store stops when its files are removed or replaced after ${quietMillis} ms, and acknowledges nothing more`,
    (file) =>
      Effect.forEach(
        ways,
        ([what, change]) => {
          const directory = path.join(path.dirname(file), what)
          fs.mkdirSync(directory)
          const storeFile = path.join(directory, "desk.weft")
          return using(storeFile, (backend) =>
            Effect.gen(function* () {
              yield* Effect.sleep(quietMillis)
              yield* client(backend).set("x", "1")
              change(storeFile)
              const exit = yield* Effect.exit(client(backend).set("x", "2"))
              assert.match(String(exit), /Closed.*removed/, what)
            })
          )
        },
        { concurrency: "unbounded", discard: true }
      )
  )
}

const addCorruptedCommit = (file: string): void => {
  const other = new DatabaseSync(file)
  other.exec(
    "INSERT INTO batches SELECT seq + 1, version, commits, bytesBefore, flushedTo, endOfStep, sum + 1, body FROM batches ORDER BY seq DESC LIMIT 1"
  )
  other.close()
}

for (const [what, stop] of [
  ["its file was removed", fs.rmSync],
  ["another process has written what it cannot read", addCorruptedCommit]
] as const) {
  inDirectory(`when the store stops because ${what}, a waiting take fails`, (file) =>
    using(file, (backend) =>
      Effect.gen(function* () {
        const queue = DQueue.make("queue", { value: Schema.String })
        const store = yield* Layer.build(Store.layer(Layer.succeed(Backend, backend)))
        const error = yield* Effect.forkChild(Effect.flip(Effect.provide(queue.take, store)))
        while (Context.get(store, Store).engine.stats.waits === 0) yield* Effect.sleep(1)
        stop(file)
        assert.match((yield* Fiber.join(error)).message, /has stopped/)
      }).pipe(Effect.scoped)
    )
  )
}
