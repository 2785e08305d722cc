/**
 * Defines how the Raft nodes of a cluster exchange messages. `TcpTransport` does it over the network, `LocalNetwork`
 * within one process. Implement `Transport` to use another network.
 *
 * A transport may lose, duplicate and reorder messages, because Raft expects that. It must not change them, and it must
 * deliver only messages of nodes that belong to the cluster, because Raft trusts its peers.
 */
import type * as Effect from "effect/Effect"
import type * as Scope from "effect/Scope"
import type { Message, NodeId } from "./core/Types.ts"
import type { NetPort } from "./driver/Ports.ts"
import type { Validity } from "./net/pem.ts"
import type { AdminReply, AdminRequest } from "./node/AdminRequest.ts"
import type { RaftError, Unreachable } from "./RaftError.ts"

/** What a transport needs from its node. */
export interface Endpoint {
  readonly id: NodeId
  /** The name of the node's cluster. */
  readonly cluster: string
  /** The identity of the node's cluster, once it is known. Pass it along with each request. */
  readonly identity: () => number | undefined
  /**
   * While true, refuse persistent connections, but pass on requests. A starting node may have to learn of its cluster
   * from the `Identify` requests of the others, which they don't send to a node that they are connected to.
   */
  readonly isStarting?: () => boolean
  /** Longest message that the node may send, in bytes. */
  readonly maxMessageBytes: number
  /** Takes a message from another node. */
  readonly receive: (message: Message) => void
  /** The connection to a node was lost. Messages that were sent to it may be lost, too. */
  readonly unreachable: (peer: NodeId) => void
  /** Responds to a membership request. `identity` is that of the caller's cluster. */
  readonly answer: (request: AdminRequest, identity: number | undefined) => Effect.Effect<AdminReply>
}

/** Where each member may be found. If there are several addresses, they are tried one after the other. */
export type Addresses = Readonly<Record<NodeId, ReadonlyArray<string>>>

/** The open transport of one node. The driver uses `send` and `flush` for each message, so they are plain calls. */
export interface Connections extends NetPort {
  /** The address at which other nodes reach this one. */
  readonly address: string
  /** Sets the addresses of all members, one or more for each. Called at the start and after each change. */
  readonly connect: (addresses: Addresses) => void
  /** True if messages can reach that node at the moment. */
  readonly isConnected: (peer: NodeId) => boolean
  /** Sends a membership request to the node at an address, and returns its response. */
  readonly ask: (address: string, request: AdminRequest) => Effect.Effect<AdminReply, Unreachable>
  /**
   * Returns the addresses at which nodes may be now: the seeds, what their names resolve to, and any that it can find.
   */
  readonly discover?: (seeds: ReadonlyArray<string>) => Effect.Effect<ReadonlyArray<string>>
  // When this node's certificate and its issuers are valid. Empty if it has no certificate.
  /** @internal */
  readonly validities?: () => ReadonlyArray<Validity>
}

/** Connects nodes. One transport may serve several nodes, or only one: see the implementation. */
export interface Transport {
  /**
   * Connects one node until the scope ends.
   *
   * - Errors: `RaftError` with the reason `Stopped` if the node can't be connected.
   */
  readonly open: (endpoint: Endpoint) => Effect.Effect<Connections, RaftError, Scope.Scope>
}
