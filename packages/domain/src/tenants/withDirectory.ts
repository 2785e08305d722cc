/** What `layer` of a class with a directory runs: opens the tenants that the directory has. */
import * as Effect from "effect/Effect"
import type * as Scope from "effect/Scope"
import type { Options } from "./Namespaces.ts"
import { buildLayer, openTenants } from "./openTenants.ts"
import type { TenantStores } from "./TenantStores.ts"

export const withDirectory = Effect.fnUntraced(function* <E, R, D, S, E2, R2>(
  stores: TenantStores<E, R, D>,
  options: Options<string, E, R, S, E2, R2>
) {
  const open = Effect.fnUntraced(function* (name: string, scope: Scope.Closeable) {
    const tenant = yield* stores.directory.find(name)
    const store = yield* stores.open(tenant, scope)
    return yield* buildLayer(options.layer, name, store, scope)
  })
  return yield* openTenants(open, options.idleTimeToLive)
})
