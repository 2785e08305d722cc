/**
 * Reading a page must cost about as many bytes as it returns, on each store with its default settings. The memory store
 * and Raft are left out, because they have all data in memory.
 */
import { rmSync } from "node:fs"
import { join } from "node:path"
import { it } from "@effect/vitest"
import { Effect, Layer } from "effect"
import * as Backends from "@weft/backends/Backends"
import * as FileBackend from "@weft/backends/FileBackend"
import { readsCostWhatTheyReturn, withoutByteCounts } from "@weft/domain/test/internal/readCostLaw"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { temporaryDirectory } from "../../packages/backends/test/services/kit.ts"
import { onCeph } from "../../packages/backends/test/services/onCeph.ts"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { onRedis } from "../../packages/backends/test/services/onRedis.ts"
import { openRemote } from "../../packages/server/test/support/connection.ts"

const law = (address: () => string) =>
  void it.live("in both directions", () => readsCostWhatTheyReturn(Backends.layer(address())))

describeUnless(withoutByteCounts(), "first, last and middle pages cost about what they return", () => {
  it.live("on a file", ({ onTestFinished }) => {
    const directory = temporaryDirectory("cost")
    onTestFinished(() => rmSync(directory, { recursive: true, force: true }))
    return readsCostWhatTheyReturn(FileBackend.layer({ path: join(directory, "store.weft") }))
  })

  it.live("on a server", () => {
    const layer = openRemote("read cost")
    // The server ends with its last client.
    return Effect.andThen(Layer.build(layer), readsCostWhatTheyReturn(layer))
  })

  onPostgres("on PostgreSQL", ({ url }) => law(url))
  onRedis("on Redis", ({ address }) => law(address))
  onCeph("on Ceph", ({ address }) => law(address))
})
