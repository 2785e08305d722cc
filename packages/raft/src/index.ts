/**
 * Exports the Raft protocol core, which decides what a node does but performs no I/O. To run a node, import
 * `@weft/raft/RaftNode`. Storages and transports have their own modules, too.
 */
export * from "./core/encoding/Bytes.ts"
export * from "./core/encoding/Codec.ts"
export * from "./core/membership/Configurations.ts"
export * from "./core/invariant.ts"
export * from "./core/Raft.ts"
export * from "./core/clients/Replica.ts"
export * from "./core/Types.ts"
