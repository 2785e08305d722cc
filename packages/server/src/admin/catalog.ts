/**
 * Handles the RPC `Catalog.names`, which tells a user the names of the collections that it may read. Only an
 * administrator may read the catalog itself, so the command line asks the server instead.
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import type * as Rpc from "effect/rpc/Rpc"
import type * as RpcGroup from "effect/rpc/RpcGroup"
import * as Semaphore from "effect/Semaphore"
import { Backend } from "@weft/domain/Backend"
import * as Catalog from "@weft/domain/Catalog"
import { Store } from "@weft/domain/Store"
import { covers } from "../auth/needs.ts"
import { currentCaller } from "../auth/Caller.ts"
import { permissions } from "../auth/Permissions.ts"
import { CatalogRpcs } from "../protocol/CatalogRpcs.ts"
import { guards } from "../serve/calls/middleware.ts"

const readableNames = Effect.gen(function* () {
  const caller = yield* currentCaller
  if (caller._tag === "Administrator") return yield* Catalog.names
  const entry = yield* permissions.get(caller.user)
  if (Option.isNone(entry)) return []
  return (yield* Catalog.names).filter((name) => covers(entry.value, { kind: "collection", name, isWrite: false }))
})

export const layerCatalogHandlers: Layer.Layer<
  Rpc.ToHandler<RpcGroup.Rpcs<typeof CatalogRpcs>>,
  never,
  Backend
> = CatalogRpcs.toLayer(
  Effect.map(Backend, (backend) => {
    const names = Effect.provide(readableNames, Store.layer(Layer.succeed(Backend, backend)), { local: true })
    // One at a time, because each call reads all schemas.
    const mutex = Semaphore.makeUnsafe(1)
    const target = { name: "", isWrite: false, store: undefined, waits: false }
    const guarded = guards({}).call("Catalog.names", target, () => mutex.withPermit(names))
    // `names` needs no services.
    return CatalogRpcs.of({ "Catalog.names": (_, call) => guarded(undefined, call) as typeof names })
  })
)
