/** Starts the service. Run as many processes as you like, each with a `PORT` of its own. */
import { createServer } from "node:http"
import * as NodeHttpServer from "@effect/platform-node/NodeHttpServer"
import * as NodeRuntime from "@effect/platform-node/NodeRuntime"
import { Config, Effect, Layer } from "effect"
import { HttpRouter } from "effect/http"
import { Migrations, Sessions } from "@weft/domain"
import { apiRoutes } from "./api.ts"
import { Cards } from "./cards.ts"
import { charges, customers, declines, invoices, mails, receipts } from "./data.ts"
import { loginRoutes } from "./login.ts"
import { Mailer, sendMails } from "./mailer.ts"
import { dashboardRoutes } from "./dashboard.ts"
import { chargeInvoices, sendReceipts } from "./payments.ts"
import { portalRoutes } from "./portal.ts"
import { remind } from "./reminders.ts"
import { staffOnly } from "./staff.ts"
import { backend, storeLayer } from "./store.ts"

const httpServer = NodeHttpServer.layerConfig(createServer, {
  // By default, only this machine can reach the service. Put a proxy with TLS in front of it.
  host: Config.String("HOST").pipe(Config.withDefault("127.0.0.1")),
  port: Config.Int("PORT").pipe(Config.withDefault(3000)),
  // A page keeps its connection open, so don't wait long for it.
  gracefulShutdownTimeout: Config.succeed("2 seconds")
})

const routes = Layer.mergeAll(Layer.provide(apiRoutes, staffOnly), loginRoutes, portalRoutes, dashboardRoutes)
const serve = Layer.launch(HttpRouter.serve(routes).pipe(Layer.provide(httpServer)))

// If the code does not fit the stored data, the process ends here, before its first request.
const checkedStore = Migrations.layerCheck([customers, invoices, declines, mails, charges, receipts]).pipe(
  Layer.provideMerge(storeLayer)
)

Effect.all([serve, sendMails, chargeInvoices, sendReceipts, remind], { concurrency: "unbounded" }).pipe(
  Effect.provide([checkedStore, backend, Mailer.layer, Cards.layer]),
  Effect.provideService(Sessions.Owner, `billing ${process.pid}`),
  NodeRuntime.runMain
)
