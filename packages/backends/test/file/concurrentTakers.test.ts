/** Concurrent consumers of a queue share commits on a file store. */
import * as path from "node:path"
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import { Store } from "@weft/domain/Store"
import * as ConcurrentTakers from "@weft/domain/test/internal/ConcurrentTakers"
import * as FileBackend from "../../src/FileBackend.ts"
import { memoryDirectory } from "./support.ts"

for (const fibers of [64, 1024]) {
  it.live(`${fibers} consumers on a file share commits, and almost no take is retried`, () =>
    Effect.scoped(
      Effect.gen(function* () {
        const file = path.join(yield* memoryDirectory, "crowd.weft")
        const rounds = fibers === 64 ? 16 : 2
        const cost = yield* Effect.provide(
          ConcurrentTakers.measureTakes(fibers, rounds),
          Store.layer(FileBackend.layer({ path: file }))
        )
        assert.isAtMost(cost.attemptsPerItem, 1.05)
        // The very first take has no others to share a commit with, and is sent immediately.
        assert.isAtLeast(cost.transactionsPerCommit, (fibers * rounds) / (rounds + 1))
      })
    )
  )
}
