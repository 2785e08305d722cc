/**
 * Speculation outlives the commits of other processes that are independent of it (`ForeignCommits.ts`). This attacks
 * that rule: two busy processes each use their own data, and now and then the other's. A third writes an unrelated map.
 * Messages overtake each other, and the read caches miss channels. `WEFT_SEED=n` replays a run.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import type { Backend } from "../../../src/backend/Backend.ts"
import type { ReadCache } from "../../../src/backend/ReadCache.ts"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import type { Engine } from "../../../src/stm/engine/Engine.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import * as FaultyBackend from "../../../testing/FaultyBackend.ts"
import { Prng } from "../../../testing/Prng.ts"
import { Sim } from "../../../testing/Sim.ts"
import { Situations } from "../../support/Situations.ts"
import { farStore } from "./support/farStore.ts"
import { replay, scale, seedOf } from "./support/scale.ts"
import { Group, type Run } from "./support/sharedGroups.ts"

type Step = (group: Group, ownGroup: Group, process: number) => Effect.Effect<unknown, StoreError, Store>

/** The transactions that belong to one invariant. Each seed runs only some of these families, and so runs them often. */
const families: ReadonlyArray<ReadonlyArray<Step>> = [
  [(g) => g.transfer(), (g) => g.transfer(), (g) => g.sumByKeys(), (g) => g.sumByRanges()],
  [(g, _, process) => g.toggleFlag(process), (g) => g.compareFlags()],
  [(g) => g.takeOrLeaveSeat()],
  [(g) => g.writeTwins(), (g) => g.compareTwins()],
  [(g) => g.addToken(), (g) => g.offerItem(), (g) => g.removeTokens(), (g) => g.compareTally()],
  [(g) => g.addMark(), (g, own) => g.findMark(own), (_, own) => own.transfer(), (g) => g.removeNothing()]
]

const callsPerFiber = 60
const unrelated = DMap.make("unrelated", { key: Schema.Int, value: Schema.Int })

/** Lets some calls of a process leave out channels that its read cache subscribes to. */
const missingChannels = (prng: Prng, share: number) => (backend: Backend["Service"]) => {
  // The cast is right for a link with `hasCache`.
  const cache = backend.readCache as ReadCache
  const ask = cache.ask.bind(cache)
  cache.ask = (reads) => {
    const asked = ask(reads)
    return prng.chance(share) ? { ...asked, channels: asked.channels.filter(() => prng.chance(0.7)) } : asked
  }
  return backend
}

const situations = new Situations(["pending commits outlive a gap", "a gap ends pending commits"])

const noteGaps = ({ groupCommit }: Engine): void => {
  const { speculativeReads } = groupCommit!
  const passGap = speculativeReads.passGap.bind(speculativeReads)
  speculativeReads.passGap = (to) => {
    const hasPassed = passGap(to)
    situations.note(hasPassed ? "pending commits outlive a gap" : "a gap ends pending commits", groupCommit!.hasUnsent)
    return hasPassed
  }
}

const simulate = Effect.fnUntraced(function* (seed: number) {
  const prng = new Prng(seed)
  const run: Run = { prng, problems: new Set(), lastId: 0 }
  const groups = [new Group(run, 0), new Group(run, 1)]
  const steps = [families[seed % families.length]!, ...families.filter(() => prng.chance(0.1))].flat()
  const faults = prng.chance(0.2) ? FaultyBackend.make({ seed, rates: FaultyBackend.badNetwork }) : undefined
  const missedShare = prng.pick([0, 0.05, 0.4])
  const millis = () => 0.5 + prng.pick([0, 0, 0, 0, 2, 8]) * prng.unit()
  const open = farStore()

  const writeUnrelated = Effect.andThen(unrelated.set(0, 0), Effect.sleep(prng.pick([0, 5, 20])))
  yield* Effect.forkScoped((yield* open()).run(Effect.forever(writeUnrelated)))

  const runProcess = Effect.fnUntraced(function* (ownGroup: Group, i: number) {
    faults?.heal()
    const process = yield* open({ hasCache: true, millis, faults, wrap: missingChannels(prng, missedShare) })
    faults?.resume()
    noteGaps(process.engine)
    const otherShare = prng.pick([0.04, 0.12, 0.3])
    const step = Effect.suspend(() => prng.pick(steps)(groups[prng.chance(otherShare) ? 1 - i : i]!, ownGroup, i))
    // Calls that are in step would seldom begin while a commit is pending.
    const call = Effect.suspend(() => Effect.delay(step, 2 * prng.unit()))
    const fiber = Effect.replicateEffect(faults === undefined ? call : Effect.ignore(call), callsPerFiber)
    // Each reply tells the process of a gap, also while all its other fibers wait for their commits.
    yield* Effect.forkScoped(process.run(Effect.forever(Effect.ignore(Effect.delay(unrelated.get(0), 2)))))
    yield* process.run(Effect.replicateEffect(fiber, 8, { concurrency: "unbounded" }))
  })
  yield* Effect.timeout(Effect.forEach(groups, runProcess, { concurrency: "unbounded" }), "1 minute")
  if (faults === undefined) yield* (yield* open()).run(Effect.forEach(groups, (group) => group.checkBalances()))
  return [...run.problems]
})

it("beside processes that mostly use other keys, no body sees a broken invariant, and no update is lost", async () => {
  const first = seedOf(1)
  for (let seed = first; seed < first + scale(24, 200); seed++) {
    const problems = await new Sim({ seed, idleIterations: 1 }).run(
      Effect.catchCause(Effect.scoped(simulate(seed)), (cause) => Effect.succeed([String(cause)]))
    )
    expect(problems, replay("neighbours.simulation.test.ts", seed)).toEqual([])
  }
  situations.assertAllReached()
})
