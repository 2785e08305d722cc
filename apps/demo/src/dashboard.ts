/** Shows the store in the dashboard while the program runs. In a module of its own, because it takes a while to load. */
import { createServer } from "node:http"
import * as NodeHttpServer from "@effect/platform-node/NodeHttpServer"
import * as Layer from "effect/Layer"
import * as HttpRouter from "effect/http/HttpRouter"
import * as Dashboard from "@weft/server/Dashboard"

/** Serves the page on a free port. The dashboard prints the link that logs in. */
export const dashboard = HttpRouter.serve(Dashboard.routes(), { disableLogger: true, disableListenLog: true }).pipe(
  Layer.provide(NodeHttpServer.layer(createServer, { host: "127.0.0.1", port: 0, gracefulShutdownTimeout: 0 })),
  Layer.orDie
)
