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

onRedis("the read cache", ({ fresh }) => {
  const openTwo = Effect.suspend(() => {
    const options = fresh()
    return Effect.all([open(options), open(options)])
  })

  it.live("a process caches its own writes without a read", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const [one] = yield* openTwo
        yield* one.set("a", "1")
        assert.strictEqual(cached(one, "a"), "1")
        yield* one.commit({ _tag: "Delete", key: "a" })
        assert.isUndefined(cached(one, "a"))
      })
    )
  )

  it.live("a commit's response evicts only the keys that another process has changed meanwhile", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const [one, other] = yield* openTwo
        yield* one.set("a", "1")
        yield* one.set("c", "3")
        const base = yield* one.version
        yield* other.set("a", "2")
        // No read in between, which would update the cache first.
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
