/** Opens a TCP connection to another Raft node, and introduces this one (`handshake.ts`). */
import { Socket } from "node:net"
import type { NodeId } from "../core/Types.ts"
import type { Endpoint } from "../Transport.ts"
import { parseAddress } from "../net/address.ts"
import { type FrameListener, FrameSocket } from "./FrameSocket.ts"
import { withHead } from "./frames.ts"
import { decodeWelcome, encodeHello, type Purpose } from "./handshake.ts"
import type { Security } from "./security.ts"

export interface Dialer {
  readonly endpoint: Endpoint
  /** See `Hello.runId`. */
  readonly runId: number
  readonly security: Security
  readonly maxFrameBytes: number
}

export interface Target {
  readonly address: string
  /** Name of the node that is expected there, if known. */
  readonly to?: NodeId
  readonly purpose: Purpose
}

export interface DialListener extends FrameListener {
  /** The other node has accepted the connection. `runId`: see `Hello.runId`. */
  readonly ready: (runId: number) => void
}

const openSocket = (security: Security, address: string): Socket => {
  const target = parseAddress(address)
  return target === undefined
    ? new Socket().destroy(new Error(`"${address}" is not a valid address. Write host:port, or [host]:port for IPv6`))
    : security.connect(target)
}

export const dial = (dialer: Dialer, { address, purpose, to }: Target, listener: DialListener): FrameSocket => {
  const { endpoint, runId, maxFrameBytes, security } = dialer
  const socket = openSocket(security, address)
  let isReady = false
  const connection: FrameSocket = new FrameSocket(socket, {
    frame: (payload) => {
      if (isReady) return payload.length === 0 ? undefined : listener.frame(payload)
      const { runId, refusal } = decodeWelcome(payload)
      if (refusal !== undefined) return connection.close(refusal)
      isReady = true
      connection.acceptHandshake(maxFrameBytes)
      listener.ready(runId)
    },
    closed: listener.closed
  })
  socket.once(security.connected, () => {
    const { cluster, id: from, identity } = endpoint
    connection.send(withHead(encodeHello({ cluster, identity: identity(), from, runId, to, purpose })))
    connection.flush()
  })
  return connection
}
