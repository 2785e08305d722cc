/** Says whose store an open store is, so that a service which is built on another store can refuse its callers. */
import { descriptionsOf } from "../../backend/copies.ts"
import type { StoreShape } from "../engine/StoreKey.ts"

const tenants = /* @__PURE__ */ descriptionsOf<string>("tenant's store")

/** `id` is that of the `Tenants.Service` class. */
export const noteTenant = ({ engine }: StoreShape, id: string, name: string): void =>
  void tenants.set(engine, `tenant ${JSON.stringify(name)} of ${JSON.stringify(id)}`)

/** Names the tenant or the partition that a store belongs to, if any. A store that is open twice has one name. */
export const tenantOf = ({ engine }: StoreShape): string | undefined => tenants.get(engine) ?? engine.partition?.label
