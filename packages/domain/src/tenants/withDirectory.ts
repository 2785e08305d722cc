/** What `layer` of a class with a directory runs: opens the tenants that the directory has. */
import * as Effect from "effect/Effect"
import * as Scope from "effect/Scope"
import { wholeOption } from "../backend/input/numbers.ts"
import type { DirectoryOptions } from "./Namespaces.ts"
import { buildLayer, openTenants } from "./openTenants.ts"
import type { TenantStores } from "./TenantStores.ts"
import { takeWakeUps, withWakeUp } from "./waking.ts"

const defaultMaxWoken = 20

export const withDirectory = Effect.fnUntraced(function* <E, R, D, S, E2, R2>(
  stores: TenantStores<E, R, D>,
  options: DirectoryOptions<D, E, R, S, E2, R2>
) {
  const { wakeUps } = stores.directory
  const { maxWoken = options.layer === undefined ? 0 : defaultMaxWoken } = options
  const hasWorkers = wholeOption("maxWoken of Namespaces", maxWoken) > 0
  const open = Effect.fnUntraced(function* (name: string, scope: Scope.Closeable) {
    const tenant = yield* stores.directory.find(name)
    const store = yield* stores.open(tenant, scope)
    const build = buildLayer(options.layer, name, store, scope)
    return yield* Scope.provide(withWakeUp(wakeUps, { hasWorkers, name, store }, build), scope)
  })
  const tenants = yield* openTenants(open, options.idleTimeToLive)
  if (hasWorkers) yield* takeWakeUps(wakeUps, tenants, maxWoken)
  return tenants
})
