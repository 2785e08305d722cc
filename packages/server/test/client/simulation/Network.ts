/**
 * TCP in simulated time. Each direction of a connection delivers its bytes in order, or not at all:
 *
 * - A delayed message holds back those after it. They still arrive if their sender has closed the connection.
 * - A lost message takes all later ones with it. The connection is then reset, or stays silent.
 * - A partition holds messages back until it heals, and tells neither side.
 */
import type * as net from "node:net"
import { Duplex } from "node:stream"
import * as NodeSocket from "@effect/platform-node/NodeSocket"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as FiberSet from "effect/FiberSet"
import * as NetAddress from "effect/net/NetAddress"
import type * as Scope from "effect/Scope"
import { SocketServer } from "effect/socket/SocketServer"
import type { Host } from "./Host.ts"
import type { World } from "./World.ts"

type Segment = Buffer | "end" | "reset"

/** Longest time of a message without a fault, in milliseconds. */
const maxLatencyMillis = 3

/** After a partition, TCP sends again within this many milliseconds. */
const maxBackoffMillis = 600

/** The probabilities of faults, for each message. */
export interface Rates {
  readonly delay: number
  readonly loss: number
}

/** One end of a connection. It has the members of Node's `Socket` that Weft uses. */
class Endpoint extends Duplex {
  bytesRead = 0
  bytesWritten = 0
  readonly remoteAddress = "127.0.0.1"
  readonly remotePort: number
  /** The name of its host, and the process that has it. */
  readonly hostName: string
  host: Host | undefined
  peer!: Endpoint
  /** What it has sent, and has not arrived. */
  readonly outgoing: Array<{ readonly segment: Segment; readonly dueMillis: number }> = []
  isLosing = false
  /** Whether its process has died. It then does nothing more. */
  isDead = false
  readonly #send: (from: Endpoint, segment: Segment) => void

  constructor(hostName: string, port: number, send: (from: Endpoint, segment: Segment) => void) {
    super({ allowHalfOpen: false })
    this.hostName = hostName
    this.remotePort = port
    this.#send = send
    this.setMaxListeners(0).on("error", () => {})
  }

  override _read(): void {}

  override _writev(writes: Array<{ readonly chunk: Buffer }>, done: () => void): void {
    const bytes = Buffer.concat(writes.map(({ chunk }) => chunk))
    this.bytesWritten += bytes.length
    if (!this.isDead) this.#send(this, bytes)
    done()
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    if (!this.isDead) this.#send(this, "end")
    done(error)
  }

  destroySoon(): void {
    if (!this.destroyed) this.end(() => this.destroy())
  }
}

interface Port {
  readonly host: Host
  readonly accept: (socket: Endpoint) => void
}

export class Network {
  /** By the name of a host, the milliseconds that its link adds in each direction. */
  readonly latencies = new Map<string, number>()
  readonly #world: World
  readonly #rates: Rates
  readonly #ports = new Map<string, Port>()
  readonly #endpoints: Array<Endpoint> = []
  /** Each says whether it holds back what one host sends to another. */
  readonly #partitions = new Set<(from: string, to: string) => boolean>()
  #blocked: Array<() => void> = []
  /** The tasks that a partition has held back, and that still wait for their backoff. */
  #resending = 0

  constructor(world: World, rates: Rates) {
    this.#world = world
    this.#rates = rates
  }

  /** Opens a connection. If no server listens when its first bytes arrive, it is reset. */
  connect(host: Host, server: string): net.Socket {
    const [near, far] = [host.name, server].map(
      (hostName) => new Endpoint(hostName, this.#endpoints.length, this.#send)
    )
    Object.assign(near!, { peer: far, host })
    far!.peer = near!
    this.#endpoints.push(near!, far!)
    // An endpoint has the members of a socket that the client uses.
    return near as unknown as net.Socket
  }

  /** Replaces `NodeSocketServer.make`. */
  listen(host: Host): Effect.Effect<SocketServer["Service"], never, Scope.Scope> {
    const run: SocketServer["Service"]["run"] = (handler) =>
      Effect.gen({ self: this }, function* () {
        const fork = yield* FiberSet.makeRuntime<any>()
        const accept = (socket: Endpoint) => {
          const opened = Effect.acquireRelease(Effect.succeed(socket), () => Effect.sync(() => socket.destroySoon()))
          fork(
            Effect.flatMap(NodeSocket.fromDuplex(opened, { disableReconnects: true }), handler).pipe(
              // An endpoint has the members of a socket that the server uses.
              Effect.provideContext(Context.make(NodeSocket.NetSocket, socket as unknown as net.Socket)),
              Effect.exit
            )
          )
        }
        yield* Effect.acquireRelease(
          Effect.sync(() => this.#ports.set(host.name, { host, accept })),
          () => Effect.sync(() => this.#ports.get(host.name)?.host === host && this.#ports.delete(host.name))
        )
        return yield* Effect.never
      }).pipe(Effect.scoped) as Effect.Effect<never>
    return Effect.succeed(SocketServer.of({ address: NetAddress.unixPathAddress(host.name), run }))
  }

  /** Begins a partition. Returns the function that heals it. */
  partition(blocks: (from: string, to: string) => boolean): () => void {
    this.#partitions.add(blocks)
    return () => {
      this.#partitions.delete(blocks)
      // TCP sends again after a backoff, which differs between connections.
      for (const task of this.#blocked.splice(0)) {
        this.#resending++
        this.#world.sim.after(this.#world.prng.between(0, maxBackoffMillis), () => {
          this.#resending--
          return task()
        })
      }
    }
  }

  /** Whether a partition that has healed still holds messages back. */
  get isResending(): boolean {
    return this.#resending > 0
  }

  /** Runs a task as soon as no partition lies between two hosts. */
  whenReachable(from: string, to: string, task: () => void): void {
    for (const blocks of this.#partitions)
      if (blocks(from, to)) return void this.#blocked.push(() => this.whenReachable(from, to, task))
    task()
  }

  /** Resets the connections of a host, and drops what they have not delivered. */
  cut(host: Host): void {
    for (const endpoint of this.#endpoints) if (endpoint.host === host && !endpoint.destroyed) this.#reset(endpoint)
  }

  /** Resets a host's connections only if one of them has lost a message, or still delays one. */
  cutIfFaulty(host: Host): boolean {
    const isFaulty = ({ isLosing, outgoing }: Endpoint) =>
      isLosing || outgoing.some(({ dueMillis }) => dueMillis > this.#world.sim.elapsedMillis + maxLatencyMillis)
    const faulty = [...this.#endpoints].filter(
      (endpoint) => endpoint.host === host && !endpoint.destroyed && (isFaulty(endpoint) || isFaulty(endpoint.peer))
    )
    for (const endpoint of faulty) this.#reset(endpoint)
    return faulty.length > 0
  }

  /** Makes the connections of a host lose all further messages, as a NAT does that has forgotten them. */
  silence(host: Host): void {
    for (const endpoint of this.#endpoints)
      if (endpoint.host === host) endpoint.isLosing = endpoint.peer.isLosing = true
  }

  /** The servers whose ports are open. */
  get listening(): ReadonlyArray<string> {
    return [...this.#ports.keys()]
  }

  /** Returns the server of a host's oldest connection. */
  serverOf(host: Host): string | undefined {
    return this.#endpoints.find((endpoint) => endpoint.host === host && !endpoint.destroyed)?.peer.hostName
  }

  /** Closes the port and the connections of a process that has died. */
  kill(host: Host): void {
    this.#ports.delete(host.name)
    for (const endpoint of this.#endpoints) {
      if (endpoint.host !== host || endpoint.destroyed) continue
      this.#send(endpoint, "reset")
      endpoint.isDead = true
    }
  }

  /** A server has a real timer for each connection that has not finished its handshake. This ends them. */
  close(): void {
    for (const endpoint of this.#endpoints) {
      endpoint.isDead = true
      if (this.isOfServer(endpoint) && endpoint.bytesWritten < 200) endpoint.destroy()
    }
  }

  /** Also ends all other connections. A WebSocket that is closing has a real timer, too. */
  destroy(): void {
    this.close()
    for (const endpoint of this.#endpoints) endpoint.destroy()
  }

  isOfServer(endpoint: Endpoint): boolean {
    return this.#endpoints[endpoint.remotePort] !== endpoint
  }

  #reset(endpoint: Endpoint): void {
    for (const each of [endpoint, endpoint.peer]) {
      each.outgoing.length = 0
      each.isLosing = false
      this.#send(each, "reset")
      each.isLosing = true
    }
  }

  readonly #send = (from: Endpoint, segment: Segment): void => {
    if (from.isLosing) return
    const world = this.#world
    const { prng, sim } = world
    let millis = maxLatencyMillis * prng.unit()
    if (!world.isCalm && typeof segment !== "string") {
      const roll = prng.unit()
      const what = this.isOfServer(from) ? "response" : "request"
      const where = `${from.hostName} to ${from.peer.hostName}`
      if (roll < this.#rates.loss) {
        from.isLosing = true
        const isSilent = prng.chance(0.3)
        if (!isSilent) sim.after(prng.between(1, 200), () => this.#reset(from))
        return world.note(`fault: lost ${what}`, `${where}, then ${isSilent ? "silence" : "a reset"}`)
      }
      if (roll < this.#rates.loss + this.#rates.delay) {
        millis = 10 * 250 ** prng.unit()
        world.note(`fault: delayed ${what}`, `${where}, by ${Math.round(millis)} ms`)
      }
    }
    millis += this.latencies.get(from.hostName) ?? this.latencies.get(from.peer.hostName) ?? 0
    if (from.outgoing.push({ segment, dueMillis: sim.elapsedMillis + millis }) === 1) this.#awaitNext(from)
  }

  #awaitNext(from: Endpoint): void {
    const { sim } = this.#world
    const [next] = from.outgoing
    if (next === undefined) return
    const to = from.peer
    const deliver = () => {
      // A reset has dropped it meanwhile.
      if (from.outgoing[0] !== next) return
      from.outgoing.shift()
      this.#deliver(to, next.segment)
      this.#awaitNext(from)
    }
    const arrive = () => {
      const host = to.isDead ? undefined : (to.host ?? this.#ports.get(to.hostName)?.host)
      if (host === undefined) deliver()
      else host.whenRunning(deliver)
    }
    sim.after(Math.max(0, next.dueMillis - sim.elapsedMillis), () =>
      this.whenReachable(from.hostName, to.hostName, arrive)
    )
  }

  #deliver(to: Endpoint, segment: Segment): void {
    if (to.host === undefined && !to.isDead) {
      const port = this.#ports.get(to.hostName)
      to.host = port?.host
      if (port === undefined || typeof segment === "string") to.isDead = true
      else port.accept(to)
    }
    if (to.isDead || to.destroyed) {
      if (typeof segment !== "string") this.#send(to, "reset")
    } else if (segment === "reset") to.destroy(new Error("read ECONNRESET"))
    else if (segment === "end") to.push(null)
    else {
      to.bytesRead += segment.length
      to.push(segment)
    }
  }
}
