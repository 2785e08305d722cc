/** Runs the lock suite on the file store. */
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import { afterAll, assert, describe, it } from "@effect/vitest"
import { Effect, Layer } from "effect"
import * as Lock from "@weft/domain/Lock"
import * as LockSuite from "@weft/domain/test/LockSuite"
import { provideStore } from "@weft/domain/test/internal/provideStore"
import * as FileBackend from "../../src/FileBackend.ts"
import { StoreCalls } from "@weft/domain/test/internal/StoreCalls"
import { longLeaseStore } from "@weft/domain/test/timeouts"

const directory = fs.mkdtempSync(path.join(os.tmpdir(), "weft-locks-"))
afterAll(() => fs.rmSync(directory, { recursive: true, force: true }))

const calls = new StoreCalls()
let files = 0
const layer = () => longLeaseStore(calls.counted(FileBackend.layer({ path: path.join(directory, `${files}.weft`) })))

LockSuite.suite("locks in a file", {
  settle: calls.settle,
  tree: (options) => {
    files++
    return provideStore(Lock.make(`tree ${files}`, options), layer())
  }
})

LockSuite.deadSessionSuite("a holder that was presumed dead, on a file", {
  processes: Effect.suspend(() => {
    files++
    // Two layers are two stores on the one file, as of two processes.
    return Effect.all([Layer.build(layer()), Layer.build(layer())])
  })
})

describe("waiters on a file", () => {
  it.live("64 waiting writers: a release wakes at most two", () =>
    Effect.suspend(() => {
      files++
      const tree = Lock.make("desk")
      const requests = Effect.map(tree.status, (all) => all.filter(({ path }) => path.length === 1).length)
      return LockSuite.wakeUpsPerRelease(tree.write("/a"), { writers: 64, requests }).pipe(
        Effect.map((woken) => {
          assert.strictEqual(woken.length, 64)
          assert.isAtMost(Math.max(...woken), 2)
        }),
        Effect.provide(layer())
      )
    })
  )
})
