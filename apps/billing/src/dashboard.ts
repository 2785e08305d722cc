/** Weft's own page at /weft, for the person on call: failed jobs, data, locks. */
import { Config, Effect, Layer, Option } from "effect"
import * as Dashboard from "@weft/server/Dashboard"
import { customers, invoices } from "./data.ts"

/** Whoever has `DASHBOARD_TOKEN` can change all data. Without that variable, there is no page. */
export const dashboardRoutes = Layer.unwrap(
  Effect.map(Config.option(Config.Redacted("DASHBOARD_TOKEN")), (token) =>
    Option.isNone(token)
      ? Layer.empty
      : Dashboard.routes({ path: "/weft", token: token.value, collections: [customers, invoices] })
  )
)
