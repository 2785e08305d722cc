/**
 * The RPCs of a store and their handlers, to serve a store over any transport of `effect/rpc`. `RemoteBackend` is the
 * client. For TCP, use `StoreServer` and `RemoteStore`.
 */
export { layerSerialization, StoreRpcs } from "./protocol/store/StoreRpcs.ts"
export { layerHandlers } from "./serve/store/storeHandlers.ts"
