/** Helpers for work that waits: a directory on the disk, a store in it, and rates by the wall clock. */
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import * as FileBackend from "@weft/backends/FileBackend"
import * as DRef from "@weft/domain/DRef"
import { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import { warmUp, type Measure } from "../lib.ts"

/** Creates a temporary directory in `WEFT_BENCH_DIR`, or in the system's temporary folder. */
export const inDirectory = async <A>(use: (directory: string) => Promise<A>): Promise<A> => {
  const parent = process.env["WEFT_BENCH_DIR"] ?? os.tmpdir()
  const directory = fs.mkdtempSync(path.join(parent, "weft-bench-"))
  try {
    return await use(directory)
  } finally {
    fs.rmSync(directory, { recursive: true, force: true })
  }
}

/** Runs a program on a file store. */
export const onFile = <A, E>(file: string, program: Effect.Effect<A, E, Store>): Promise<A> =>
  Effect.runPromise(
    Effect.provide(program, Store.layer(FileBackend.layer({ path: file }))) as Effect.Effect<A, E | StoreError>
  )

/** Minimum operations before a measurement, if they take at most `MAX_WARM_UP_SECONDS`. V8 counts calls, not time. */
const WARM_UP_OPERATIONS = 10_000
const MAX_WARM_UP_SECONDS = 10

/** Returns whether to continue after a number of operations. */
type Continues = (count: number) => boolean

/** Limits a warm-up that starts now. */
const warming = (seconds: number): Continues => {
  const from = performance.now()
  return (count) => {
    const past = (performance.now() - from) / 1000
    return past < warmUp(seconds) || (count < WARM_UP_OPERATIONS && past < MAX_WARM_UP_SECONDS)
  }
}

const before =
  (until: number): Continues =>
  () =>
    performance.now() < until

/** Rate of `writers` loops that each wait for their own promise. */
export const promiseRate = async (
  one: (writer: number, i: number) => Promise<unknown>,
  writers: number,
  seconds: number
): Promise<number> => {
  const all = async (continues: Continues): Promise<number> => {
    let sum = 0
    const loop = async (writer: number): Promise<void> => {
      for (let i = 0; continues(sum); i++) {
        await one(writer, i)
        sum++
      }
    }
    await Promise.all(Array.from({ length: writers }, (_, writer) => loop(writer)))
    return sum
  }
  await all(warming(seconds))
  const from = performance.now()
  const count = await all(before(from + seconds * 1000))
  return count / ((performance.now() - from) / 1000)
}

const countWhile = <E, R>(
  body: (fiber: number) => (i: number) => Effect.Effect<unknown, E, R>,
  fibers: number,
  continues: Continues
): Effect.Effect<ReadonlyArray<number>, E, R> =>
  Effect.suspend(() => {
    let sum = 0
    const counts = Array.from({ length: fibers }, () => 0)
    const loops = counts.map((_, fiber) => {
      const one = body(fiber)
      return Effect.whileLoop({
        while: () => continues(sum),
        body: () => one(counts[fiber]!),
        step: () => {
          counts[fiber]! += 1
          sum++
        }
      })
    })
    return Effect.as(Effect.all(loops, { concurrency: "unbounded", discard: true }), counts)
  })

/** Repeats a body in each of `fibers` fibers until time is up. Returns the runs of each. */
export const countUntil = <E, R>(
  body: (fiber: number) => (i: number) => Effect.Effect<unknown, E, R>,
  fibers: number,
  until: number
): Effect.Effect<ReadonlyArray<number>, E, R> => countWhile(body, fibers, before(until))

/** Rate of fibers that wait for the disk, by the wall clock, after a warm-up. */
export const fiberRate = <E, R>(
  body: (fiber: number) => (i: number) => Effect.Effect<unknown, E, R>,
  fibers: number,
  seconds: number
): Effect.Effect<number, E, R> =>
  Effect.gen(function* () {
    yield* countWhile(body, fibers, warming(seconds))
    const from = performance.now()
    const counts = yield* countUntil(body, fibers, from + seconds * 1000)
    return counts.reduce((sum, count) => sum + count, 0) / ((performance.now() - from) / 1000)
  })

/** Runs of two effects per second, and the rate of the first over that of the second. */
interface Alternated {
  readonly ours: number
  readonly theirs: number
  readonly ratio: number
}

/**
 * Alternates `block` runs of one effect with as many of another. The disk of a virtual machine can switch between sync times
 * of 0.2 ms and 0.5 ms for seconds, so separate measurements of single writers are not comparable.
 */
export const alternate = <E, R, E2, R2>(
  ours: Effect.Effect<unknown, E, R>,
  theirs: Effect.Effect<unknown, E2, R2>,
  seconds: number,
  block = 1
): Effect.Effect<Alternated, E | E2, R | R2> =>
  Effect.gen(function* () {
    let [spentOurs, spentTheirs] = [0, 0]
    const loop = Effect.fnUntraced(function* (continues: Continues) {
      let count = 0
      while (continues(count)) {
        const from = performance.now()
        for (let i = 0; i < block; i++) yield* ours
        const between = performance.now()
        for (let i = 0; i < block; i++) yield* theirs
        spentOurs += between - from
        spentTheirs += performance.now() - between
        count += block
      }
      return count
    })
    yield* loop(warming(seconds))
    spentOurs = spentTheirs = 0
    const count = yield* loop(before(performance.now() + seconds * 1000))
    return {
      ours: (count / spentOurs) * 1000,
      theirs: (count / spentTheirs) * 1000,
      ratio: spentTheirs / spentOurs
    }
  })

/** Alternates a body on one file with a durable commit on another. `ofCommit` is the ratio of their rates. */
export const besideCommit = <E>(body: Effect.Effect<unknown, E, Store>, seconds: number): Promise<Measure> =>
  inDirectory((directory) => {
    const open = (file: string) => Layer.build(Store.layer(FileBackend.layer({ path: path.join(directory, file) })))
    const cell = DRef.make("cell", { value: Schema.Int, initial: 0 })
    const program = Effect.gen(function* () {
      const ours = Effect.provide(body, yield* open("ours.weft"))
      const commits = yield* open("commits.weft")
      let count = 0
      const commit = Effect.suspend(() => Effect.provide(cell.set(count++), commits))
      const { ours: value, ratio, theirs } = yield* alternate(ours, commit, seconds)
      return { value, details: { commitsPerSecond: theirs, ofCommit: ratio } }
    })
    return Effect.runPromise(Effect.scoped(program))
  })
