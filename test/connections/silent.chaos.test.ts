/**
 * A silent connection drops all bytes without closing. The process must notice and replace it, and lose no lock, call
 * or wake-up. Runs on each store with its default checks. The tests mostly wait, so they run together. `npm run
 * test:full -- connections/silent --silent=false` makes three passes, and prints each stall.
 */
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Layer, Stream } from "effect"
import { isFullScale } from "@weft/domain/testing/scale"
import { until } from "@weft/domain/test/until"
import { hangMillis, withLongLease } from "@weft/domain/test/timeouts"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { type Network, networkTo, type Wire } from "./Network.ts"
import { type Target, stores, typedClients } from "./targets.ts"

const pauseMillis = 50

const waitUntil = (what: string, isTrue: () => boolean) =>
  until(isTrue, { what, pause: Effect.sleep(pauseMillis), maxPauses: hangMillis / pauseMillis })

const nameOf = ({ purpose, server }: Wire): string => `${purpose} of server ${server}`

/** Waits until the process has exactly its permanent connections, and none for a probe. Returns their names. */
const settled = Effect.fnUntraced(function* (network: Network, purposes: ReadonlyArray<string>) {
  const kept = () => new Map(network.open.map((wire) => [nameOf(wire), wire.purpose]))
  yield* waitUntil("its connections", () => String([...kept().values()].sort()) === String(purposes.toSorted()))
  return [...kept().keys()]
})

/** Silences the next connection with this name that sends a commit. The request arrives, and the response is lost. */
const silenceNextCall = (network: Network, name: string) =>
  Effect.callback<ReadonlyArray<Wire>>((resume) => {
    const { onRequest } = network
    network.onRequest = (wire, text) => {
      // WebSocket frames are masked, so any frame counts as a commit.
      const isCommit = text.includes("writes") || /^[\x81\x82]/.test(text)
      if (nameOf(wire) !== name || !isCommit) return text
      network.onRequest = onRequest
      wire.isSilent = true
      resume(Effect.succeed([wire]))
      return text
    }
  })

const silence = (network: Network, name: string) =>
  Effect.sync(() => {
    const wires = network.open.filter((wire) => name === "all" || nameOf(wire) === name)
    for (const wire of wires) wire.isSilent = true
    return wires
  })

/**
 * Follows the changes of the counter `bell`. The returned effect checks that each of several commits of another process
 * is pushed, and wakes the stream.
 */
const follow = Effect.fnUntraced(function* <R>({ layer, office, push }: Target<R>, url: string, network: Network) {
  const ring = Effect.provideContext(Effect.orDie(office.bell.increment), yield* Layer.build(layer(url)))
  let [wakeUps, pushes] = [0, 0]
  network.onResponse = ({ purpose }, text) => {
    if (push === undefined || (purpose !== "calls" && push.test(text))) pushes++
  }
  yield* Effect.forkScoped(Stream.runForEach(office.bell.changes(), () => Effect.sync(() => wakeUps++)))
  const isWoken = () => wakeUps > 0 && pushes > 0
  return Effect.gen(function* () {
    wakeUps = pushes = 0
    yield* until(isWoken, { pause: Effect.andThen(ring, Effect.sleep(200)) })
    for (let i = 0; i < 3; i++) {
      wakeUps = pushes = 0
      yield* ring
      yield* waitUntil("a push", isWoken)
    }
  })
})

const checkSilence = Effect.fnUntraced(function* <R>(target: Target<R>, mode: "under traffic" | "at rest") {
  const { servers, url } = yield* target.start
  const { desk, writes } = target.office
  const network = yield* networkTo(servers)
  let [commits, stallMillis] = [0, 0]
  const commit = Effect.gen(function* () {
    const startMillis = performance.now()
    yield* writes.increment
    commits++
    stallMillis = Math.max(stallMillis, performance.now() - startMillis)
  })
  const print = (name: string, startMillis: number) => {
    const figures = `replaced after ${Math.round(performance.now() - startMillis)} ms, longest call ${Math.round(stallMillis)} ms`
    if (isFullScale) console.log(`${target.name}, ${mode}, ${name}: ${figures}`)
  }

  const loseConnection = Effect.fnUntraced(function* (name: string) {
    let isOver = false
    network.warnings.length = stallMillis = 0
    const hasTraffic = mode === "under traffic"
    const busy = Effect.repeat(Effect.delay(commit, 100), { until: () => isOver })
    const traffic = yield* Effect.forkChild(Effect.all(hasTraffic ? [busy, busy] : [], { concurrency: 2 }))
    const wires = yield* (hasTraffic && name.startsWith("calls") ? silenceNextCall : silence)(network, name)
    const startMillis = performance.now()
    yield* waitUntil(`the end of ${name}`, () => wires.every(({ isOpen }) => !isOpen))
    isOver = true
    yield* commit
    yield* Fiber.join(traffic)
    print(name, startMillis)
    assert.isNotEmpty(network.warnings, name)
    assert.strictEqual(yield* writes.get, commits, name)
  })

  network.silentHandshakes = 1
  const startMillis = performance.now()
  yield* Effect.gen(function* () {
    yield* commit
    print("the first handshake", startMillis)
    const wakesUp = yield* follow(target, url, network)
    const silenceEach = Effect.gen(function* () {
      const names = yield* settled(network, target.purposes)
      for (const name of [...names, "all"]) {
        yield* loseConnection(name)
        yield* wakesUp
        assert.sameMembers(yield* settled(network, target.purposes), names)
      }
    })
    yield* wakesUp
    yield* desk.write("/import").withLock(Effect.replicateEffect(silenceEach, isFullScale ? 3 : 1, { discard: true }))
  }).pipe(
    Effect.scoped,
    Effect.provide(Layer.provideMerge(target.layer(network.through(url)), network.logger)),
    withLongLease
  )
})

const register = <R>(target: Target<R>) =>
  describeUnless(
    target.lacking,
    target.name,
    () =>
      it.live("each silent connection is replaced and logged, and costs no lock, call or wake-up", () =>
        Effect.all([checkSilence(target, "under traffic"), checkSilence(target, "at rest")], { concurrency: 2 })
      ),
    { concurrent: true }
  )

stores.forEach(register)
typedClients.forEach(register)
