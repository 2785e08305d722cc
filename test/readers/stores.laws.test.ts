/**
 * Runs `ReaderSuite` on real stores: long read-only transactions must see one consistent version, and block no writer.
 * Each process has a connection of its own, and so its own read cache.
 */
import { Context, Effect, Layer } from "effect"
import * as FileBackend from "@weft/backends/FileBackend"
import * as PostgresBackend from "@weft/backends/PostgresBackend"
import * as RedisBackend from "@weft/backends/RedisBackend"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as ReaderSuite from "@weft/domain/test/ReaderSuite"
import * as RemoteStore from "@weft/server/RemoteStore"
import { memoryDirectory } from "../../packages/backends/test/file/support.ts"
import { isolated } from "../../packages/backends/test/postgres/operations/support.ts"
import { steady } from "../../packages/backends/test/raft/support.ts"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { onRedis } from "../../packages/backends/test/services/onRedis.ts"
import { serve } from "../../packages/server/test/support/served.ts"

ReaderSuite.suite("on a file", {
  store: (limits) =>
    Effect.map(memoryDirectory, (folder) =>
      FileBackend.layer({ path: `${folder}/store.weft`, limits, maxLogBytes: 2 ** 26 })
    )
})

ReaderSuite.suite("on a server", {
  store: (limits) =>
    Effect.map(serve({}, MemoryBackend.layer({ limits })), (port) =>
      RemoteStore.layer({ url: `weft://127.0.0.1:${port}` })
    )
})

ReaderSuite.suite("on three nodes of Raft", {
  store: (limits) =>
    Effect.map(steady({ nodes: 3, limits }), (nodes) => {
      let opened = 0
      return Layer.sync(Backend, () => Context.get(nodes[opened++ % nodes.length]!, Backend))
    })
})

onRedis("on Redis", ({ fresh }) =>
  ReaderSuite.suite("one server", { store: (limits) => Effect.sync(() => RedisBackend.layer({ ...fresh(), limits })) })
)

onPostgres("on PostgreSQL", ({ fresh }) =>
  ReaderSuite.suite("one server", {
    store: (limits) =>
      Effect.map(Effect.sync(fresh), ({ schema, url }) =>
        Layer.suspend(() => PostgresBackend.layer(isolated(url, { schema, limits })))
      )
  })
)
