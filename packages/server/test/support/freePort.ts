/** Ports for servers that other processes start, and start again. */
import * as net from "node:net"
import * as Effect from "effect/Effect"

/**
 * An unused loopback port. It is left in TIME_WAIT, so for a minute Linux gives it only to a server that asks for it by
 * number.
 */
export const freePort = Effect.callback<number>((resume) => {
  const server = net
    .createServer((socket) => socket.end())
    .listen(0, "127.0.0.1", () => {
      const { port } = server.address() as net.AddressInfo
      const client = net.connect(port, "127.0.0.1").resume()
      client.once("close", () => server.close(() => resume(Effect.succeed(port))))
    })
})
