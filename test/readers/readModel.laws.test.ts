/**
 * Runs `readModelLaw`, which compares reads with a model, on each real store. `CollectionSuite` runs it on one
 * connection. Here each process has its own connection, and so its own read cache.
 */
import { rmSync } from "node:fs"
import { join } from "node:path"
import { describe, it } from "@effect/vitest"
import * as Backends from "@weft/backends/Backends"
import * as FileBackend from "@weft/backends/FileBackend"
import { temporaryDirectory } from "../../packages/backends/test/services/kit.ts"
import { onCeph } from "../../packages/backends/test/services/onCeph.ts"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { onRedis } from "../../packages/backends/test/services/onRedis.ts"
import { readModelLaw } from "../../packages/domain/test/support/collections/readModelLaw.ts"
import { openRemote } from "../../packages/server/test/support/connection.ts"

const law = (address: () => string) => void it.live("holds", () => readModelLaw.run(Backends.layer(address())))

describe(readModelLaw.name, () => {
  it.live("on a file", ({ onTestFinished }) => {
    const directory = temporaryDirectory("reads")
    onTestFinished(() => rmSync(directory, { recursive: true, force: true }))
    return readModelLaw.run(FileBackend.layer({ path: join(directory, "store.weft") }))
  })

  it.live("on a server", () => readModelLaw.run(openRemote("reads")))

  onPostgres("on PostgreSQL", ({ url }) => law(url))
  onRedis("on Redis", ({ address }) => law(address))
  onCeph("on Ceph", ({ address }) => law(address))
})
