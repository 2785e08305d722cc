/** Tests what a browser client shows and sends while its connection is open, but does not respond. */
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Latch, Layer } from "effect"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { Store } from "@weft/domain/Store"
import { until } from "@weft/domain/test/until"
import { networkTo } from "../../../../test/connections/Network.ts"
import { OnSend } from "../../src/client/live/LiveQueries.ts"
import * as Live from "../../src/Live.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { app, login, portOf, remote, sign, visit } from "../support/endUsers.ts"

const start = Effect.gen(function* () {
  const [memory, commits] = [MemoryBackend.make(), Latch.makeUnsafe(true)]
  const backend = Layer.succeed(Backend, { ...memory, commit: (all) => commits.whenOpen(memory.commit(all)) })
  const server = StoreServer.layerWith(app, { port: 0, login, failoverTimeout: 200 })
  const port = portOf(yield* Layer.build(Layer.provide(server, Store.layer(backend))))
  const network = yield* networkTo([{ port }])
  const [page, user] = [new EventTarget(), { token: yield* sign("ada") }]
  const credentials = Effect.sync(() => user.token)
  const { on } = yield* visit(Number(network.through(`:${port}`).slice(1)), { credentials, page })
  const live = yield* on(Live.client)
  const shows = (state: Live.Snapshot["connection"]) => until(() => live.snapshot().connection === state)
  yield* shows("connected")
  const note = { isSent: false }
  const mutation = Effect.provideService(on(remote.myNote({ text: "a" })), OnSend, () => (note.isSent = true))
  const mutate = Effect.forkScoped(live.mutate(mutation), { startImmediately: true })
  return { commits, live, mutate, network, note, on, page, shows, user }
})

it.live.each(["the old connection", "a new connection"])("a silent network shows, and %s ends that", (cure) =>
  Effect.gen(function* () {
    const { mutate, network, note, on, shows } = yield* start
    network.beginOutage("is silent")
    yield* shows("reconnecting")
    const fiber = yield* mutate
    yield* until(() => network.wires.length > 1)
    assert.isFalse(note.isSent)
    if (cure === "a new connection") network.silentHandshakes = 0
    else for (const wire of network.open.slice(0, 1)) wire.isSilent = false
    yield* Effect.andThen(shows("connected"), Fiber.join(fiber))
    assert.deepStrictEqual([note.isSent, yield* on(remote.myNotes({}))], [true, ["a"]])
  })
)

it.live("a browser that goes offline shows that at once, and continues if it still reaches its server", () =>
  Effect.gen(function* () {
    const { live, mutate, note, page, shows } = yield* start
    page.dispatchEvent(new Event("offline"))
    assert.strictEqual(live.snapshot().connection, "reconnecting")
    const fiber = yield* mutate
    assert.isFalse(note.isSent)
    yield* Effect.andThen(Fiber.join(fiber), shows("connected"))
  })
)

it.live("a store that reads, but does not commit, shows as unavailable, and mutations are still sent", () =>
  Effect.gen(function* () {
    const { commits, mutate, note, shows } = yield* start
    yield* Effect.andThen(commits.close, shows("unavailable"))
    const fiber = yield* mutate
    yield* until(() => note.isSent)
    yield* Effect.all([commits.open, Fiber.join(fiber), shows("connected")])
  })
)

it.live("a client learns that its login has ended, although its old connection stays silent", () =>
  Effect.gen(function* () {
    const { network, shows, user } = yield* start
    for (const wire of network.wires) wire.isSilent = true
    user.token = ""
    yield* shows("denied")
  })
)
