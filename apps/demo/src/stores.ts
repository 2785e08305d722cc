/** Opens the store that `--store` names. */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Backends from "@weft/backends/Backends"
import { Store } from "@weft/domain/Store"

/** Opens the store at an address such as `file:PATH` or `weft://HOST`. With a page, also shows it in browsers. */
export const openStore = (address: string, hasPage = false) => {
  const backend = Backends.layer(address)
  const store = Store.layer(backend)
  const page = Layer.unwrap(
    Effect.map(
      Effect.promise(() => import("./page.ts")),
      ({ page }) => page
    )
  )
  return hasPage ? Layer.merge(store, Layer.provide(page, backend)) : store
}
