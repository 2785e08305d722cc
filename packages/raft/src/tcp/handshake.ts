/**
 * How two Raft nodes begin a TCP connection. The node that connects says who it is and whom it expects. The other one
 * accepts, or says why not. So a wrong address, another cluster or an incompatible version is noticed before any
 * message.
 */
import { Reader, Writer } from "../core/encoding/Bytes.ts"
import { formatIdentity } from "../core/membership/Identity.ts"
import type { NodeId } from "../core/Types.ts"
import type { Endpoint } from "../Transport.ts"

/**
 * What a connection carries. Messages with data have their own connection, so that heartbeats do not wait for them.
 * `request` carries one request about the members, and its response.
 */
export type Purpose = "control" | "data" | "request"

const purposes: ReadonlyArray<Purpose> = ["control", "data", "request"]

/** Versions of the protocol that this node speaks. Both nodes use the highest common one. */
const protocols = { min: 1, max: 1 }

/** No valid handshake is longer: two names of nodes, and one of a cluster. */
export const maxHandshakeBytes = 8192

export interface Hello {
  readonly min: number
  readonly max: number
  readonly cluster: string
  /**
   * Identity of the caller's cluster, or `undefined` if the caller does not know it yet. In any case, the core compares
   * the identity in each message.
   */
  readonly identity?: number | undefined
  readonly from: NodeId
  /** A random id that changes with each start of the node. It tells apart two processes with the same name. */
  readonly runId: number
  /** Undefined if the caller knows only an address. */
  readonly to: NodeId | undefined
  readonly purpose: Purpose
}

export const encodeHello = (hello: Omit<Hello, "min" | "max">): Uint8Array => {
  const { cluster, from, identity = 0, purpose, runId, to } = hello
  const writer = new Writer(128)
  writer.uint(protocols.min)
  writer.uint(protocols.max)
  writer.byte(purposes.indexOf(purpose))
  writer.uint(runId)
  for (const name of [cluster, from, to ?? ""]) writer.text(name)
  writer.uint(identity)
  return writer.done()
}

/** Throws `MalformedBytes`. */
export const decodeHello = (bytes: Uint8Array): Hello => {
  const reader = new Reader(bytes)
  const min = reader.uint()
  const max = reader.uint()
  // A later version may send an unknown purpose, or more fields. That must not throw here, so that `refusalOf` can
  // refuse the node for its version, with a clear message.
  const purpose = purposes[reader.byte()] ?? "control"
  const runId = reader.uint()
  const cluster = reader.text()
  const from = reader.text()
  const to = reader.text() || undefined
  const identity = reader.uint()
  return { min, max, purpose, runId, cluster, from, to, ...(identity > 0 && { identity }) }
}

/** Returns why a node refuses a connection, or `undefined`. */
export const refusalOf = (
  hello: Hello,
  self: Pick<Endpoint, "id" | "cluster" | "isStarting"> & Partial<Pick<Endpoint, "identity">>
): string | undefined => {
  const { cluster, from, identity, max, min, purpose, to } = hello
  if (min > protocols.max || max < protocols.min) {
    const ours = `${protocols.min} to ${protocols.max}`
    return `node "${self.id}" speaks protocol ${ours}, node "${from}" ${min} to ${max}. Update the older node`
  }
  if (cluster !== self.cluster) return `node "${self.id}" belongs to cluster "${self.cluster}", not to "${cluster}"`
  if (to !== undefined && to !== self.id) return `this is the address of node "${self.id}", not of "${to}"`
  // A connection for one request skips the checks below, because the node checks each request itself. The node must
  // identify itself even to a node of another cluster. And a node may reach itself, if a host name in `join` also
  // resolves to its own address.
  if (purpose === "request") return undefined
  const own = self.identity?.()
  if (identity !== undefined && own !== undefined && identity !== own) {
    const clusters = `cluster ${formatIdentity(own)}, node "${from}" one of cluster ${formatIdentity(identity)}`
    return `node "${self.id}" has a log of ${clusters}. Check the addresses, and the paths of the logs`
  }
  if (from === self.id) return `two nodes have the name "${from}", or a node has its own address as that of another`
  return self.isStarting?.() === true ? `node "${self.id}" is still starting` : undefined
}

/** The response to a `Hello`. */
export interface Welcome {
  readonly runId: number
  /** Why the connection was refused. */
  readonly refusal: string | undefined
}

export const encodeWelcome = ({ runId, refusal }: Welcome): Uint8Array => {
  const writer = new Writer()
  writer.uint(protocols.max)
  writer.uint(runId)
  writer.text(refusal ?? "")
  return writer.done()
}

/** Throws `MalformedBytes`. */
export const decodeWelcome = (bytes: Uint8Array): Welcome => {
  const reader = new Reader(bytes)
  // Skips the protocol version.
  reader.uint()
  return { runId: reader.uint(), refusal: reader.text() || undefined }
}
