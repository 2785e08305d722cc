/**
 * Opening a Redis store through Sentinels: wrong addresses and passwords get clear errors. `sentinel.chaos.test.ts` has
 * the failovers.
 */
import { assert, expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { stableText } from "@weft/domain/test/stableText"
import * as Backends from "../../src/Backends.ts"
import type * as RedisBackend from "../../src/RedisBackend.ts"
import { freePort } from "../services/kit.ts"
import { withRedis } from "../services/onRedis.ts"
import { sentinelAddress } from "../services/sentinel.ts"
import { ask, open, sentinelOf, serverOf } from "./support.ts"

const refusalOf = (options: RedisBackend.Options) => Effect.map(Effect.flip(open(options)), ({ message }) => message)

withRedis("Redis Sentinel", () => {
  it.live("a wrong address gets an error that says what to do", () =>
    Effect.gen(function* () {
      const primary = yield* serverOf()
      const { url } = yield* sentinelOf(primary)
      for (const plain of [url, `${url}/3`, url.replace("//", "//ada:secret@")])
        assert.match(yield* refusalOf({ url: plain }), /^InvalidInput: .* is a Sentinel.*\?sentinel=main/)
      assert.match(yield* refusalOf({ url, sentinel: "mian" }), /^InvalidInput: .* monitors no primary called "mian"/)
      expect(stableText(yield* refusalOf({ url: primary.url, sentinel: "main" }))).toMatchSnapshot()
    })
  )

  it.live("opens with separate passwords for Sentinels and primary, while one of two Sentinels is down", () =>
    Effect.gen(function* () {
      const primary = yield* serverOf({ user: "ada on >data ~* +@all" })
      const sentinel = yield* sentinelOf(primary)
      const permissions = ["+sentinel|master", "+sentinel|get-master-addr-by-name", "+ping"]
      yield* ask(sentinel, "ACL", "SETUSER", "watcher", "on", ">s3+cret@", ...permissions)
      yield* ask(sentinel, "ACL", "SETUSER", "default", "off")
      const ports = [yield* Effect.promise(freePort), sentinel.port]
      const address = (ports: ReadonlyArray<number>, password: string) =>
        `${sentinelAddress(ports).replace("//", "//ada:data@").replace("?", "/1?")}&sentinelUsername=watcher&sentinelPassword=${password}`
      const url = address(ports, "s3+cret%40")
      yield* (yield* open({ url })).set("a", "1")
      assert.strictEqual(yield* (yield* open({ url: `${primary.url}/1` })).get("a"), "1")
      yield* Effect.provide(Effect.void, Backends.layer(url))
      assert.notMatch(Backends.withoutPassword(url), /cret|data/)
      assert.match(yield* refusalOf({ url: address([sentinel.port], "no") }), /^Denied: .*sentinelPassword.*WRONGPASS/)
      assert.match(yield* refusalOf({ url: url.replace(":data", ":no") }), /^Denied: .*\(WRONGPASS/)
    })
  )
})
