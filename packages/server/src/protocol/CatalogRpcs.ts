/** The RPC that lists a user's collections. Users need it because only administrators may read the catalog directly. */
import * as Schema from "effect/Schema"
import * as Rpc from "effect/rpc/Rpc"
import * as RpcGroup from "effect/rpc/RpcGroup"
import { StoreError } from "@weft/domain/StoreError"

export class CatalogRpcs extends RpcGroup.make(
  Rpc.make("Catalog.names", { success: Schema.Array(Schema.String), error: StoreError })
) {}
