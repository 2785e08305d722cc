/** The module of `weft backup` and `weft restore`, for the tenants or for the partitions. */
import { manyStoresAt } from "./manyStores.ts"

const { Bank, Orgs, shared } = manyStoresAt(process.env["STORES_PREFIX"]!)
const isOfTenants = process.env["STORES_KIND"] === "tenants"

export const All = isOfTenants ? Orgs : Bank
export const stores = isOfTenants ? [shared] : []
/** 634d63edc finds the directory of tenants here. */
export const layer = shared
