/**
 * One process can have several reads and commits in flight together, without losing a guarantee. Runs on each store
 * that is reached over a network. Replay with `WEFT_SEED=<seed> npx vitest run
 * test/connections/callsInFlight.processes.test.ts`.
 */
import * as net from "node:net"
import { assert, describe, it } from "@effect/vitest"
import { Effect, Fiber, Layer, Context, Schema, type Scope, Stream } from "effect"
import * as Backends from "@weft/backends/Backends"
import { DCounter, DMap, Store, Tx } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as History from "@weft/domain/testing/History"
import * as Prng from "@weft/domain/testing/Prng"
import * as Serializability from "@weft/domain/testing/Serializability"
import { until } from "@weft/domain/test/until"
import * as Workloads from "@weft/domain/testing/Workloads"
import * as RemoteStore from "@weft/server/RemoteStore"
import { isFullScale } from "@weft/domain/testing/scale"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { onRedis } from "../../packages/backends/test/services/onRedis.ts"
import { serve } from "../../packages/server/test/support/served.ts"

/** The link between a process and its store, with delays and cuts. Each connection keeps the order of its bytes. */
class Link {
  /** All that the process has sent, as latin1. */
  sent = ""
  /** How long the next bytes travel, in milliseconds. */
  millis = (): number => 0
  /** A connection that sends "held" gets no responses from then on, until this Promise settles. */
  released: Promise<unknown> = Promise.resolve()
  private readonly sockets = new Set<net.Socket>()

  /** Breaks all connections. What the process has sent still arrives, perhaps after its second copy. */
  cut(): void {
    for (const socket of this.sockets) socket.destroy()
    this.sockets.clear()
  }

  connect(client: net.Socket, port: number): void {
    const server = net.connect({ port, host: "127.0.0.1", noDelay: true })
    this.sockets.add(client)
    let gate: Promise<unknown> | undefined
    client.on("data", (bytes) => {
      this.sent += bytes.toString("latin1")
      if (bytes.includes("held")) gate = this.released
    })
    this.forward(client, server, () => undefined)
    this.forward(server, client, () => gate)
  }

  private forward(from: net.Socket, to: net.Socket, gate: () => Promise<unknown> | undefined): void {
    let last: Promise<unknown> = Promise.resolve()
    const later = (action: () => unknown): void => {
      const arrived = new Promise((resolve) => setTimeout(resolve, this.millis()))
      last = Promise.all([last, arrived, gate()]).then(action)
    }
    from.on("data", (bytes) => later(() => to.write(bytes)))
    from.on("error", () => {}).on("close", () => later(() => to.end()))
  }
}

/**
 * Starts a process with a link of its own. `onOverlap` is called for each batch that is sent while another is in
 * flight.
 */
const openProcess = Effect.fnUntraced(function* (url: string, onOverlap: (line: Link) => void = () => {}) {
  const address = new URL(url)
  const port = Number(address.port)
  const line = new Link()
  const proxy = net.createServer({ noDelay: true }, (client) => line.connect(client, port))
  yield* Effect.acquireRelease(
    Effect.callback<void>((resume) => void proxy.listen(0, "127.0.0.1", () => resume(Effect.void))),
    () => Effect.sync(() => proxy.close())
  )
  // A server on TCP has an address with a port.
  address.port = String((proxy.address() as net.AddressInfo).port)
  const layer = url.startsWith("weft:") ? RemoteStore.layer({ url: address.href }) : Backends.layer(address.href)
  const backend = Context.get(yield* Layer.build(layer), Backend)
  let batches = 0
  const commit: typeof backend.commit = (requests) =>
    Effect.suspend(() => {
      if (++batches > 1) onOverlap(line)
      return Effect.ensuring(
        backend.commit(requests),
        Effect.sync(() => batches--)
      )
    })
  const context = yield* Layer.build(Store.layer(Layer.succeed(Backend, { ...backend, commit })))
  return { line, run: Effect.provideContext(context) }
})

const names = DMap.make("names", { key: Schema.String, value: Schema.Int })
const total = DCounter.make("total")

const register = (address: Effect.Effect<string, unknown, Scope.Scope>): void => {
  it.live.each([
    ["reads", (key: string) => Effect.asVoid(names.get(key))],
    ["commits", (key: string) => names.set(key, 1)]
  ] as const)("three %s are sent without waiting for each other's responses", ([, request]) =>
    Effect.gen(function* () {
      const { line, run } = yield* openProcess(yield* address)
      yield* run(Effect.andThen(names.set("first", 0), names.get("second")))
      const released = Promise.withResolvers<void>()
      line.released = released.promise
      const fibers = []
      for (const key of ["held 1", "held 2", "held 3"]) {
        fibers.push(yield* Effect.forkChild(run(request(key))))
        yield* until(() => line.sent.includes(key))
      }
      assert.isTrue(fibers.every((fiber) => fiber.pollUnsafe() === undefined))
      // A timeout would also let the next call be sent, but then the first call would have been sent twice.
      assert.lengthOf(line.sent.split("held 1"), 2)
      released.resolve()
      yield* Fiber.joinAll(fibers)
    })
  )

  const seed = Prng.chooseSeed()
  it.live(`delays and cuts while batches overlap break no guarantee (seed ${seed})`, () =>
    Effect.gen(function* () {
      const prng = Prng.make(seed)
      const url = yield* address
      let [overlaps, cuts, added] = [0, 0, 0]
      const cutSometimes = (line: Link): void => {
        if (++overlaps % 25 > 0) return
        cuts++
        setTimeout(() => line.cut(), prng.below(4))
      }
      const { line, run } = yield* openProcess(url, cutSometimes)
      const { version } = yield* run(Tx.versioned(names.set("first", 0)))
      line.millis = () => (prng.chance(0.2) ? prng.below(15) : 0)
      const addOne = Effect.suspend(() => Tx.transact(Effect.andThen(names.set(`${++added}`, 0), total.add(1))))
      const changes = Stream.takeUntil(
        names.changes({ from: version }),
        (change) => "key" in change && change.key === "last"
      )
      const followed = yield* Effect.forkChild(run(Stream.runCollect(changes)))
      for (let round = 0; cuts < (isFullScale ? 100 : 3); round++) {
        const recorder = new History.Recorder()
        const workloads = [
          Workloads.opacity(`bank ${round}`, { accounts: 8 }),
          Workloads.register(`registers ${round}`, { keys: 30, blind: 0.6 }),
          Workloads.listAppend(`logs ${round}`, { keys: 10, layout: "log" })
        ].map((workload) => Workloads.run(workload, { clients: 2, transactions: 8, prng: prng.fork(), recorder }))
        const adders = Effect.as(Effect.replicateEffect(addOne, 24, { concurrency: 3 }), [])
        const problems = yield* run(Effect.all([...workloads, adders], { concurrency: "unbounded" }))
        assert.deepStrictEqual(problems.flat(), [])
        const verdict = Serializability.check(recorder.history())
        assert.isTrue(verdict.ok, Serializability.format(recorder.history(), verdict))
      }
      yield* run(names.set("last", 0))
      assert.strictEqual(yield* run(total.get), added)
      assert.deepStrictEqual(
        (yield* Fiber.join(followed)).map(({ _tag }) => _tag),
        Array(added + 1).fill("Added")
      )
    })
  )
}

onRedis("calls in flight on Redis", ({ address }) => register(Effect.sync(address)))

onPostgres("calls in flight on PostgreSQL", ({ address }) => register(Effect.sync(address)))

describe("calls in flight on a server", () => register(Effect.map(serve({}), (port) => `weft://127.0.0.1:${port}`)))
