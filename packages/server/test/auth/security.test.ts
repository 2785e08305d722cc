/** Tries to use a served store without permission, and to exhaust the server's resources. */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Redacted from "effect/Redacted"
import * as RpcClient from "effect/rpc/RpcClient"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import { describe, expect, it } from "vitest"
import { DCounter, DRef, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { Value } from "@weft/domain/core/values/Value"
import { StoreRpcs } from "../../src/protocol/store/StoreRpcs.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import { oldestProtocol } from "../../src/protocol/connection/protocols.ts"
import { ada, authority, bob, eve, nameless, server } from "../support/certificates.ts"
import { attack, memory, prng, random } from "../support/hostile.ts"
import { connect, recorder, run, serve, slowLink, version } from "../support/served.ts"

const token = Redacted.make("open sesame")
const total = DCounter.make("total")

describe("access to a served store", () => {
  it("is granted to a client with the token, in its options or in the URL", () =>
    run(
      Effect.gen(function* () {
        const port = yield* serve({ token })
        expect(yield* version({ url: `weft://127.0.0.1:${port}`, token })).toBe(0)
        expect(yield* version({ url: `weft://open%20sesame@localhost:${port}` })).toBe(0)
      })
    ))

  it("is denied to a client without a token, or with a wrong one", () =>
    run(
      Effect.gen(function* () {
        const port = yield* serve({ token })
        for (const wrong of [undefined, "", "open sesam", "open sesame "]) {
          const given = wrong === undefined ? {} : { token: Redacted.make(wrong) }
          const error = yield* Effect.flip(version({ url: `weft://127.0.0.1:${port}`, ...given }))
          expect(error.reason._tag).toBe("Denied")
        }
      })
    ))

  it("is denied to a replay of a recorded handshake, which does not contain the token", () =>
    run(
      Effect.gen(function* () {
        const port = yield* serve({ token })
        const sent: Array<Buffer> = []
        // A slow handshake would otherwise begin again on a second connection, and the recorder would mix the two.
        yield* version({ url: `weft://127.0.0.1:${yield* recorder(port, sent)}`, token, failoverTimeout: 120_000 })
        expect(Buffer.concat(sent).toString("latin1")).not.toContain("sesame")

        const thief = yield* connect(port)
        thief.socket.write(sent[0]!)
        expect(yield* thief.line).toContain("challenge")
        thief.socket.write(sent[1]!)
        expect(yield* thief.line).toContain("Denied")
        yield* thief.closed
      })
    ))

  it("needs a client certificate that the authority has signed, if the server has tls.ca", () =>
    run(
      Effect.gen(function* () {
        const port = yield* serve({ tls: { ...server, ca: authority }, skipPermissions: true })
        const url = `wefts://localhost:${port}`
        expect(yield* version({ url, tls: { ca: authority, ...ada } })).toBe(0)
        for (const tls of [{ ca: authority }, { ca: authority, ...eve }]) {
          const error = yield* Effect.flip(version({ url, tls }))
          expect(error.reason._tag).toBe("Denied")
        }
        const plain = yield* Effect.flip(version({ url: `weft://localhost:${port}`, timeout: "300 millis" }))
        expect(plain.reason._tag).toBe("Unavailable")
        // A client does not trust a server whose certificate it can't check.
        const untrusted = yield* Effect.flip(version({ url, tls: ada }))
        expect(untrusted.reason._tag).toBe("Denied")
      })
    ))

  it("with the option admin, certificates of other names are users without permissions", () =>
    run(
      Effect.gen(function* () {
        const port = yield* serve({ tls: { ...server, ca: authority }, admin: "ada" })
        const motto = DRef.make("motto", { value: Schema.String, initial: "" })
        const as = (tls: typeof ada) =>
          Store.layer(RemoteStore.layer({ url: `wefts://localhost:${port}`, tls: { ca: authority, ...tls } }))
        yield* Effect.provide(motto.set("hello"), as(ada))
        const error = yield* Effect.flip(Effect.provide(motto.get, as(bob)))
        expect(error.reason).toMatchObject({ _tag: "Denied", message: expect.stringContaining(`"bob"`) })
      })
    ))

  it("a trusted certificate without a common name is neither a user nor the administrator", () =>
    run(
      Effect.gen(function* () {
        const port = yield* serve({ tls: { ...server, ca: nameless.cert }, admin: "ada" })
        const error = yield* Effect.flip(
          version({ url: `wefts://localhost:${port}`, tls: { ca: authority, ...nameless } })
        )
        expect(error.message).toContain("needs a certificate with a common name")
      })
    ))

  it("a server does not start if it would be open to a network, or if its credentials are invalid", () =>
    run(
      Effect.gen(function* () {
        for (const host of ["0.0.0.0", "::", "192.0.2.1"]) {
          const error = yield* Effect.flip(serve({ host }))
          expect(error.reason._tag).toBe("Denied")
        }
        const error = yield* Effect.flip(serve({ token: Redacted.make("") }))
        expect(error.reason._tag).toBe("Denied")
        const shared = yield* Effect.flip(serve({ token, users: { ada: token } }))
        expect(shared.reason).toMatchObject({ _tag: "Denied", message: expect.stringContaining("the same token") })
        const broken = yield* Effect.flip(serve({ tls: { ...server, cert: "no certificate" } }))
        expect(broken.reason._tag).toBe("InvalidInput")
        yield* serve({ host: "0.0.0.0", token: Redacted.make("t".repeat(32)) })
        yield* serve({ host: "0.0.0.0", allowAnyone: true })
      })
    ))

  it("an empty list of users or of authorities does not turn authentication off", () =>
    run(
      Effect.gen(function* () {
        for (const options of [{}, { allowAnyone: true }, { tls: server }]) {
          const { reason } = yield* Effect.flip(serve({ ...options, users: {} }))
          expect(reason).toMatchObject({ _tag: "Denied", message: expect.stringContaining("list of users is empty") })
        }
        const url = `weft://127.0.0.1:${yield* serve({ token, users: {} })}`
        expect((yield* Effect.flip(version({ url }))).reason._tag).toBe("Denied")
        yield* version({ url, token })
        for (const ca of ["", "\n"]) {
          expect((yield* Effect.flip(serve({ tls: { ...server, ca }, admin: "ada" }))).reason._tag).toBe("InvalidInput")
        }
      })
    ))
})

describe("limits", () => {
  it("a client beyond maxConnections gets Unavailable, and may connect once another has left", () =>
    run(
      Effect.gen(function* () {
        // The other clients send nothing, so a short timeout would disconnect them.
        const url = `weft://127.0.0.1:${yield* serve({ maxConnections: 2, handshakeTimeout: 3_600_000 })}`
        const scope = yield* Effect.scope
        const others = yield* Effect.forEach([1, 2], () => Scope.fork(scope))
        for (const other of others) yield* Layer.buildWithScope(RemoteStore.layer({ url }), other)
        const refused = Effect.flip(version({ url, timeout: "300 millis" }))
        // On a busy machine, the time can be over before the server has said why.
        const error = yield* Effect.repeat(refused, { until: ({ message }) => message.includes("maxConnections") })
        expect(error.reason._tag).toBe("Unavailable")
        yield* Scope.close(others[0]!, Exit.void)
        expect(yield* version({ url })).toBe(0)
      })
    ))

  it("silent, unauthenticated connections don't lock out a client with the token", () =>
    run(
      Effect.gen(function* () {
        const port = yield* serve({ token, maxConnections: 2, handshakeTimeout: 600_000 })
        const [first] = yield* Effect.forEach([1, 2, 3, 4], () => connect(port))
        expect(yield* version({ url: `weft://127.0.0.1:${port}`, token })).toBe(0)
        // The oldest unauthenticated client was disconnected.
        yield* first!.closed
      })
    ))

  it("a client that does not finish its handshake within handshakeTimeout is disconnected", () =>
    run(
      Effect.gen(function* () {
        const port = yield* serve({ handshakeTimeout: 50 })
        const silent = yield* connect(port)
        expect(yield* silent.line).toContain("within 50 ms")
        const slow = yield* connect(port)
        slow.socket.write('{"we')
        yield* slow.closed
      })
    ))

  it("a connection can't follow more streams than maxSubscriptions", () =>
    run(
      Effect.gen(function* () {
        const url = `weft://127.0.0.1:${yield* serve({ maxSubscriptions: 2 })}`
        yield* Effect.gen(function* () {
          const { changes } = yield* Backend
          const follow = Stream.runDrain(changes({ from: 0, values: false }))
          const open = yield* Effect.forEach([1, 2], () => Effect.forkChild(follow, { startImmediately: true }))
          const error = yield* Effect.flip(follow)
          expect(error.reason).toMatchObject({ _tag: "Overloaded", limit: "maxSubscriptions", max: 2 })
          // A stream that ends makes room for the next one.
          yield* Fiber.interruptAll(open)
          yield* Effect.provide(total.increment, Store.layer(RemoteStore.layer({ url })))
          const first = Effect.retry(Stream.runHead(changes({ from: 0, values: false })), Schedule.spaced(5))
          yield* Effect.repeat(first, { times: 5 })
        }).pipe(Effect.provide(RemoteStore.layer({ url })))
      })
    ))
})

it("a client that does not read its responses takes little memory, and gets them later", () =>
  run(
    Effect.gen(function* () {
      const port = yield* serve({})
      const { hold, port: slowPort } = yield* slowLink(port)
      const url = `weft://127.0.0.1:${port}`
      const { commit } = yield* Effect.provide(Backend, yield* Layer.build(RemoteStore.layer({ url })))
      // `RemoteStore` would join the reads into a few calls, each with one copy of the value.
      const client = yield* Effect.provide(
        RpcClient.make(StoreRpcs, { flatten: true }),
        yield* Layer.build(RemoteStore.layerConnection({ url: `weft://127.0.0.1:${slowPort}` }))
      )
      const read = client("Store.read", { request: { keys: ["k"], ranges: [] } })
      // For a value above 64 KiB, the response would be only a ticket (`ChunkPace`).
      const write = { _tag: "Set", key: "k", value: new Value(new Uint8Array(60_000)) } as const
      const id = { client: "s", sequence: 1 }
      yield* commit([{ id, resolvedBelow: 0, base: 0, atMillis: 0, reads: [], ranges: [], writes: [write] }])
      expect(yield* read).toHaveProperty("cells")
      const before = memory()
      hold(true)
      const reads = yield* Effect.forkChild(
        Effect.replicateEffect(read, 1000, { concurrency: "unbounded", discard: true })
      )
      // The server answers another client after it has seen these calls.
      yield* Effect.repeat(version({ url }), { times: 5 })
      expect(memory() - before).toBeLessThan(40_000_000)
      hold(false)
      yield* Fiber.join(reads)
    })
  ))

describe("hostile bytes neither crash a server nor leak memory", () => {
  it("from unauthenticated clients", { timeout: 1_200_000 }, () =>
    run(
      Effect.gen(function* () {
        const port = yield* serve({ token })
        const line = () => Buffer.concat([Buffer.from(`{"weft":${oldestProtocol}`), random(20), Buffer.from("}\n")])
        yield* attack(port, () => [random(200), line(), new Uint8Array(100_000).fill(123)][prng.below(3)]!)
        expect(yield* version({ url: `weft://127.0.0.1:${port}`, token })).toBe(0)
      })
    )
  )

  it("from clients: messages with flipped bytes, and with lengths that are too large", { timeout: 1_200_000 }, () =>
    run(
      Effect.gen(function* () {
        const port = yield* serve({})
        const sent: Array<Buffer> = []
        const url = `weft://127.0.0.1:${yield* recorder(port, sent)}`
        yield* Effect.provide(Effect.andThen(total.addAndGet(1), total.get), Store.layer(RemoteStore.layer({ url })))
        const messages = sent.slice(2)
        const flipped = () => {
          const bytes = Uint8Array.from(messages[prng.below(messages.length)]!)
          for (let i = prng.between(1, 4); i > 0; i--) bytes[prng.below(bytes.length)] = prng.below(256)
          return bytes
        }
        const oversized = () => Buffer.concat([Buffer.from([255, 255, 255, prng.below(128) + 1]), random(200)])
        yield* attack(port, () => [random(200), flipped(), flipped(), oversized()][prng.below(4)]!, "client")
        yield* version({ url: `weft://127.0.0.1:${port}` })
      })
    )
  )
})
