/** The read cache of a Redis store stays correct while another process writes. */
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import { onRedis } from "../services/onRedis.ts"
import { textOf } from "../file/support.ts"
import { type Client, open } from "./support.ts"

/** Returns the cached value of a key, or `unknown` if it is not cached. */
const cached = ({ store: { readCache } }: Client, key: string): string | undefined => {
  const cell = readCache!.version() >= 0 ? readCache!.cell(key) : "unknown"
  return cell === "unknown" ? cell : textOf(cell?.value)
}

onRedis("cells in memory", ({ fresh }) => {
  const two = Effect.suspend(() => {
    const options = fresh()
    return Effect.all([open(options), open(options)])
  })

  it.live("own commits are known without a read", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const [one] = yield* two
        yield* one.set("a", "1")
        assert.strictEqual(cached(one, "a"), "1")
        yield* one.commit({ _tag: "Delete", key: "a" })
        assert.isUndefined(cached(one, "a"))
      })
    )
  )

  it.live("a commit on top of those of another process evicts only the keys that the other changed", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const [one, other] = yield* two
        yield* one.set("a", "1")
        yield* one.set("c", "3")
        const base = yield* one.version
        yield* other.set("a", "2")
        // No read in between, from which it would learn.
        yield* one.store.commit([one.request(base, [{ _tag: "Delete", key: "b" }])])
        assert.strictEqual(cached(one, "a"), "unknown")
        assert.strictEqual(cached(one, "c"), "3")
        yield* one.version
        assert.strictEqual(cached(one, "a"), "unknown")
        assert.strictEqual(yield* one.get("a"), "2")
        assert.strictEqual(cached(one, "a"), "2")
      })
    )
  )
})
