/**
 * Stores for Weft: in memory, in a file, in PostgreSQL, on a Redis server, on a Ceph cluster, and on a Raft cluster.
 * The code of a store is loaded when you first open it.
 */
export * as Backends from "./Backends.ts"
export * as CephBackend from "./public/CephBackend.ts"
export * as FileBackend from "./public/FileBackend.ts"
export * as InprocBackend from "./InprocBackend.ts"
export * as PostgresBackend from "./public/PostgresBackend.ts"
export * as PostgresTx from "./PostgresTx.ts"
export * as RaftBackend from "./public/RaftBackend.ts"
export * as RedisBackend from "./public/RedisBackend.ts"
