/** Runs the laws of workflows in typed clients on real stores. */
import { Context, Effect, Layer } from "effect"
import { describe } from "vitest"
import * as Backends from "@weft/backends/Backends"
import * as FileBackend from "@weft/backends/FileBackend"
import { Backend } from "@weft/domain/Backend"
import * as RemoteStore from "@weft/server/RemoteStore"
import { memoryDirectory } from "../../packages/backends/test/file/support.ts"
import { steady } from "../../packages/backends/test/raft/support.ts"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { onRedis } from "../../packages/backends/test/services/onRedis.ts"
import { serve } from "../../packages/server/test/support/served.ts"
import { workflowLaws } from "./workflowLaws.ts"

describe("on a file", () =>
  workflowLaws(Effect.map(memoryDirectory, (folder) => FileBackend.layer({ path: `${folder}/store.weft` }))))

describe("on a server", () =>
  workflowLaws(Effect.map(serve({}), (port) => RemoteStore.layer({ url: `weft://127.0.0.1:${port}` }))))

describe("on three nodes of Raft", () =>
  workflowLaws(
    Effect.map(steady({ nodes: 3 }), (nodes) => {
      let opened = 0
      return Layer.sync(Backend, () => Context.get(nodes[opened++ % nodes.length]!, Backend))
    })
  ))

onRedis("on Redis", ({ address }) => workflowLaws(Effect.sync(() => Backends.layer(address()))))

onPostgres("on PostgreSQL", ({ address }) => workflowLaws(Effect.sync(() => Backends.layer(address()))))
