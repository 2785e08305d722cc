/**
 * The network between the nodes of a cluster. Each node is reached through a proxy of this process, which can cut or slow
 * down the connections from any node to any other.
 *
 * A cut from `a` to `b` does not stop the messages from `b` to `a`, not even on the same connection.
 * What was sent during a cut arrives afterwards, as in a real network.
 */
import * as net from "node:net"

/** What one node sends to another, on all connections. */
class Link {
  isCut = false
  delayMillis = 0
  readonly pipes = new Set<Pipe>()

  change(isCut: boolean, delayMillis: number): void {
    this.isCut = isCut
    this.delayMillis = delayMillis
    for (const pipe of this.pipes) pipe.deliver()
  }
}

/** One direction of a connection. Keeps the order when the delay changes. */
class Pipe {
  private readonly link: Link
  private waiting: Array<{ readonly at: number; readonly arrive: () => void }> = []
  private timer: NodeJS.Timeout | undefined

  constructor(link: Link) {
    this.link = link
    link.pipes.add(this)
  }

  push(arrive: () => void): void {
    this.waiting.push({ at: performance.now() + this.link.delayMillis, arrive })
    this.deliver()
  }

  /** The last thing to arrive is the end of the connection. */
  close(arrive: () => void): void {
    this.push(() => {
      arrive()
      this.link.pipes.delete(this)
    })
  }

  deliver(): void {
    clearTimeout(this.timer)
    if (this.link.isCut) return
    const now = performance.now()
    const due = this.waiting.findIndex(({ at }) => at > now)
    const arriving = due === -1 ? this.waiting : this.waiting.slice(0, due)
    this.waiting = due === -1 ? [] : this.waiting.slice(due)
    for (const { arrive } of arriving) arrive()
    const [next] = this.waiting
    if (next !== undefined) this.timer = setTimeout(() => this.deliver(), Math.ceil(next.at - now))
  }
}

const forward = (from: net.Socket, to: net.Socket, link: Link): void => {
  const pipe = new Pipe(link)
  from.on("data", (bytes) => pipe.push(() => to.write(bytes)))
  from.on("error", () => {})
  from.on("close", () => pipe.close(() => to.destroy()))
}

/** The name of all clients of servers, for `cut`. */
export const clients = "clients"

export class Network {
  private readonly links = new Map<string, Link>()
  private readonly sockets = new Set<net.Socket>()
  private readonly servers: Array<net.Server> = []
  /** Port at which each running node listens. */
  readonly ports = new Map<string, number>()
  /** Port at which each running node serves clients, if it does. */
  readonly serverPorts = new Map<string, number>()

  private link(from: string, to: string): Link {
    const name = `${from}>${to}`
    const link = this.links.get(name) ?? new Link()
    this.links.set(name, link)
    return link
  }

  /**
   * Opens the proxy of a node, for other nodes or for clients. Returns its address, which never changes. Names of nodes
   * look like `node1`.
   */
  async open(to: string, callers: "nodes" | typeof clients = "nodes"): Promise<string> {
    const server = net.createServer((socket) => {
      this.track(socket)
      // The first bytes of a connection contain the names of the caller and of the called node, in this order.
      socket.once("data", (hello) => {
        const from = callers === clients ? clients : (/node\d/.exec(hello.toString("latin1"))?.[0] ?? "unknown")
        const ports = callers === clients ? this.serverPorts : this.ports
        const target = this.track(net.connect({ host: "127.0.0.1", port: ports.get(to) ?? 1 }))
        forward(socket, target, this.link(from, to))
        forward(target, socket, this.link(to, from))
        socket.emit("data", hello)
      })
      socket.on("error", () => {})
    })
    this.servers.push(server)
    await new Promise<void>((go) => server.listen(0, "127.0.0.1", go))
    const address = server.address()
    if (address === null || typeof address === "string") throw new Error("the proxy has no port")
    return `127.0.0.1:${address.port}`
  }

  private track(socket: net.Socket): net.Socket {
    this.sockets.add(socket)
    socket.once("close", () => this.sockets.delete(socket))
    return socket.setNoDelay(true)
  }

  /** Holds back all messages from `from` to `to`. */
  cut(from: string, to: string): void {
    this.link(from, to).change(true, 0)
  }

  slow(from: string, to: string, delayMillis: number): void {
    this.link(from, to).change(false, delayMillis)
  }

  heal(): void {
    for (const link of this.links.values()) link.change(false, 0)
  }

  close(): void {
    for (const server of this.servers) server.close()
    for (const socket of this.sockets) socket.destroy()
  }
}
