/** Weft's own page at /weft, for the person on call: failed jobs, data, locks. */
import { Config, Effect, Layer, Option } from "effect"
import * as Dashboard from "@weft/server/Dashboard"
import { customers, invoices } from "./data.ts"

/** Whoever has `DASHBOARD_TOKEN` can change all data. Without that variable, there is no page. */
export const dashboardRoutes = Layer.unwrap(
  Effect.gen(function* () {
    const token = yield* Config.option(Config.Redacted("DASHBOARD_TOKEN"))
    if (Option.isNone(token)) return Layer.empty
    // The dashboard refuses a host name that it doesn't know.
    const names = Option.toArray(yield* Config.option(Config.URL("PUBLIC_URL"))).map(({ hostname }) => hostname)
    return Dashboard.routes({ path: "/weft", token: token.value, names, collections: [customers, invoices] })
  })
)
