/** What the command line says about the settings of a store's server. */
import { expect, it } from "vitest"
import { onRedis } from "../../packages/backends/test/services/onRedis.ts"
import { runWeft } from "../../packages/server/test/support/runWeft.ts"

onRedis("a Redis that does not sync", ({ address, server }) => {
  it("gives one warning in `weft problems`, and none in other commands", async () => {
    await server().ask("CONFIG", "SET", "appendfsync", "no")
    const weft = runWeft({ WEFT_STORE: address() })
    expect(await weft("set", "--create", "stock", "tea", "1")).toEqual({ printed: "", errors: "", exitCode: 0 })
    const printed = expect.stringMatching(/^warning +The store's server has unsafe settings · .*appendfsync always.*$/)
    expect(await weft("problems")).toEqual({ printed, errors: "", exitCode: 0 })
  })
})
