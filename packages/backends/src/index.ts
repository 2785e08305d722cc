/** Stores for Weft: in memory, in a file, in PostgreSQL, on a Redis server, on a Ceph cluster, and on a Raft cluster. */
export * as Backends from "./Backends.ts"
export * as CephBackend from "./CephBackend.ts"
export * as FileBackend from "./FileBackend.ts"
export * as InprocBackend from "./InprocBackend.ts"
export * as PostgresBackend from "./PostgresBackend.ts"
export * as PostgresTx from "./PostgresTx.ts"
export * as RaftBackend from "./RaftBackend.ts"
export * as RedisBackend from "./RedisBackend.ts"
