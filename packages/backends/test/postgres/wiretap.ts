/** Settings of a client that count its connections, and record which functions it calls. */
import * as net from "node:net"
import { Redacted } from "effect"
import { generousMillis } from "@weft/domain/test/timeouts"

export class Wiretap {
  openConnections = 0
  maxConnections = 0
  /** The function of each statement that was sent, such as `commit_batch`. */
  readonly calls: Array<string> = []
  /** The `LISTEN` and `UNLISTEN` commands of each statement that has any, with their names. */
  readonly listens: Array<ReadonlyArray<string>> = []
  /** Options of a store. Without prepared statements, each call has its SQL. A slow machine sends none twice. */
  readonly options: { readonly client: { readonly config: object }; readonly responseTimeout: number }
  private readonly sockets = new Set<net.Socket>()

  constructor(url: string) {
    const config = { url: Redacted.make(url), prepare: false, stream: () => this.connect(new URL(url)) }
    this.options = { client: { config }, responseTimeout: generousMillis }
  }

  /** The open connections read nothing until `releaseResponses`. */
  holdResponses(): void {
    for (const socket of this.sockets) socket.pause()
  }

  releaseResponses(): void {
    for (const socket of this.sockets) socket.resume()
  }

  private connect({ hostname, port }: URL): net.Socket {
    const socket = net.connect({ host: hostname, port: Number(port), noDelay: true })
    this.maxConnections = Math.max(this.maxConnections, ++this.openConnections)
    this.sockets.add(socket)
    socket.once("close", () => this.openConnections--)
    const write = socket.write.bind(socket)
    socket.write = (bytes: Uint8Array) => {
      const text = Buffer.from(bytes.subarray(0, 200)).toString("latin1")
      const listens =
        text.includes("LISTEN") &&
        Buffer.from(bytes)
          .toString("latin1")
          .match(/(UN)?LISTEN [\w"]+/g)
      if (listens) this.listens.push(listens)
      const name = /pg_notify|\w+(?=\(\$1)/.exec(text)?.[0]
      if (name !== undefined) this.calls.push(name)
      return write(bytes)
    }
    return socket
  }
}
