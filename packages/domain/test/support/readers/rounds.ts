/** Generated rounds: a few readers start concurrently, and writers change what they read, mostly while they pause. */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import { numbers, type Subject } from "./Subject.ts"
import { plainMap } from "./keyedSubjects.ts"
import { all, check, drawBody, manyKeys, type Mode, modes as allModes, pausing } from "./Reader.ts"
import type { World } from "./World.ts"

/** A reader pauses at most this often in each run of its body, which keeps a round cheap. */
const maxPauses = 3

interface Round {
  readonly world: World
  readonly subjects: ReadonlyArray<Subject>
  /** Whether the next pause begins a period. */
  endsPeriod: boolean
  readonly hasOnePeriod: boolean
  /** Writes that nobody has waited for. */
  readonly racing: Array<Fiber.Fiber<void>>
}

/** Returns a reader's run, and a run of the same reads that only fills the cache. */
const drawReader = (round: Round, mode: Mode) => {
  const { subjects, world } = round
  const [random, ofWrites] = [world.random.fork(), world.random.fork()]
  const isLong = random.chance(0.6)
  let [pauses, isPausing] = [0, false]
  const writes = Effect.gen(function* () {
    // An engine may treat young and old transactions differently.
    if (ofWrites.chance(0.5)) yield* world.pass(100)
    yield* world.writeMany(ofWrites.between(1, 3), isLong ? [...new Set([...subjects, plainMap])] : subjects, ofWrites)
    if (!round.endsPeriod) return
    round.endsPeriod = false
    yield* Effect.andThen(world.nextPeriod, world.writeMany(ofWrites.below(3), subjects, ofWrites))
  })
  const pause = Effect.suspend(() => {
    if (!isPausing || pauses++ >= maxPauses) return Effect.void
    const isRacing = round.hasOnePeriod && ofWrites.chance(0.25)
    return Effect.flatMap(world.fork(writes), (fiber) =>
      isRacing ? Effect.sync(() => void round.racing.push(fiber)) : Fiber.join(fiber)
    )
  })
  const [before, after] = [random.between(1, 2), random.between(1, isLong ? 12 : 2)]
  const drawn = [drawBody(subjects, random, before, pause), pausing(pause), drawBody(subjects, random, after, pause)]
  const body = all(isLong ? [manyKeys, ...drawn] : drawn)
  const effect = Effect.suspend(() => {
    pauses = 0
    return body.effect
  })
  const maxRuns = mode.isReadOnly === true ? 1 : isLong ? 2 : 3
  const reader = { mode, body: { ...body, effect }, maxRuns, mustCatchUp: round.hasOnePeriod }
  const run = Effect.suspend(() => {
    isPausing = true
    return check(world, { ...reader, onResult: () => (isPausing = false) })
  })
  return { run, warmUp: check(world, { ...reader, mode: allModes[0]!, maxRuns: 3 }) }
}

/**
 * Starts a write of the readers' process, and holds its commit or the reply back. Returns the effect that lets it
 * continue.
 */
const holdCommit = Effect.fnUntraced(function* ({ subjects, racing, world }: Round) {
  const { gates, isHolding } = world.tap
  const gate = world.random.pick([gates.requests, gates.replies])
  yield* Effect.andThen(isHolding.close, gate.close)
  const write = yield* world.fork(world.write(subjects, world.random.fork(), true))
  racing.push(write)
  // A store in memory commits immediately, and some writes change nothing.
  yield* Effect.raceFirst(isHolding.await, Fiber.join(write))
  return gate.open
})

const playRound = Effect.fnUntraced(function* (
  world: World,
  subjects: ReadonlyArray<Subject>,
  modes: ReadonlyArray<Mode>
) {
  const { random } = world
  const endsPeriod = random.chance(0.3)
  const round: Round = { world, subjects, endsPeriod, hasOnePeriod: !endsPeriod, racing: [] }
  if (world.phase > 0.25) yield* world.nextPeriod
  const readers = numbers(random.between(1, 3)).map(() => drawReader(round, random.pick(modes)))
  yield* world.writeMany(2, subjects)
  if (random.chance(0.5)) for (const { warmUp } of readers) yield* warmUp
  // The cache is then out of date.
  if (random.chance(0.5)) yield* world.writeMany(1, subjects)
  const release = random.chance(0.3) ? yield* holdCommit(round) : Effect.void
  const running = yield* Effect.forEach(readers, ({ run }) => Effect.forkChild(run, { startImmediately: true }))
  yield* Effect.andThen(Effect.yieldNow, release)
  yield* Fiber.joinAll(running)
  yield* Fiber.joinAll(round.racing)
  assert.equal(world.tap.priorities, 0, `A reader has taken priority. Replay: WEFT_SEED=${random.seed}`)
})

export interface RoundOptions {
  /** Default: all ways to run a transaction in the process. */
  readonly modes?: ReadonlyArray<Mode>
  /** Whether the readers' process restarts now and then, so that its cache is cold. Default: `true`. */
  readonly restarts?: boolean
}

/** Plays `count` rounds. The rounds rotate through the subjects, and each adds up to two others. */
export const playRounds = Effect.fnUntraced(function* (
  world: World,
  subjects: ReadonlyArray<Subject>,
  count: number,
  { modes = allModes, restarts = true }: RoundOptions = {}
) {
  const { random } = world
  for (let i = 0; i < count; i++) {
    if (restarts && random.chance(0.1)) yield* world.restart
    const chosen = new Set([subjects[i % subjects.length]!, ...random.shuffle(subjects).slice(0, random.below(3))])
    yield* playRound(world, [...chosen], modes)
  }
})
