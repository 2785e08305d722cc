/** A network that delays each way, and counts what passes. */
import { once } from "node:events"
import { type AddressInfo, connect, createServer, type Socket } from "node:net"

export interface Proxy {
  readonly port: number
  /** A round trip begins whenever a client sends after its server has, so pipelined requests count once. */
  readonly counts: { readonly roundTrips: number; readonly wireBytes: number }
}

/** Runs `use` beside a proxy for a port of loopback. */
export const withProxy = async <A>(
  port: number,
  delayMillis: number,
  use: (proxy: Proxy) => Promise<A>
): Promise<A> => {
  const counts = { roundTrips: 0, wireBytes: 0 }
  const sockets = new Set<Socket>()
  const server = createServer({ noDelay: true }, (client) => {
    const upstream = connect({ port, host: "127.0.0.1", noDelay: true })
    let lastSender: Socket | undefined
    const forward = (from: Socket, to: Socket): void => {
      sockets.add(from)
      // "close" follows each error, and passes it on to the other side.
      from.on("error", () => {})
      from.on("close", () => setTimeout(() => to.end(), delayMillis))
      from.on("data", (data) => {
        if (from === client && lastSender !== client) counts.roundTrips++
        lastSender = from
        counts.wireBytes += data.length
        setTimeout(() => to.write(data), delayMillis)
      })
    }
    forward(client, upstream)
    forward(upstream, client)
  })
  await once(server.listen(0, "127.0.0.1"), "listening")
  try {
    return await use({ port: (server.address() as AddressInfo).port, counts })
  } finally {
    server.close()
    for (const socket of sockets) socket.destroy()
  }
}
