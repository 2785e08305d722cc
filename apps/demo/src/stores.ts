/** Opens the store that `--store` names. */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Backends from "@weft/backends/Backends"
import { Store } from "@weft/domain/Store"

/** Serves the dashboard of the open store, and prints its address. */
export const dashboard = Layer.unwrap(
  Effect.map(
    Effect.promise(() => import("./dashboard.ts")),
    ({ dashboard }) => dashboard
  )
)

/** Opens the store at an address such as `file:PATH` or `weft://HOST`. */
export const openStore = (address: string) => Store.layer().pipe(Layer.provideMerge(Backends.layer(address)))
