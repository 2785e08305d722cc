/** The only module that knows the store. `WEFT_STORE` names it: a file, PostgreSQL, Redis or a Weft server. */
import { Config } from "effect"
import * as Backends from "@weft/backends/Backends"
import { Store } from "@weft/domain"

const url = Config.String("WEFT_STORE").pipe(Config.withDefault("file:billing.weft"))

export const backend = Backends.layerConfig(url)
export const storeLayer = Store.layer(backend)
