/** A provider of cards or mail, on a free port. Like a real one, it keeps the outcome of each `Idempotency-Key`. */
import { once } from "node:events"
import { createServer, type IncomingMessage, type ServerResponse } from "node:http"
import type { AddressInfo } from "node:net"
import { json } from "node:stream/consumers"
import { Effect } from "effect"

/** What the provider does with one request. With `fails`, `redirects` and `drops`, it has no effect. */
export type Behaviour =
  | "accepts"
  | "declines"
  | "fails"
  | "redirects"
  | "drops"
  | "accepts in silence"
  | "answers twice"

export interface Request {
  readonly path: string
  readonly key: string
  readonly authorization: string | undefined
  readonly body: unknown
}

export class Provider {
  /** What it does with the next requests. After those, it accepts. */
  readonly plan: Array<Behaviour> = []
  readonly requests: Array<Request> = []
  /** The bodies of the requests that took effect. */
  readonly accepted: Array<unknown> = []
  private readonly statuses = new Map<string, number>()
  private readonly declineStatus: number
  private readonly server = createServer((request, response) => void this.handle(request, response))

  constructor(declineStatus = 402) {
    this.declineStatus = declineStatus
  }

  get url(): string {
    return `http://127.0.0.1:${(this.server.address() as AddressInfo).port}`
  }

  async listen(): Promise<this> {
    await once(this.server.listen(0, "127.0.0.1"), "listening")
    return this
  }

  close(): void {
    this.server.close().closeAllConnections()
  }

  private async handle(request: IncomingMessage, response: ServerResponse): Promise<void> {
    if (request.method === "GET") return void response.end("Please log in")
    const body = await json(request).catch(() => undefined)
    if (body === undefined) return void response.writeHead(400).end()
    // Without a key, each request is a new one.
    const key = String(request.headers["idempotency-key"] ?? crypto.randomUUID())
    this.requests.push({ path: request.url!, key, authorization: request.headers.authorization, body })
    const behaviour = this.plan.shift() ?? "accepts"
    if (behaviour === "drops") return
    if (behaviour === "fails") return void response.writeHead(500).end()
    if (behaviour === "redirects") return void response.writeHead(302, { location: "/login" }).end()
    if (!this.statuses.has(key)) {
      this.statuses.set(key, behaviour === "declines" ? this.declineStatus : 200)
      if (behaviour !== "declines") this.accepted.push(body)
    }
    if (behaviour === "accepts in silence") return
    const status = this.statuses.get(key)!
    const text = JSON.stringify({ key })
    if (behaviour !== "answers twice") return void response.writeHead(status, { location: "/" }).end(text)
    request.socket.end(`HTTP/1.1 ${status} \r\ncontent-length: ${Buffer.byteLength(text)}\r\n\r\n${text}`.repeat(2))
  }
}

/** Runs a provider until the scope closes. */
export const startProvider = (declineStatus?: number) =>
  Effect.acquireRelease(
    Effect.promise(() => new Provider(declineStatus).listen()),
    (provider) => Effect.sync(() => provider.close())
  )
