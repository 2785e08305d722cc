/**
 * Bounds the connections of a port that have not authenticated yet, in number and in time. They must not keep the real
 * clients out. So a new connection is never refused. At the limit, this finds the remote address with the most
 * unauthenticated connections, and closes the oldest of these.
 * Both `TcpTransport` and the ports of a Weft server use this.
 */
import type { Socket } from "node:net"

export interface Options {
  /** Connections that may be unauthenticated at a time. */
  readonly maxConnections: number
  /**
   * Time from the start of a connection until it must have authenticated, in milliseconds. Traffic does not extend it.
   */
  readonly handshakeMillis: number
  /** Called for each connection that is closed here, with the name of the limit. */
  readonly onClosed: (limit: "maxConnections" | "handshakeTimeout", address: string, message: string) => void
}

interface Pending {
  readonly socket: Socket
  readonly timer: NodeJS.Timeout
}

/** The longest delay of `setTimeout`. With a longer one, Node fires the timer after 1 ms. */
export const maxTimerMillis = 2 ** 31 - 1

type ConnectionKey = string | Socket

/**
 * Returns a name that identifies a connection among those from one remote address. A socket and the TLS socket on top
 * of it get the same name. A Unix domain socket has no addresses, so it is its own name.
 */
const nameOf = (socket: Socket): ConnectionKey =>
  socket.remotePort === undefined ? socket : `${socket.localAddress} ${socket.remotePort}`

export class Unauthenticated {
  private readonly options: Options
  /**
   * For each remote address, its connections by their names, the oldest first. An address without connections is
   * removed.
   */
  private readonly byAddress = new Map<string, Map<ConnectionKey, Pending>>()
  private readonly closed = new WeakSet<Socket>()
  private size = 0

  constructor(options: Options) {
    this.options = options
  }

  /** Call it with each new connection, before any TLS handshake. */
  add(socket: Socket): void {
    const { handshakeMillis, maxConnections } = this.options
    const address = socket.remoteAddress ?? (socket.localAddress === undefined ? "" : undefined)
    // The client has closed the connection already.
    if (address === undefined || socket.destroyed) return void socket.destroy()
    if (this.size >= maxConnections) this.closeOne()
    const name = nameOf(socket)
    const closeOnTimeout = () =>
      this.close(address, name, "handshakeTimeout", `it did not authenticate within ${handshakeMillis} ms`)
    this.remove(address, name)?.destroy()
    const pending = { socket, timer: setTimeout(closeOnTimeout, Math.min(handshakeMillis, maxTimerMillis)).unref() }
    this.byAddress.set(address, (this.byAddress.get(address) ?? new Map<ConnectionKey, Pending>()).set(name, pending))
    this.size++
    socket.once("close", () => {
      if (this.byAddress.get(address)?.get(name) === pending) this.remove(address, name)
    })
  }

  /**
   * Cancels the timeout of a connection that has sent its credentials, and now waits for the server to verify them. The
   * connection still counts towards `maxConnections`.
   */
  waits(socket: Socket): void {
    clearTimeout(this.byAddress.get(socket.remoteAddress ?? "")?.get(nameOf(socket))?.timer)
  }

  /**
   * Stops tracking a connection that has authenticated. `socket` may be the TLS socket on top of the one that was
   * added.
   */
  authenticated(socket: Socket): void {
    this.remove(socket.remoteAddress ?? "", nameOf(socket))
  }

  /** Whether this socket was closed here. */
  hasClosed(socket: Socket): boolean {
    return this.closed.has(socket)
  }

  private closeOne(): void {
    let most: { readonly address: string; readonly size: number } | undefined
    for (const [address, { size }] of this.byAddress) if (size > (most?.size ?? 0)) most = { address, size }
    if (most === undefined) return
    const [oldest] = this.byAddress.get(most.address)!.keys()
    const message = `it was the oldest of ${this.size} connections that had not authenticated`
    this.close(most.address, oldest!, "maxConnections", message)
  }

  private close(
    address: string,
    name: ConnectionKey,
    limit: "maxConnections" | "handshakeTimeout",
    message: string
  ): void {
    const socket = this.remove(address, name)
    if (socket !== undefined) this.closed.add(socket.destroy())
    this.options.onClosed(limit, address, message)
  }

  private remove(address: string, name: ConnectionKey): Socket | undefined {
    const ofAddress = this.byAddress.get(address)
    const pending = ofAddress?.get(name)
    if (ofAddress === undefined || pending === undefined) return undefined
    clearTimeout(pending.timer)
    ofAddress.delete(name)
    if (ofAddress.size === 0) this.byAddress.delete(address)
    this.size--
    return pending.socket
  }
}
