/** What the client does for years while nothing changes in the store. No server is needed. */
import { assert, it } from "vitest"
import { Reader } from "../../src/internal/shared/msgpack.ts"
import { ChangeReader, type ChangeSource } from "../../src/internal/redis/ChangeReader.ts"
import { Health } from "../../src/internal/redis/Health.ts"

const never = () => new Promise<never>(() => {})
const silent: ChangeSource = { readStream: never, awaitEntries: never, listen: never, stopListening: () => {} }

it("a stream that is interrupted while the store is quiet ends at once", async () => {
  const status = { history: "a", version: 5, kept: 0, isResent: false, rest: new Reader(Buffer.alloc(0)) }
  const changeReader = new ChangeReader(silent, () => Promise.resolve(status))
  const stop = new AbortController()
  const next = changeReader.next({ from: 5, values: false }, 5, stop.signal)
  setImmediate(() => stop.abort())
  assert.deepStrictEqual(await next, [])
  changeReader.close()
})

it("a server that cannot rewrite its file is not asked to do it again and again", async () => {
  let rewrites = 0
  let checks = 0
  const info = "aof_enabled:1\naof_last_write_status:ok\naof_last_bgrewrite_status:err\nconnected_slaves:0"
  await new Promise<void>((resolve) => {
    const askPrimary = async ([name, part]: ReadonlyArray<string>) => {
      if (name === "CONFIG") return "appendfsync always"
      if (name === "BGREWRITEAOF") rewrites++
      if (part === "persistence" && ++checks === 3) {
        health.close()
        resolve()
      }
      return info
    }
    const health = new Health(askPrimary)
    void health.start()
  })
  assert.strictEqual(rewrites, 1)
})
