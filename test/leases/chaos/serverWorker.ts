/** A server of `kills.chaos.test.ts`: `serverWorker.ts STORE PORT`. It sends a message once it listens. */
import { Effect, Layer } from "effect"
import { Backends } from "@weft/backends"
import { Store } from "@weft/domain"
import * as StoreServer from "@weft/server/StoreServer"
import { longQueueTime } from "../../../packages/server/test/support/longQueueTime.ts"
import { api } from "./audited.ts"

const [, , store = "", port] = process.argv

process.on("disconnect", () => process.exit(1))

const server = StoreServer.layerWith(api, { port: Number(port), ...longQueueTime })

await Layer.build(Layer.provide(server, Store.layer(Backends.layer(store)))).pipe(
  Effect.map(() => process.send!("ready")),
  Effect.andThen(Effect.never),
  Effect.scoped,
  Effect.runPromise
)
