/** The service for the Raft node behind a store. It is apart from `RaftBackend`, so that others can ask for it without loading Raft. */
import * as Context from "effect/Context"
import type { RaftNode } from "@weft/raft/RaftNode"

/** The node behind a store: changes the members of its cluster, and reports its state. */
export class Replica extends Context.Service<
  Replica,
  {
    /** The Raft node that this process runs for the store. */
    readonly node: RaftNode
  }
>()("@weft/backends/RaftBackend/Replica") {}
