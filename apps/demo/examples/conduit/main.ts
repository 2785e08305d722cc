/**
 * Conduit, the blog of the RealWorld project, with Weft as its only database.
 * `docs/guide/modelling-in-depth.md` quotes it.
 *
 * Run it with `node apps/demo/examples/conduit/main.ts`. It reads `PORT` and `WEFT_STORE`.
 */
import { createServer } from "node:http"
import * as NodeHttpServer from "@effect/platform-node/NodeHttpServer"
import * as NodeRuntime from "@effect/platform-node/NodeRuntime"
import { Config, Layer } from "effect"
import { HttpRouter } from "effect/http"
import * as Backends from "@weft/backends/Backends"
import { Migrations, Store } from "@weft/domain"
import { articles, comments, favorites, follows, logins, users } from "./data.ts"
import { routes } from "./routes.ts"

const backend = Backends.layerConfig(Config.String("WEFT_STORE").pipe(Config.withDefault("file:conduit.weft")))

// The process refuses to start if a Schema does not fit the stored data.
const store = Migrations.layerCheck([users, articles, comments, favorites, follows, logins]).pipe(
  Layer.provideMerge(Store.layer(backend))
)

const server = NodeHttpServer.layerConfig(createServer, {
  host: Config.succeed("127.0.0.1"),
  port: Config.Int("PORT").pipe(Config.withDefault(3000))
})

HttpRouter.serve(routes).pipe(Layer.provide([server, store]), Layer.launch, NodeRuntime.runMain)
