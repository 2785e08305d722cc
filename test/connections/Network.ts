/**
 * Proxies between one process and its servers. They can silence each connection (a `Wire`): drop its bytes without
 * closing it, like a NAT whose mapping has expired.
 */
import { once } from "node:events"
import * as net from "node:net"
import { setTimeout as sleep } from "node:timers/promises"
import { Effect, Logger } from "effect"

/** What a connection is for, by what it has sent. Any other is for calls. */
const purposes = [
  ["probe", /is_working|pg_terminate_backend|\r\nreturn 0\r\n|\*2\r\n\$4\r\nPING/],
  ["slots", /\r\nSLOTS\r\n/],
  ["Sentinel", /\r\nSENTINEL\r\n|switch-master/],
  ["pushes", /application_name.weft listener|\r\ns?subscribe\r\n/i],
  ["blocking reads", /\r\nXREAD\r\n/]
] as const

export interface Wire {
  /** The position of its server among those of the network. */
  readonly server: number
  purpose: (typeof purposes)[number][0] | "calls"
  /** No bytes pass any more, and neither does a close. */
  isSilent: boolean
  /** Whether the process still keeps the connection open. */
  isOpen: boolean
}

/** A slow link passes this many bytes at a time. */
const packetBytes = 8192

export class Network {
  readonly wires: Array<Wire> = []
  /** The warnings of the process about silent connections, if it runs with `logger`. */
  readonly warnings: Array<string> = []
  readonly logger = Logger.layer([
    Logger.make(({ message }) => {
      if (String(message).includes("is silent")) this.warnings.push(String(message))
    })
  ])
  /** The number of next connections that are silent from the start. */
  silentHandshakes = 0
  /** The bandwidth in each direction, for all connections together. */
  bytesPerSecond = Infinity
  /**
   * Gets what the process sends, as latin1. The text that this hook returns reaches the server, even if the hook
   * silences the wire.
   */
  onRequest: (wire: Wire, text: string) => string = (_, text) => text
  onResponse: (wire: Wire, text: string) => void = () => {}
  /** The port of the proxy for each port of a server. */
  private readonly ports = new Map<number, number>()
  private readonly proxies: Array<net.Server> = []
  private readonly sockets: Array<net.Socket> = []
  private readonly busyUntilMillis = { up: 0, down: 0 }
  private isRefusing = false

  get open(): ReadonlyArray<Wire> {
    return this.wires.filter(({ isOpen }) => isOpen)
  }

  /** Returns an address with the ports of the proxies. */
  through(url: string): string {
    return url.replaceAll(/(?<=:)\d{5}\b/g, this.mapPort)
  }

  private readonly mapPort = (port: string): string => String(this.ports.get(Number(port)) ?? port)

  async listen(ports: ReadonlyArray<number>): Promise<this> {
    for (const [index, port] of ports.entries()) {
      const proxy = net.createServer({ noDelay: true }, (client) => this.accept(client, port, index))
      await once(proxy.listen(0, "127.0.0.1"), "listening")
      this.proxies.push(proxy)
      this.ports.set(port, (proxy.address() as net.AddressInfo).port)
    }
    return this
  }

  /** Breaks or silences all connections, also new ones. Returns the function that ends this. */
  beginOutage(how: "refuses" | "is silent"): () => void {
    const breakAll = () => this.sockets.forEach((socket) => socket.destroy())
    for (const wire of this.wires) wire.isSilent = true
    this.silentHandshakes = Infinity
    this.isRefusing = how === "refuses"
    if (this.isRefusing) breakAll()
    return () => {
      this.silentHandshakes = 0
      this.isRefusing = false
      breakAll()
    }
  }

  close(): void {
    for (const proxy of this.proxies) proxy.close()
    for (const socket of this.sockets) socket.destroy()
  }

  private accept(client: net.Socket, port: number, index: number): void {
    if (this.isRefusing) return void client.destroy()
    const wire: Wire = { server: index, purpose: "calls", isSilent: this.silentHandshakes > 0, isOpen: true }
    if (wire.isSilent) this.silentHandshakes--
    const server = net.connect({ port, host: "127.0.0.1", noDelay: true })
    this.wires.push(wire)
    this.sockets.push(client, server)
    client.on("close", () => (wire.isOpen = false))
    this.forward(wire, client, server, "up", (text) => {
      if (wire.purpose === "calls") wire.purpose = purposes.find(([, sign]) => sign.test(text))?.[0] ?? "calls"
      return this.onRequest(wire, text)
    })
    this.forward(wire, server, client, "down", (text) => {
      this.onResponse(wire, text)
      // Sentinels and the nodes of a cluster name servers, which the process must reach through the proxies, too.
      const namesServers = wire.purpose === "slots" || wire.purpose === "Sentinel"
      return namesServers ? text.replaceAll(/(?<=[:\n])\d{5}(?=\r\n)/g, this.mapPort) : text
    })
  }

  /** Accepts all bytes immediately, as large buffers do. So the sender can't see how far they have come. */
  private forward(
    wire: Wire,
    from: net.Socket,
    to: net.Socket,
    way: "up" | "down",
    change: (text: string) => string
  ): void {
    let last = Promise.resolve()
    from.on("error", () => {})
    from.on("data", (data) => {
      if (wire.isSilent) return
      const bytes = Buffer.from(change(data.toString("latin1")), "latin1")
      last = last.then(() => this.carry(bytes, to, way))
    })
    from.on("close", () => {
      if (!wire.isSilent) void last.then(() => to.end())
    })
  }

  private async carry(bytes: Buffer, to: net.Socket, way: "up" | "down"): Promise<void> {
    if (this.bytesPerSecond === Infinity) return void to.write(bytes)
    for (let start = 0; start < bytes.length && !to.destroyed; start += packetBytes) {
      const packet = bytes.subarray(start, start + packetBytes)
      const now = performance.now()
      const endMillis = Math.max(now, this.busyUntilMillis[way]) + (1000 * packet.length) / this.bytesPerSecond
      this.busyUntilMillis[way] = endMillis
      await sleep(endMillis - now)
      to.write(packet)
    }
  }
}

/** A network to the servers at these ports, until the scope closes. */
export const networkTo = (servers: ReadonlyArray<{ readonly port: number }>) =>
  Effect.acquireRelease(
    Effect.promise(() => new Network().listen(servers.map(({ port }) => port))),
    (network) => Effect.sync(() => network.close())
  )
