/**
 * Finds Raft nodes in the local network by UDP multicast. A node sends a query with a random nonce to the group. Each other
 * node sends an announcement with that nonce and its address. Both have an HMAC that proves the cluster's password.
 *
 * Replaying datagrams gains an attacker nothing. A recorded announcement is ignored, because the query with its nonce
 * is over. A recorded query gets no second announcement while the nodes remember its nonce. Even after that,
 * announcements go only to the group, so they can't be directed at a victim. An address is only a hint: the node that
 * connects to it checks the password and the cluster's identity again.
 *
 * A datagram: kind (1 byte), nonce (16), address in UTF-8 (announcements only), HMAC-SHA256 of all that (32).
 */
import { createHmac, randomBytes, timingSafeEqual } from "node:crypto"
import { createSocket, type Socket } from "node:dgram"
import { isIPv4 } from "node:net"
import * as Effect from "effect/Effect"
import type * as Scope from "effect/Scope"
import { parseAddress } from "../net/address.ts"

/** Settings for discovering other nodes by UDP multicast. */
export interface Multicast {
  /** IPv4 address and UDP port of the group, the same on all nodes. Default `239.11.11.11:55300`. */
  readonly group?: string | undefined
  /** IPv4 address of the network interface to use. Default: the node's own address, or else the system's choice. */
  readonly interface?: string | undefined
  /** One more than the routers that a datagram may cross, 1 to 255. Default 1: the local network only. */
  readonly ttl?: number | undefined
}

const defaultGroup = "239.11.11.11:55300"

/** How long a query waits for announcements, in milliseconds. */
const queryMillis = 200

/** Nonces of queries that a node remembers after it has responded. */
const maxNonces = 4096

const Kind = { query: 1, announcement: 2 } as const
const nonceBytes = 16
const macBytes = 32

/** Returns why the options cannot be used. */
export const multicastProblem = (options: Multicast, hasPassword: boolean): string | undefined => {
  const { group = defaultGroup, interface: own, ttl = 1 } = options
  const { host = "", port = 0 } = parseAddress(group) ?? {}
  if (!hasPassword) return "multicast needs a `password`, with which the nodes authenticate each other"
  if (!isIPv4(host) || !/^2(2[4-9]|3\d)\./.test(host) || port === 0)
    return `"${group}" is not a multicast group. Write an IPv4 address from 224 to 239 and a port, such as ${defaultGroup}`
  if (own !== undefined && !isIPv4(own)) return `the multicast interface "${own}" is not an IPv4 address`
  return Number.isInteger(ttl) && ttl >= 1 && ttl <= 255 ? undefined : `the multicast ttl must be 1 to 255, not ${ttl}`
}

/** The protocol of one node, without its socket. */
export class Announcer {
  private readonly key: Buffer
  private readonly address: string
  /** The open queries of this node by nonce, with the addresses found. */
  private readonly open = new Map<string, Set<string>>()
  private readonly seenNonces = new Set<string>()

  /** `key`: derived from the password and the cluster's name. */
  constructor(key: Buffer, address: string) {
    // TLS uses the given key, so derive another one for this purpose.
    this.key = createHmac("sha256", key).update("weft raft multicast").digest()
    this.address = address
  }

  /** Begins a query. `finish` ends it, and returns the addresses found. */
  query(): { readonly datagram: Buffer; readonly finish: () => ReadonlyArray<string> } {
    const nonce = randomBytes(nonceBytes).toString("hex")
    const found = new Set<string>()
    this.open.set(nonce, found)
    // The node also receives its own query from the group, and must not respond to that.
    this.remember(nonce)
    const finish = (): ReadonlyArray<string> => {
      this.open.delete(nonce)
      return [...found]
    }
    return { datagram: this.sign(Kind.query, nonce, ""), finish }
  }

  /** Handles a datagram, which may come from anybody. Returns the datagram to send in response, if any. */
  receive(datagram: Buffer): Buffer | undefined {
    if (datagram.length < 1 + nonceBytes + macBytes) return undefined
    const body = datagram.subarray(0, -macBytes)
    if (!timingSafeEqual(this.mac(body), datagram.subarray(-macBytes))) return undefined
    const nonce = body.toString("hex", 1, 1 + nonceBytes)
    if (body[0] === Kind.announcement) this.open.get(nonce)?.add(body.toString("utf8", 1 + nonceBytes))
    if (body[0] !== Kind.query || this.seenNonces.has(nonce)) return undefined
    this.remember(nonce)
    return this.sign(Kind.announcement, nonce, this.address)
  }

  private remember(nonce: string): void {
    this.seenNonces.add(nonce)
    if (this.seenNonces.size > maxNonces) this.seenNonces.delete(this.seenNonces.values().next().value!)
  }

  private mac(body: Buffer): Buffer {
    return createHmac("sha256", this.key).update(body).digest()
  }

  private sign(kind: number, nonce: string, address: string): Buffer {
    const body = Buffer.concat([Buffer.of(kind), Buffer.from(nonce, "hex"), Buffer.from(address)])
    return Buffer.concat([body, this.mac(body)])
  }
}

const joinGroup = (socket: Socket, options: Multicast, address: string): Effect.Effect<void, string> =>
  Effect.callback((resume) => {
    const { group = defaultGroup, ttl = 1 } = options
    const { host, port } = parseAddress(group)!
    const fail = (error: unknown): void =>
      resume(
        Effect.fail(
          `cannot join the multicast group ${group} (${String(error)}). Set the interface to an IPv4 address of this machine`
        )
      )
    const ownHost = parseAddress(address)?.host ?? ""
    const own = options.interface ?? (isIPv4(ownHost) ? ownHost : undefined)
    socket.on("error", fail)
    socket.bind(port, () => {
      try {
        socket.addMembership(host, own)
        if (own !== undefined) socket.setMulticastInterface(own)
        socket.setMulticastTTL(ttl)
        resume(Effect.void)
      } catch (error) {
        fail(error)
      }
    })
  })

export interface MulticastNode {
  readonly address: string
  /** The keys of its passwords. It has two while the password changes. */
  readonly keys: () => ReadonlyArray<Buffer>
  readonly warn: (why: string) => void
}

/** Responds to queries until the scope ends. Returns an effect that finds the other nodes. */
export const openMulticast = Effect.fnUntraced(function* (
  options: Multicast,
  node: MulticastNode
): Effect.fn.Return<Effect.Effect<ReadonlyArray<string>>, string, Scope.Scope> {
  const { host, port } = parseAddress(options.group ?? defaultGroup)!
  const byKey = new WeakMap<Buffer, Announcer>()
  const announcers = () =>
    node.keys().map((key) => byKey.get(key) ?? byKey.set(key, new Announcer(key, node.address)).get(key)!)
  let isOpen = true
  const socket = yield* Effect.acquireRelease(
    // Several nodes of one machine share the port.
    Effect.sync(() => createSocket({ type: "udp4", reuseAddr: true })),
    (socket) =>
      Effect.callback<void>((resume) => {
        isOpen = false
        socket.close(() => resume(Effect.void))
      })
  )
  yield* joinGroup(socket, options, node.address)
  let hasFailed = false
  const send = (datagram: Buffer | undefined): void => {
    if (datagram === undefined || !isOpen) return
    socket.send(datagram, port, host, (error) => {
      if (error !== null && !hasFailed) node.warn(`cannot send to the multicast group ${host}: ${error.message}`)
      hasFailed = error !== null
    })
  }
  socket.on("message", (datagram) => announcers().forEach((announcer) => send(announcer.receive(datagram))))
  return Effect.suspend(() => {
    const queries = announcers().map((announcer) => announcer.query())
    for (const { datagram } of queries) send(datagram)
    const finish = () => queries.flatMap((query) => query.finish())
    return Effect.ensuring(Effect.map(Effect.sleep(queryMillis), finish), Effect.sync(finish))
  })
})
