/** The TCP transport: authentication, refused connections, hostile bytes, lost connections, full queues. */
import { connect, createServer, type Server, type Socket } from "node:net"
import { networkInterfaces } from "node:os"
import { connect as connectTls } from "node:tls"
import { assert, describe, it } from "@effect/vitest"
import { Deferred, Effect, Exit, Logger, Redacted, Schedule, Scope } from "effect"
import type { Configuration, Message } from "../../src/core/Types.ts"
import * as TcpTransport from "../../src/TcpTransport.ts"
import { formatAddress, isLoopback, parseAddress } from "../../src/net/address.ts"
import { closeFrame, FrameReader, withHead } from "../../src/tcp/frames.ts"
import { FrameSocket } from "../../src/tcp/FrameSocket.ts"
import { decodeHello, encodeHello, encodeWelcome, refusalOf } from "../../src/tcp/handshake.ts"
import { Peer } from "../../src/tcp/Peer.ts"
import { SeededRandom } from "../support/sim/Random.ts"
import { certificates } from "../support/certificates.ts"
import { awaitEvent, awaitLeader, startNode, startOnTcp } from "../support/nodes.ts"
import { seed } from "../support/seed.ts"
import { isFullScale } from "../support/scale.ts"

const replay = `replay: WEFT_SEED=${seed} npx vitest run packages/raft/test/tcp/tcp.test.ts`

const password = Redacted.make("correct horse battery staple")

const hasIPv6 = Object.values(networkInterfaces()).some((all) => all?.some(({ address }) => address === "::1"))

const frameOf = (payload: Uint8Array): Buffer => {
  const chunks = withHead(payload)
  closeFrame(chunks)
  return Buffer.concat(chunks)
}

const randomBytes = (random: SeededRandom, length: number): Buffer =>
  Buffer.from(Array.from({ length }, () => random.below(256)))

const addressOf = (server: Server): string => {
  const bound = server.address()
  return typeof bound === "object" && bound !== null ? `127.0.0.1:${bound.port}` : ""
}

describe("addresses", () => {
  it("are host and port, with brackets for IPv6", () => {
    for (const address of ["a.example:1", "127.0.0.1:65535", "[::1]:7000"]) {
      assert.strictEqual(formatAddress(parseAddress(address)!), address)
    }
    for (const wrong of ["a", "a:", ":1", "::1:7000", "a:65536", "a b:1", "http://a:1"]) {
      assert.isUndefined(parseAddress(wrong), wrong)
    }
  })

  it("count as loopback only for localhost, 127.x and ::1", () => {
    assert.deepStrictEqual(["localhost", "127.0.0.2", "::1"].map(isLoopback), [true, true, true])
    assert.deepStrictEqual(["0.0.0.0", "::", "10.0.0.1", "a.example"].map(isLoopback), [false, false, false, false])
  })
})

describe("frames", () => {
  it(`arrive as they were sent, in chunks of any size (${replay})`, () => {
    const random = new SeededRandom(seed)
    const sent = Array.from({ length: 200 }, () => randomBytes(random, random.pick([0, 1, 7, 300, 5000])))
    const received: Array<Buffer> = []
    const reader = new FrameReader(5000, (payload) => received.push(Buffer.from(payload)))
    const bytes = Buffer.concat(sent.map(frameOf))
    for (let at = 0; at < bytes.length;) {
      const end = at + random.pick([1, 8, 9, 1000, 20_000])
      reader.push(bytes.subarray(at, end))
      at = end
    }
    assert.deepStrictEqual(received, sent)
  })

  it("that are too long or corrupted are refused before they are complete", () => {
    const tooLong = new FrameReader(10, () => assert.fail())
    assert.throws(() => tooLong.push(frameOf(new Uint8Array(11)).subarray(0, 8)), "maxFrameBytes is 10")
    const corrupted = frameOf(Buffer.from("abc"))
    corrupted[9]! ^= 1
    assert.throws(() => new FrameReader(10, () => assert.fail()).push(corrupted), "checksum")
  })
})

describe("handshake", () => {
  const self = { id: "a", cluster: "test" }
  const hello = decodeHello(encodeHello({ cluster: "test", from: "b", runId: 5, to: "a", purpose: "data" }))

  it("accepts the right node", () => {
    assert.deepStrictEqual(hello, { min: 1, max: 1, cluster: "test", from: "b", runId: 5, to: "a", purpose: "data" })
    assert.isUndefined(refusalOf(hello, self))
    assert.isUndefined(refusalOf({ ...hello, to: undefined, max: 9 }, self))
  })

  it("refuses other clusters, wrong addresses, repeated names and unknown protocols, with the reason", () => {
    assert.include(refusalOf({ ...hello, cluster: "live" }, self), 'cluster "test", not to "live"')
    assert.include(refusalOf({ ...hello, to: "c" }, self), 'address of node "a", not of "c"')
    assert.include(refusalOf({ ...hello, from: "a" }, self), "two nodes")
    assert.include(refusalOf({ ...hello, min: 3, max: 4 }, self), "Update the older node")
  })
})

it("a leader answers a forwarded command although only its connection for heartbeats is ready", () => {
  const sent: Array<string> = []
  const peer = new Peer({
    addresses: ["a:1"],
    maxQueueBytes: 1024,
    connect: (_, purpose, listener) => {
      if (purpose === "control") listener.ready(1)
      // A peer that only sends uses no other method.
      return { send: () => sent.push(purpose) > 0 } as unknown as FrameSocket
    },
    unreachable: () => {},
    warn: () => {}
  })
  const reply = { from: "a", to: "b", term: 1, requestId: 1, runId: 1, index: 1, entryTerm: 1, refused: undefined }
  assert.isTrue(peer.send({ _tag: "ForwardReply", ...reply }))
  assert.deepStrictEqual(sent, ["control"])
})

describe("nodes on TCP", () => {
  for (const [name, options] of [
    ["unprotected on one machine", {}],
    ["with a password", { password }],
    ["with certificates", { certificates }],
    ["on IPv6", { listen: "[::1]:0" }]
  ] as const) {
    it.live.skipIf("listen" in options && !hasIPv6)(`replicate: ${name}`, () =>
      Effect.gen(function* () {
        const nodes = yield* startOnTcp(["a", "b", "c"], options)
        for (const [at, node] of nodes.entries()) assert.strictEqual(yield* node.add(1), at + 1)
      })
    )
  }

  it.live("a node joins, and gets a long command and a snapshot", () =>
    Effect.gen(function* () {
      const [node] = yield* startOnTcp(["a"], { password })
      const [seed] = Object.values((yield* node!.status).configuration.configuration.addresses)
      const spaces = " ".repeat(4_000_000)
      yield* node!.propose(Buffer.from(`${spaces}1`))
      yield* node!.compact
      const transport = yield* TcpTransport.make({ listen: "127.0.0.1:0", password })
      const joining = yield* startNode({ id: "b", transport, join: [seed!] })
      yield* awaitEvent(joining, "ConfigurationChanged", ({ configuration }) => configuration.voters.includes("b"))
      assert.strictEqual(Number(Buffer.from(yield* joining.propose(Buffer.from(`${spaces}1`)))), 2)
    })
  )

  it.live("a node with a wrong password can't connect", () =>
    Effect.gen(function* () {
      const [a, b, unauthenticated] = yield* Effect.forEach([password, password, Redacted.make("guess")], (password) =>
        TcpTransport.make({ listen: "127.0.0.1:0", password })
      )
      const members = { a: a!.address, b: b!.address, c: unauthenticated!.address }
      const node = yield* startNode({ id: "a", transport: a!, members, founding: "majority" })
      yield* startNode({ id: "b", transport: b!, members, founding: "majority" })
      const outside = yield* startNode({ id: "c", transport: unauthenticated!, members, leaderWaitTimeout: 300 })
      assert.strictEqual(yield* node.add(1), 1)
      assert.deepInclude((yield* Effect.flip(outside.add(1))).reason, { because: "NotLeader" })
      assert.deepStrictEqual((yield* node.status).connected, ["b"])
    })
  )

  it.live("a node that is still starting closes connections, instead of refusing the password", () =>
    Effect.gen(function* () {
      const { address } = yield* TcpTransport.make({ listen: "127.0.0.1:0", password })
      const code = yield* Effect.callback<string | undefined>((resume) => {
        const pskCallback = () => ({ psk: Buffer.alloc(32), identity: "weft" })
        const socket = connectTls({ ...parseAddress(address), ciphers: "TLS_AES_128_GCM_SHA256", pskCallback })
        socket.on("error", (error: NodeJS.ErrnoException) => resume(Effect.succeed(error.code)))
      })
      assert.strictEqual(code, "ECONNRESET")
    })
  )

  it.live("a client without a certificate is refused", () =>
    Effect.gen(function* () {
      const [node] = yield* startOnTcp(["a"], { certificates })
      const { addresses } = (yield* node!.status).configuration.configuration
      const isRefused = yield* Effect.callback<boolean>((resume) => {
        const socket = connectTls({ ...parseAddress(addresses["a"]!), ca: certificates.authority })
        socket.write(frameOf(encodeHello({ cluster: "weft", from: "b", runId: 1, to: "a", purpose: "control" })))
        socket.on("data", () => resume(Effect.succeed(false)))
        socket.on("error", () => resume(Effect.succeed(true)))
      })
      assert.isTrue(isRefused)
    })
  )

  it.live("a second node with the same name can't connect", () =>
    Effect.gen(function* () {
      const nodes = yield* startOnTcp(["a", "b", "c"])
      yield* nodes[0]!.add(1)
      const { addresses: members } = (yield* nodes[0]!.status).configuration.configuration
      const transport = yield* TcpTransport.make({ listen: "127.0.0.1:0" })
      const copy = yield* startNode({ id: "a", transport, members, leaderWaitTimeout: 300 })
      assert.deepInclude((yield* Effect.flip(copy.add(1))).reason, { because: "NotLeader" })
      assert.deepStrictEqual((yield* copy.status).connected, [])
      assert.strictEqual(yield* nodes[1]!.add(1), 2)
    })
  )

  it.live("refuse to listen on a public address without a password or certificates", () =>
    Effect.gen(function* () {
      const listen = "0.0.0.0:0"
      const advertise = "127.0.0.1:1"
      const error = yield* Effect.flip(TcpTransport.make({ listen, advertise }))
      assert.include(error.message, "`password`")
      assert.include((yield* Effect.flip(TcpTransport.make({ listen, password }))).message, "`advertise`")
      const certificates = { certificate: "", key: password, authority: "" }
      assert.include((yield* Effect.flip(TcpTransport.make({ listen, advertise, certificates }))).message, "authority")
      yield* TcpTransport.make({ listen, advertise, allowUnauthenticated: true })
    })
  )

  it.live("advertise the port at which they listen, unless they are given another", () =>
    Effect.gen(function* () {
      const addressFor = (advertise: string) =>
        Effect.map(TcpTransport.make({ listen: "127.0.0.1:0", advertise }), ({ address }) => address)
      assert.match(yield* addressFor("localhost"), /^localhost:[1-9]\d*$/)
      assert.match(yield* addressFor("localhost:0"), /^localhost:[1-9]\d*$/)
      assert.match(yield* addressFor("::1"), /^\[::1\]:[1-9]\d*$/)
      assert.strictEqual(yield* addressFor("localhost:7000"), "localhost:7000")
    })
  )

  it.live("do not start if maxFrameBytes is below their longest message, such as a full append", () =>
    Effect.gen(function* () {
      const transport = yield* TcpTransport.make({ listen: "127.0.0.1:0", maxFrameBytes: 100_000 })
      const node = startNode({ id: "a", transport, members: { a: "a" }, limits: { maxCommandBytes: 10_000 } })
      assert.include((yield* Effect.flip(node)).message, "maxFrameBytes is 100000")
    })
  )

  it.live("the whole cluster moves to new addresses", () =>
    Effect.gen(function* () {
      const life = yield* Scope.make()
      const nodes = yield* Scope.provide(startOnTcp(["a", "b", "c"]), life)
      yield* nodes[0]!.add(1)
      yield* Scope.close(life, Exit.void)
      const transports = yield* Effect.forEach(nodes, () => TcpTransport.make({ listen: "127.0.0.1:0" }))
      const members = Object.fromEntries(nodes.map(({ id }, at) => [id, transports[at]!.address]))
      const moved = yield* Effect.forEach(nodes, ({ disk, id }, at) =>
        startNode({ id, transport: transports[at]!, members }, disk)
      )
      assert.strictEqual(yield* moved[0]!.add(1), 2)
      const isUpToDate = ({ configuration }: { readonly configuration: Configuration }) =>
        JSON.stringify(configuration.addresses) === JSON.stringify(members)
      yield* awaitEvent(moved[0]!, "ConfigurationChanged", isUpToDate)
    })
  )

  it.live("a node that restarts at its old address rejoins", () =>
    Effect.gen(function* () {
      const [a, b] = yield* Effect.forEach(["a", "b"], () => TcpTransport.make({ listen: "127.0.0.1:0" }))
      const life = yield* Scope.make()
      const transport = yield* Scope.provide(TcpTransport.make({ listen: "127.0.0.1:0" }), life)
      const members = { a: a!.address, b: b!.address, c: transport.address }
      const first = yield* startNode({ id: "a", transport: a!, members })
      yield* startNode({ id: "b", transport: b!, members })
      const node = yield* Scope.provide(startNode({ id: "c", transport, members }), life)
      assert.strictEqual(yield* node.add(1), 1)
      yield* Scope.close(life, Exit.void)
      assert.strictEqual(yield* first.add(1), 2)
      const again = yield* TcpTransport.make({ listen: transport.address })
      assert.strictEqual(yield* (yield* startNode({ id: "c", transport: again, members }, node.disk)).add(1), 3)
    })
  )
})

describe("hostile bytes", () => {
  const hello = frameOf(encodeHello({ cluster: "weft", from: "x", runId: 1, to: "a", purpose: "control" }))

  /** Sends bytes, and waits until the connection is closed. */
  const send = (port: number, bytes: Uint8Array) =>
    Effect.callback<void>((resume) => {
      const socket = connect({ host: "127.0.0.1", port }, () => socket.end(bytes))
      socket.on("error", () => {})
      socket.on("close", () => resume(Effect.void))
      socket.resume()
    })

  it.live(
    `end only their connection (${replay})`,
    () =>
      Effect.gen(function* () {
        const random = new SeededRandom(seed)
        const [node] = yield* startOnTcp(["a"])
        const { addresses } = (yield* node!.status).configuration.configuration
        const { port } = parseAddress(addresses["a"]!)!
        const attack = () => {
          const noise = randomBytes(random, random.between(1, 3000))
          return random.pick([
            noise,
            frameOf(noise),
            Buffer.concat([hello, noise]),
            Buffer.concat([hello, frameOf(noise)])
          ])
        }
        const attacks = Array.from({ length: isFullScale ? 100_000 : 200 })
        yield* Effect.forEach(attacks, () => send(port, attack()), { concurrency: 20, discard: true })
        assert.strictEqual(yield* node!.add(1), 1)
      }),
    600_000
  )
})

describe("connections without the password", () => {
  it.live("can't crowd out a node at maxConnections, and are eventually closed", () =>
    Effect.gen(function* () {
      const options = { listen: "127.0.0.1:0", password, maxConnections: 4 }
      const [a, b] = [yield* TcpTransport.make(options), yield* TcpTransport.make(options)]
      const members = { a: a.address, b: b.address }
      const first = yield* startNode({ id: "a", transport: a, members })
      const closings = yield* Effect.forEach(Array.from({ length: 8 }), () =>
        Effect.callback<{ readonly closed: Promise<unknown> }>((resume) => {
          const socket = connect(parseAddress(a.address)!, () => resume(Effect.succeed({ closed })))
          const closed = new Promise((resolve) => socket.on("error", () => {}).on("close", resolve))
          socket.resume()
        })
      )
      const second = yield* startNode({ id: "b", transport: b, members })
      assert.strictEqual(yield* (yield* awaitLeader([first, second])).add(1), 1)
      yield* Effect.promise(() => Promise.all(closings.map(({ closed }) => closed)))
    })
  )
})

describe("a peer", () => {
  const append = (data: Uint8Array): Message => ({
    _tag: "Append",
    from: "a",
    to: "b",
    term: 1,
    prevIndex: 0,
    prevTerm: 0,
    commit: 0,
    sentAt: 0,
    entries: [{ index: 1, term: 1, kind: "command", session: 0, sequence: 0, resolved: 0, data }]
  })
  const timeoutNow: Message = { _tag: "TimeoutNow", from: "a", to: "b", term: 1 }
  const welcome = encodeWelcome({ runId: 1, refusal: undefined })

  /** Starts a server at a free port. Returns its address. */
  const serve = (onSocket: (socket: Socket) => void) => {
    const sockets = new Set<Socket>()
    const server = createServer((socket) => {
      sockets.add(socket)
      socket.on("error", () => {})
      onSocket(socket)
    })
    const start = Effect.callback<string>((resume) => {
      server.listen(0, "127.0.0.1", () => resume(Effect.succeed(addressOf(server))))
    })
    const stop = Effect.sync(() => {
      for (const socket of sockets) socket.destroy()
      server.close()
    })
    return Effect.acquireRelease(start, () => stop)
  }

  /** Connects to a node `b`, without a node of our own. */
  const connectTo = (address: string, options: Partial<TcpTransport.Options> = {}) =>
    Effect.gen(function* () {
      const transport = yield* TcpTransport.make({ listen: "127.0.0.1:0", ...options })
      const connections = yield* transport.open({
        id: "a",
        cluster: "weft",
        identity: () => undefined,
        maxMessageBytes: 0,
        receive: () => {},
        unreachable: () => {},
        answer: () => Effect.never
      })
      connections.connect({ b: [address] })
      yield* until(() => connections.isConnected("b"))
      return connections
    })

  const until = (isTrue: () => boolean) =>
    Effect.repeat(Effect.sync(isTrue), { until: (value) => value, schedule: Schedule.spaced(5) })

  it.live("that reads slowly still gets control messages, and its queue is limited", () =>
    Effect.gen(function* () {
      let heard = 0
      /** Reads only the short messages. */
      const address = yield* serve((socket) => {
        let isNew = true
        const frames: FrameSocket = new FrameSocket(socket, {
          closed: () => {},
          frame: (payload) => {
            if (!isNew) return void (payload.length > 0 && heard++)
            isNew = false
            frames.send(withHead(welcome))
            frames.flush()
            frames.acceptHandshake(1000)
            if (decodeHello(payload).purpose === "data") socket.pause()
          }
        })
      })
      const connections = yield* connectTo(address, { maxQueueBytes: 2 ** 20 })
      const message = append(new Uint8Array(100_000))
      let accepted = 0
      while (connections.send(message) !== false) {
        connections.flush()
        // The kernel's buffers take some megabytes, too.
        assert.isBelow(accepted++, 1000)
      }
      assert.notStrictEqual(connections.send(timeoutNow), false)
      connections.flush()
      yield* until(() => heard === 1)
    })
  )

  it.live("that sends an invalid frame is disconnected, and the reason is reported", () =>
    Effect.gen(function* () {
      const reason = yield* Deferred.make<string>()
      const frame = () => {
        throw new Error("this is wrong")
      }
      const closed = (why: string) => Deferred.doneUnsafe(reason, Effect.succeed(why))
      const address = yield* serve((socket) => new FrameSocket(socket, { frame, closed }))
      const socket = connect(parseAddress(address)!)
      socket.write(frameOf(Buffer.from("x")))
      assert.strictEqual(yield* Deferred.await(reason), "this is wrong")
      socket.destroy()
    })
  )

  it.live("that is removed and added again is reconnected", () =>
    Effect.gen(function* () {
      const sockets: Array<Socket> = []
      const address = yield* serve(
        (socket) => void sockets.push(socket.once("data", () => socket.write(frameOf(welcome))))
      )
      const connections = yield* connectTo(address)
      connections.connect({})
      for (const socket of sockets) socket.destroy()
      yield* until(() => !connections.isConnected("b"))
      connections.connect({ b: [address] })
      yield* until(() => connections.isConnected("b"))
    })
  )

  it.live("that is silent counts as lost, and is connected again", () =>
    Effect.gen(function* () {
      let opened = 0
      const address = yield* serve((socket) => {
        opened++
        socket.once("data", () => socket.write(frameOf(welcome)))
      })
      const logs: Array<string> = []
      const logger = Logger.layer([Logger.make(({ message }) => logs.push(String(message)))])
      const connections = yield* Effect.provide(connectTo(address), logger)
      yield* until(() => !connections.isConnected("b"))
      assert.isFalse(connections.send(timeoutNow))
      // There are two connections, which may be lost one after the other.
      yield* until(() => connections.isConnected("b") && opened >= 4)
      assert.isAtLeast(logs.filter((line) => line.includes("no response")).length, 2)
    })
  )
})
