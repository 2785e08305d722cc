/** The RPCs that every server has: those of the raw store, of the members of a Raft cluster, and of the catalog. */
import { CatalogRpcs } from "./CatalogRpcs.ts"
import { MemberRpcs } from "./operators/MemberRpcs.ts"
import { StoreRpcs } from "./store/StoreRpcs.ts"

export const rawRpcs = StoreRpcs.merge(MemberRpcs, CatalogRpcs)
