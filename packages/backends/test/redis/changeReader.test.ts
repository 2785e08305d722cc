/** Streams of changes of a Redis store that are far behind. */
import { assert, it } from "@effect/vitest"
import { Effect, Stream } from "effect"
import { onRedis } from "../services/onRedis.ts"
import { open } from "./support.ts"

/** Commits in one batch, and batches. A change reader keeps fewer commits in memory than these are together. */
const size = 1000
const batches = 10

onRedis("a stream of changes", ({ fresh }) => {
  it.live("has all commits that the server keeps, however many small ones it reads at once", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const client = yield* open({ ...fresh(), limits: { recentCommits: 2 * size * batches } })
        const from = yield* client.version
        for (let i = 0; i < batches; i++) {
          const base = yield* client.version
          const requests = Array.from({ length: size }, () =>
            client.request(base, [{ _tag: "Add", key: "n", delta: 1 }])
          )
          yield* client.store.commit(requests)
        }
        const to = from + size * batches
        const seen = yield* client.store.changes({ from, values: false }).pipe(
          Stream.takeUntil((change) => (change._tag === "Gap" ? change.to : change.version) >= to),
          Stream.runFold(
            () => ({ version: from, gaps: 0 }),
            (sum, change) =>
              change._tag === "Commit" && change.version === sum.version + 1
                ? { ...sum, version: change.version }
                : { ...sum, gaps: sum.gaps + 1 }
          )
        )
        assert.deepStrictEqual(seen, { version: to, gaps: 0 })
      })
    )
  )
})
