/**
 * Keeps the callers of a server that offers collections away from the rest of its store, the raw store. Only an
 * authenticated administrator gets more than the API, unless the owner has set `rawStore`.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type { HashSet } from "effect/HashSet"
import * as Layer from "effect/Layer"
import * as RpcMiddleware from "effect/rpc/RpcMiddleware"
import { denied } from "@weft/domain/internal/errors"
import { StoreError } from "@weft/domain/StoreError"
import { refusals } from "./refusals.ts"
import type { Identities, Identity } from "./Authenticator.ts"
import { reportDenial } from "./withRefusals.ts"

/** Whether the caller may use more of the store than the server's API. A user still needs its permissions. */
export const ReachesRawStore = Context.Reference<boolean>("@weft/server/ReachesRawStore", { defaultValue: () => false })

/**
 * Computes `ReachesRawStore` for a connection. The identity `undefined` is the administrator. A server without tokens
 * gives that identity to every caller, so it grants the raw store only if the server has an administrator's token or
 * certificate.
 */
export const reachesRawStore = (
  { admin, rawStore, token }: Identities & { readonly rawStore?: boolean | undefined },
  identity: Identity
): boolean => rawStore === true || (identity === undefined && (token ?? admin) !== undefined)

export const notOffered = (what: string): StoreError =>
  denied(
    `This server offers only its API, and not ${what}. Nothing was read or written. Use an administrator's token, or start the server with the option \`rawStore\` (--raw-store)`,
    { code: "NotOffered" }
  )

/** Guards a whole group of RPCs, so a call that joins the group later is refused, too. */
export class RawStoreGuard extends RpcMiddleware.Service<RawStoreGuard>()("@weft/server/RawStoreGuard", {
  error: StoreError
}) {}

export const layerRawStoreGuard: Layer.Layer<RawStoreGuard> = Layer.sync(RawStoreGuard, () => {
  const report = reportDenial(refusals())
  return (call, { rpc }) =>
    Effect.flatMap(ReachesRawStore, (reaches) =>
      reaches ? call : Effect.tapError(Effect.fail(notOffered(`the raw store (${rpc._tag})`)), report)
    )
})

type StoredName = readonly [storeKey: string, name: string | undefined]

/**
 * The names of the collections that `weft serve --module` offers, for its HTTP port. `undefined` if the server offers
 * the raw store.
 */
export const OfferedNames = Context.Reference<HashSet<StoredName> | undefined>("@weft/server/OfferedNames", {
  defaultValue: () => undefined
})
