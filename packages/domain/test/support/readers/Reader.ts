/** Generates the bodies of transactions that only read, runs them in each way that users can, and checks their results. */
import { strict as assert } from "node:assert"
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Schedule from "effect/Schedule"
import * as Stream from "effect/Stream"
import { Tx } from "../../../src/index.ts"
import type { Prng } from "../../../testing/Prng.ts"
import { plainMap, readOfManyKeys } from "./keyedSubjects.ts"
import type { Subject, Run } from "./Subject.ts"
import { type Call, toPlain } from "./Timeline.ts"
import type { World } from "./World.ts"

type Results = ReadonlyArray<unknown>

/** A body, or a piece of one. It gives one result for each of its reads. */
export interface Body {
  readonly text: string
  readonly reads: ReadonlyArray<Call>
  readonly effect: Run<Results>
}

/** A way to run a body as a transaction. */
export interface Mode {
  readonly name: string
  /** The first result, and those that follow in a live query. */
  readonly results: (body: Run<Results>) => Stream.Stream<Results, unknown, any>
  readonly isReadOnly?: boolean
}

const single = (name: string, run: (body: Run<Results>) => Run<Results>): Mode => ({
  name,
  results: (body) => Stream.fromEffect(run(body))
})

export const byDefault = single("by default", (body) => Tx.transact(body))
export const readOnly: Mode = {
  ...single("readOnly", (body) => Tx.transactWith(body, { readOnly: true })),
  isReadOnly: true
}

export const modes: ReadonlyArray<Mode> = [
  byDefault,
  readOnly,
  single("without retries", (body) => Tx.transactWith(body, { retry: Schedule.recurs(0) })),
  { name: "live", results: (body) => Tx.live(body, { equivalence: () => false }) }
]

export const reading = (read: Call): Body => ({
  text: `${read.subject.name}.${read.text}`,
  reads: [read],
  effect: Effect.map(read.effect, (result) => [toPlain(result)])
})

export const pausing = (pause: Effect.Effect<void>): Body => ({
  text: "pause",
  reads: [],
  effect: Effect.as(pause, [])
})

export const all = (bodies: ReadonlyArray<Body>, isConcurrent = false): Body => ({
  text: `${isConcurrent ? "concurrently" : ""}[${bodies.map(({ text }) => text).join(", ")}]`,
  reads: bodies.flatMap(({ reads }) => reads),
  effect: Effect.map(
    Effect.forEach(bodies, ({ effect }) => effect, { concurrency: isConcurrent ? "unbounded" : 1 }),
    (results) => results.flat()
  )
})

/** The start of a long body. */
export const manyKeys = reading({ ...readOfManyKeys, subject: plainMap })

/** Returns one read of each kind, of each subject. */
export const everything = (subjects: ReadonlyArray<Subject>, random: Prng, pause = Effect.void): Body =>
  all(subjects.flatMap((subject) => subject.reads(random, pause).map((read) => reading({ ...read, subject }))))

/** Draws a body of `size` reads, with pauses, concurrent fibers and branches. */
export const drawBody = (
  subjects: ReadonlyArray<Subject>,
  random: Prng,
  size: number,
  pause: Effect.Effect<void>
): Body => {
  if (size === 1) {
    const subject = random.pick(subjects)
    const read = reading({ ...random.pick(subject.reads(random, random.chance(0.5) ? pause : Effect.void)), subject })
    return random.chance(0.25) ? all([read, pausing(pause)]) : read
  }
  const firstSize = random.between(1, size - 1)
  const [first, second] = [
    drawBody(subjects, random, firstSize, pause),
    drawBody(subjects, random, size - firstSize, pause)
  ]
  const both = all([first, second], random.chance(0.3))
  const around = (name: string, effect: Run<Results>): Body => ({ ...both, text: `${name}(${both.text})`, effect })
  switch (random.below(10)) {
    case 0:
      return around("nested", Tx.transact(both.effect))
    case 1:
      return around("readOnly", Tx.transactWith(both.effect, { readOnly: true }))
    case 2: {
      const givesUp = Effect.andThen(first.effect, Tx.retry)
      return around("orElse", Tx.transact(Tx.orElse(givesUp, () => both.effect)))
    }
    default:
      return both
  }
}

export interface Reader {
  readonly mode: Mode
  readonly body: Body
  /** How often the body may run for the first result. */
  readonly maxRuns: number
  /** Called at the first result. */
  readonly onResult?: () => void
  /** Whether a live query must continue until it shows the writes that were acknowledged before its first result. */
  readonly mustCatchUp?: boolean
}

/** Runs a reader in the readers' process. Fails with its error, and dies if it breaks the law. */
export const check = (world: World, { body, maxRuns, mode, mustCatchUp = false, onResult }: Reader) =>
  Effect.suspend(() => {
    const { timeline } = world
    let [start, runs, goal] = [timeline.acknowledged, 0, -1]
    const first = start
    const counted = Effect.suspend(() =>
      goal < 0 && ++runs > maxRuns ? Effect.die(new Error(`The body runs more than ${maxRuns} times`)) : body.effect
    )
    const isLast = (results: Results): boolean => {
      assert.ok(world.phase < 0.5, "Something has waited for minutes")
      const states = timeline.statesOf(body.reads, results, start)
      if (goal < 0) {
        goal = timeline.acknowledged
        onResult?.()
      }
      // No later result of a live query may be older.
      start = states[0]!
      return !mustCatchUp || states.at(-1)! >= goal
    }
    return world
      .orHangs(world.inOwn(Stream.runDrain(Stream.takeUntil(mode.results(counted), isLast))), "It hangs")
      .pipe(
        Effect.tap(() => Effect.sync(() => assert.ok(goal >= 0, "It has no result"))),
        Effect.catchDefect((cause) => {
          const where = `A reader (${mode.name}) from state ${first} on, run ${runs}. Replay: WEFT_SEED=${world.random.seed}`
          return Effect.die(new Error(`${where}\n${Cause.pretty(Cause.die(cause))}\n${body.text}`))
        })
      ) as Effect.Effect<void, unknown>
  })
