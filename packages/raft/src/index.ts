/**
 * Entry point of `@weft/raft`: replicated objects, and what you need to write a state machine, a storage or a transport of
 * your own. Import the storages, the transports and `RaftNode` by their paths, for example `@weft/raft/TcpTransport`.
 */
export * as Objects from "./Objects.ts"
export * as Replicated from "./Replicated.ts"
export { ProgramTooOld } from "./core/clients/Replica.ts"
export type { ApplyContext, ChunkRestore, StateMachine } from "./core/clients/StateMachine.ts"
export { defaultLimits, type Limits } from "./core/Config.ts"
export { decodeMessage, encodeMessage } from "./core/encoding/Codec.ts"
export type {
  ArrivedChunk,
  Configuration,
  CorruptedRange,
  Entry,
  HardState,
  IndexRange,
  Install,
  Message,
  NodeId,
  PersistWork,
  Restored,
  SnapshotMeta
} from "./core/Types.ts"
