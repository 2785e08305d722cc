/** What the client does for years while nothing changes in the store. No server is needed. */
import { assert, it } from "vitest"
import { Health } from "../../src/internal/redis/connections/Health.ts"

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
