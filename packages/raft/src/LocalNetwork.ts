/**
 * Connects Raft nodes that run in the same process, without sockets. Use it in tests, or to try out a cluster. The
 * address of a node is its name.
 */
import * as Effect from "effect/Effect"
import type * as Scope from "effect/Scope"
import type { Message, NodeId } from "./core/Types.ts"
import { RaftError, Stopped, Unreachable } from "./RaftError.ts"
import type { Connections, Endpoint, Transport } from "./Transport.ts"
import { typeId } from "./core/typeId.ts"

/** An in-process transport. Pass the same instance to all nodes. A node's address is its name. */
export class LocalNetwork implements Transport {
  /** Whether a value is of this class. Unlike `instanceof`, it also knows those of a second copy of Weft. */
  static readonly is = typeId(this, "LocalNetwork")
  /** Messages from and to these nodes are lost. Change it at any time to test a failing network. */
  readonly isolated = new Set<NodeId>()
  private readonly nodes = new Map<NodeId, Endpoint>()

  /** Connects one node until the scope ends. Fails with `Stopped` if a node with its name is already running. */
  open(endpoint: Endpoint): Effect.Effect<Connections, RaftError, Scope.Scope> {
    const { id } = endpoint
    const register = Effect.suspend(() => {
      if (this.nodes.has(id)) {
        const reason = new Stopped({ detail: `a node "${id}" is already running in this network. Use another name` })
        return Effect.fail(new RaftError({ node: id, operation: "start", reason }))
      }
      this.nodes.set(id, endpoint)
      return Effect.succeed(this.connectionsOf(endpoint))
    })
    return Effect.acquireRelease(register, () => Effect.sync(() => this.nodes.delete(id)))
  }

  private connectionsOf({ id, identity }: Endpoint): Connections {
    return {
      address: id,
      send: (message) => this.deliver(message),
      flush: () => {},
      connect: () => {},
      isConnected: (peer) => peer !== id && this.findReachable(id, peer) !== undefined,
      ask: (address, request) =>
        Effect.suspend(
          () =>
            this.findReachable(id, address)?.answer(request, identity()) ??
            Effect.fail(new Unreachable({ address, detail: "no such node is running in this network" }))
        )
    }
  }

  /** Finds a node that messages from `from` can reach. */
  private findReachable(from: NodeId, to: NodeId): Endpoint | undefined {
    return this.isolated.has(from) || this.isolated.has(to) ? undefined : this.nodes.get(to)
  }

  private deliver(message: Message): boolean {
    const node = this.findReachable(message.from, message.to)
    node?.receive(message)
    return node !== undefined
  }
}
