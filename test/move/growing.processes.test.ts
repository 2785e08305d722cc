/** Follows docs/operations/growing.md, with its programs and commands. */
import { readFileSync, symlinkSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { it } from "@effect/vitest"
import { Effect } from "effect"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { withRedis } from "../../packages/backends/test/services/onRedis.ts"
import { machine } from "../../packages/server/test/support/machine.ts"
import { followSteps } from "../../packages/server/test/support/runBook.ts"
import { root } from "../../scripts/files.ts"
import { redisCluster, timeout } from "./bank.ts"

const page = readFileSync(join(root, "docs/operations/growing.md"), "utf8")

withRedis("docs/operations/growing.md", () =>
  onPostgres("on PostgreSQL and a Redis Cluster", ({ url }) =>
    it.live(
      "has programs and commands that work as described",
      () =>
        Effect.gen(function* () {
          const [app, cluster] = [yield* machine("app"), yield* redisCluster]
          const folder = (yield* app.run("pwd")).output.trim()
          symlinkSync(join(root, "node_modules"), join(folder, "node_modules"))
          for (const [, code, name] of page.matchAll(/```ts\n(\/\/ (\S+)\n.*?)```/gs))
            writeFileSync(join(folder, name!), code!)
          const local = page
            .replaceAll("postgres://shop:secret@db.example/shop", url())
            .replaceAll("db.example/shop", url().split("@")[1]!)
            .replaceAll(/redis:\/\/(:secret@)?cluster\.example/g, cluster)
          yield* followSteps(local, () => Effect.succeed(app))
        }).pipe(Effect.scoped),
      timeout
    )
  )
)
