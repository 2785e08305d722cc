/** A Redis server that lacks what a store needs, as some hosted ones do, is refused when the store opens. */
import { createClient } from "redis"
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import { describeUnless } from "../services/describeUnless.ts"
import { withoutRedis } from "../services/redis.ts"
import { open, serverOf } from "./support.ts"

describeUnless(withoutRedis(), "a restricted Redis server", () => {
  it.live.each([
    ["INFO hidden", "unknown command 'INFO'"],
    ["EVAL hidden", "unknown command 'EVAL'"],
    ["XTRIM hidden", "it lacks xtrim"],
    // Its reply has no replication id.
    ["INFO hidden --rename-command LOLWUT INFO", "no master_replid"]
  ])("is refused before its append-only file is checked: rename-command %s", ([renamed, why]) =>
    Effect.gen(function* () {
      const server = yield* serverOf({ "rename-command": renamed!, appendonly: "no" })
      const { url } = server
      for (const options of [{ url }, { client: createClient({ url }) }]) {
        const { message } = yield* Effect.flip(open(options))
        assert.match(message, /^Denied: Weft can't use the Redis server/)
        assert.include(message, why!)
      }
      assert.match(yield* Effect.promise(() => server.ask("DBSIZE")), /^\D*0$/)
    })
  )
})
