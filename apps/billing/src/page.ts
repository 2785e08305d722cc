/** Weft's own page at /weft, for the person on call: failed jobs, data, locks. */
import { Config, Effect, Layer, Option } from "effect"
import * as Page from "@weft/server/Page"
import { customers, invoices } from "./data.ts"

/** Whoever has `PAGE_TOKEN` can change all data. Without that variable, there is no page. */
export const pageRoutes = Layer.unwrap(
  Effect.map(Config.option(Config.Redacted("PAGE_TOKEN")), (token) =>
    Option.isNone(token)
      ? Layer.empty
      : Page.routes({ path: "/weft", token: token.value, collections: [customers, invoices] })
  )
)
