/** Tests the keep-alives between a browser client and its server. The side under test has a simulated clock. */
import { WebSocket } from "@effect/platform-node/NodeWS"
import { expect, it } from "@effect/vitest"
import { Effect, Layer } from "effect"
import { TestClock } from "effect/testing"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { until } from "@weft/domain/test/until"
import { Store } from "@weft/domain/Store"
import { WebSocketLink } from "../../src/client/transport/webSocketTransport.ts"
import { introduceOver } from "../../src/protocol/connection/introduction.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { proxy } from "../support/connection.ts"
import { app, login, portOf, remote, visit } from "../support/endUsers.ts"

const start = Effect.map(
  Layer.build(Layer.provide(StoreServer.layerWith(app, { port: 0, login }), Store.layer(MemoryBackend.layer()))),
  portOf
)
const { withLive } = TestClock

it.effect.each([
  ["nothing", 11, 13],
  ["a call", 4, 5],
  ["online", 4, 5]
] as const)("a client pings every 10 seconds, and detects a dead link (trigger: %s)", ([cause, least, most]) =>
  Effect.gen(function* () {
    const port = yield* withLive(start)
    const [line, page] = [yield* proxy(() => port), new EventTarget()]
    const { on, sockets } = yield* visit(line.port, { page })
    yield* on(remote.count({}))
    const socket = sockets[0]!
    const send = socket.send.bind(socket)
    let [pings, pongs] = [0, 0]
    socket.send = (bytes: Uint8Array) => {
      pings += Number(Buffer.from(bytes).includes("Ping"))
      return send(bytes)
    }
    socket.on("message", () => (pongs = pings))
    const check = TestClock.adjust(1250)
    let checks = 0
    for (; pings < 4; checks++) yield* Effect.andThen(check, withLive(until(() => pongs === pings)))
    expect(checks).toBeGreaterThan(3 * 8)

    line.swallowResponses()
    yield* check
    if (cause === "a call") yield* Effect.forkScoped(on(remote.count({})), { startImmediately: true })
    if (cause === "online") page.dispatchEvent(new Event(cause))
    for (checks = 0; sockets.length === 1; checks++) yield* check
    expect(checks).toBeGreaterThanOrEqual(least)
    expect(checks).toBeLessThanOrEqual(most)
  })
)

it.effect("a server sends a Pong for each part of a long message from a client that was idle", () =>
  Effect.gen(function* () {
    const link = new WebSocketLink(new WebSocket(`ws://127.0.0.1:${yield* start}`))
    yield* Effect.addFinalizer(() => Effect.sync(() => link.destroy()))
    yield* link.opened
    const read = Effect.map(Effect.orDie(link.pull), ([bytes]) => new TextDecoder().decode(bytes))
    yield* introduceOver({ write: (text) => link.write(text), read }, undefined)
    for (let part = 0; part < 3; part++) {
      yield* Effect.replicateEffect(TestClock.adjust(250), 3)
      link.write(" ")
      while (link.readableLength === 0) yield* Effect.andThen(withLive(Effect.sleep(5)), TestClock.adjust(250))
      expect(yield* read).toContain("Pong")
    }
  })
)
