/** Records what a client sends to a server, from its handshake on, and sends it again to another server. */
import { once } from "node:events"
import * as net from "node:net"
import { Context, Effect, Layer, Schedule } from "effect"
import { SocketServer } from "effect/socket/SocketServer"
import { Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as RemoteStore from "@weft/server/RemoteStore"
import * as StoreServer from "@weft/server/StoreServer"
import { fill } from "./contents.ts"

/** Bytes that the client has sent, and the store's version at that time. */
type Step = readonly [version: number, hex: string]

/**
 * Serves a store that gives the same versions to the same commits each time. Clients can't tell two such stores apart.
 */
const server = Effect.gen(function* () {
  const memory = Context.get(yield* Layer.build(MemoryBackend.layer({ version: 1 })), Backend)
  const { capabilities, changes, commit, outcome, read } = memory
  const backend = Layer.succeed(Backend, {
    capabilities,
    location: () => ({ name: "recorded" }),
    changes,
    commit,
    outcome,
    read
  })
  // A replay does not respond like a live client, so the server must not time it out.
  const longTimeouts = StoreServer.layer({
    port: 0,
    failoverTimeout: 120_000,
    handshakeTimeout: 120_000,
    maxQueueTime: 120_000
  })
  const { address } = Context.get(yield* Layer.build(Layer.provide(longTimeouts, backend)), SocketServer)
  const version = () => Effect.runSync(read({ keys: [], ranges: [] })).version
  return { backend, port: "port" in address ? address.port : 0, version }
})

export const recordClient = Effect.gen(function* () {
  const { port, version } = yield* server
  const steps: Array<Step> = []
  const proxy = net.createServer((client) => {
    const line = net.connect(port, "127.0.0.1").on("error", () => {})
    client.on("error", () => {}).on("data", (bytes: Buffer) => steps.push([version(), bytes.toString("hex")]))
    client.pipe(line).pipe(client)
  })
  yield* Effect.addFinalizer(() => Effect.sync(() => proxy.close()))
  yield* Effect.callback<void>((resume) => void proxy.listen(0, "127.0.0.1", () => resume(Effect.void)))
  const url = `weft://127.0.0.1:${(proxy.address() as net.AddressInfo).port}`
  yield* Effect.provide(fill, Store.layer(RemoteStore.layer({ url })))
  return Buffer.from(JSON.stringify([...steps, [version(), ""]]))
})

export const replayClient = Effect.fnUntraced(function* (recorded: Buffer) {
  const { backend, port, version } = yield* server
  const socket = net.connect(port, "127.0.0.1").on("error", () => {})
  yield* Effect.addFinalizer(() => Effect.sync(() => socket.destroy()))
  let responses = ""
  socket.on("data", (bytes: Buffer) => (responses += bytes.toString("latin1")))
  const steps: ReadonlyArray<Step> = JSON.parse(recorded.toString())
  for (const [i, [before, hex]] of steps.entries()) {
    // The first two steps are the handshake. The server responds to each with a line.
    const isReady = () => version() >= before && responses.split("\n", 3).length > Math.min(i, 2)
    yield* Effect.sync(isReady).pipe(
      Effect.repeat({ until: (ready) => ready, schedule: Schedule.spaced(1) }),
      Effect.timeoutOrElse({ duration: "1 minute", orElse: () => Effect.die(`step ${i} is not reached: ${responses}`) })
    )
    socket.write(hex, "hex")
  }
  return backend
})

/** Returns what a server responds to the first message of a recorded client. */
export const greet = Effect.fnUntraced(function* (recorded: Buffer) {
  const socket = net.connect((yield* server).port, "127.0.0.1")
  yield* Effect.addFinalizer(() => Effect.sync(() => socket.destroy()))
  const [first]: ReadonlyArray<Step> = JSON.parse(recorded.toString())
  socket.write(first![1], "hex")
  return String(yield* Effect.promise(() => once(socket, "data")))
}, Effect.scoped)
