/**
 * Runs `overlapLaw` on each real store: a transaction consults its retry Schedule only after a real conflict.
 * `CollectionSuite` runs it on one connection. Here each process has its own connection, and so its own read cache.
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
import { overlapLaw } from "../../packages/domain/test/support/collections/overlapLaw.ts"
import { openRemote } from "../../packages/server/test/support/connection.ts"

const law = (address: () => string) => void it.live("holds", () => overlapLaw.run(Backends.layer(address())))

describe(overlapLaw.name, () => {
  it.live("on a file", ({ onTestFinished }) => {
    const directory = temporaryDirectory("overlap")
    onTestFinished(() => rmSync(directory, { recursive: true, force: true }))
    return overlapLaw.run(FileBackend.layer({ path: join(directory, "store.weft") }))
  })

  it.live("on a server", () => overlapLaw.run(openRemote("overlap")))

  onPostgres("on PostgreSQL", ({ url }) => law(url))
  onRedis("on Redis", ({ address }) => law(address))
  onCeph("on Ceph", ({ address }) => law(address))
})
