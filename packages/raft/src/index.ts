/**
 * Entry point of `@weft/raft`: what you need to write a state machine, a storage or a transport of your own. To run a
 * node, import `@weft/raft/RaftNode`.
 */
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
