/**
 * The harness for the tests of `ForeignCommits.ts`. A *scene* has one process, 1 ms away from its store, in simulated
 * time. A test commits to that store as another process, which leaves a *gap* in the versions that the first one knows.
 * It also delays single messages, so that one condition decides. `verify/neighbours.simulation.test.ts` attacks the
 * same rules at random. The tests use three more terms:
 *
 * - A *channel* is a group of keys whose changes a process can subscribe to. Here it is all keys with one prefix.
 * - A *lineage* is a run of pending commits that may read each other's writes. A gap that touches them ends it.
 * - A process earns *credit* by reading pending writes. Only with credit does it look up the keys of a gap.
 *
 * For example, this script shows that a pending commit stays readable after a gap:
 *
 * ```ts
 * const pending = yield* delay("commit request", raw.set(own, 1)) // The request does not reach the store yet.
 * commitElsewhere(set(x, 1))
 * yield* noticeGap()
 * const reader = yield* watch(raw.get(own)) // `reader.seen` is [1].
 * yield* pending.resume
 * ```
 */
import * as Arr from "effect/Array"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Latch from "effect/Latch"
import type * as Scope from "effect/Scope"
import * as MemoryBackend from "../../../../src/backend/MemoryBackend.ts"
import type { ReadCache } from "../../../../src/backend/ReadCache.ts"
import type { StoreError } from "../../../../src/backend/StoreError.ts"
import type { Write } from "../../../../src/core/commits/Commit.ts"
import { keysWithin } from "../../../../src/core/keys/Key.ts"
import type { TxView } from "../../../../src/stm/kernel/TxView.ts"
import type { Store } from "../../../../src/stm/store/Store.ts"
import * as Tx from "../../../../src/stm/Tx.ts"
import { Sim } from "../../../../testing/Sim.ts"
import * as FarStore from "../../../support/FarStore.ts"
import { number, raw, toNumber } from "../../support.ts"

type Work<A = unknown> = Effect.Effect<A, StoreError, Store>

/** Each of these keys is in a channel of its own. Most tests keep `x` and `y` equal, and `own` has a pending write. */
export const [x, y, own, counter] = ["x\0k", "y\0k", "own\0k", "counter\0k"]
export const channelOf = (key: string) => key.slice(0, -1)

export const set = (key: string, n: number): Write => ({ _tag: "Set", key, value: number(n) })
export const add = (key: string, delta: number): Write => ({ _tag: "Add", key, delta })

/** Two ways to read a number: by its key, or as the first row of its channel. */
export const readers = {
  key: (tx: TxView, key: string) => toNumber(tx.get(key)),
  range: (tx: TxView, key: string) => toNumber(tx.range(keysWithin(channelOf(key)))[0]?.value)
}
export const getByRange = (key: string) => raw.run((tx) => readers.range(tx, key))

/** Tells the route which kind of call it carries. */
const Call = Context.Reference<"read" | "commit">("test/Call", { defaultValue: () => "read" })
type Message = `${"read" | "commit"} ${"request" | "reply"}`

/** In simulated time, this lets everything happen that no test delays. */
export const settle = Effect.sleep(50)

const makeScene = Effect.fnUntraced(function* (hasCredit: boolean) {
  const server = MemoryBackend.make()
  const delayed = new Map<Message, Latch.Latch>()
  const travel = (way: "request" | "reply") =>
    Effect.flatMap(Call, (call) => {
      const latch = delayed.get(`${call} ${way}`)
      delayed.delete(`${call} ${way}`)
      return latch?.await ?? Effect.sleep(1)
    })
  const far = FarStore.remote(server, { there: travel("request"), back: travel("reply") })
  const backend: typeof far = { ...far, commit: (batch) => Effect.provideService(far.commit(batch), Call, "commit") }
  const { engine, run, stats } = yield* FarStore.openProcess(backend, { reportInterval: 0 })
  const { speculativeReads } = engine.groupCommit!

  // A call that does not ask for a channel hears nothing of its keys. The cast is right for `FarStore.remote`.
  const cache = backend.readCache as ReadCache
  const ask = cache.ask.bind(cache)
  let missed: string | undefined
  cache.ask = (reads) => {
    const asked = ask(reads)
    return { ...asked, channels: asked.channels.filter((channel) => channel !== missed) }
  }

  let count = 0
  const commitElsewhere = (...writes: ReadonlyArray<Write>) => {
    const id = { client: "another process", sequence: ++count }
    server.sync!.commit([
      { id, resolvedBelow: 0, base: server.sync!.version, atMillis: 0, reads: [], ranges: [], writes }
    ])
  }
  const start = <A>(work: Work<A>) => Effect.tap(Effect.forkChild(run(work), { startImmediately: true }), settle)
  const earnCredit = () => {
    for (let i = 0; i < 64; i++) speculativeReads.foreign.earnCredit()
  }

  yield* run(raw.run((tx) => [x, y, own].forEach((key) => tx.set(key, number(0)))))
  // The read cache subscribes to what it has read.
  yield* run(raw.run((tx) => tx.prefetch([x, y, own, counter, "new\0"], [])))
  if (hasCredit) earnCredit()
  return {
    speculativeReads,
    stats,
    /** Runs work in this process. */
    run,
    /** Starts work in this process, and lets it get as far as it can. Returns its fiber. */
    start,
    /** Gives the process the credit of much speculation. Without credit, it does not look up the keys of gaps. */
    earnCredit,
    /** Another process commits. This one does not know yet. */
    commitElsewhere,
    /** The process learns of the commits so far, except for their keys in the channel of `missedKey`. */
    noticeGap: Effect.fnUntraced(function* (missedKey?: string) {
      missed = missedKey && channelOf(missedKey)
      // A key that is not cached needs a round trip, whose reply has the store's version.
      yield* run(raw.get(`new\0${++count}`))
      missed = undefined
    }),
    /** Starts work, and delays the next message of a kind. `resume` lets the work end. */
    delay: Effect.fnUntraced(function* <A>(message: Message, work: Work<A>) {
      const latch = Latch.makeUnsafe()
      delayed.set(message, latch)
      const fiber = yield* start(work)
      return { resume: Effect.andThen(latch.open, Fiber.join(fiber)) }
    }),
    /** Starts a transaction. `seen` gets the result of each attempt, also of those that are aborted. */
    watch: Effect.fnUntraced(function* <A>(body: Work<A>) {
      const seen: Array<A> = []
      const fiber = yield* start(Tx.transact(Effect.map(body, (result) => void seen.push(result))))
      return { seen, end: Fiber.join(fiber) }
    })
  }
})

export type Scene = Effect.Success<ReturnType<typeof makeScene>>

export type Step = Effect.Effect<unknown, StoreError>

export const simulate = (test: Effect.Effect<void, StoreError, Scope.Scope>) =>
  new Sim({ idleIterations: 1 }).run(Effect.orDie(Effect.scoped(test)))

/** Plays a script in a new scene, in which `x`, `y` and `own` are 0. For `hasCredit`, see `earnCredit`. */
export const play = (script: (scene: Scene) => Generator<Step, void>, { hasCredit = true } = {}) =>
  simulate(Effect.flatMap(makeScene(hasCredit), (scene) => Effect.gen(() => script(scene))))

/** Makes more gaps than a process remembers, while it keeps speculating. */
export const makeManyGaps = ({ commitElsewhere, earnCredit, noticeGap }: Scene, keyOf = (_: number) => "other\0k") =>
  Effect.forEach(Arr.range(1, 300), (i) => {
    earnCredit()
    commitElsewhere(set(keyOf(i), 1))
    return noticeGap()
  })

/** Whether the read cache has heard the keys of a gap in a channel. If not, any of them may have changed. */
export const hearings = ["heard", "missed"] as const
/** Returns the argument of `noticeGap`. */
export const missedIf = (hearing: (typeof hearings)[number], key: string) => (hearing === "missed" ? key : undefined)
