/**
 * Tests transactions that only read, on a store of your choice. Generated readers of all kinds of collections pause, while
 * writers of their own process and of another one change what they read. The law:
 *
 * - Each result is that of a plain JavaScript model, in one state between the call's start and its end.
 * - No writer waits for a reader, and no reader takes priority.
 * - Large commits, floods and drops in other collections end no reader, and at first cost it none of their values.
 * - A body runs at most 3 times, a long one at most twice, and one with `readOnly` once.
 *
 * ```ts
 * ReaderSuite.suite("mine", { store: (limits) => Effect.succeed(layer({ path: newPath(), limits })) })
 * ```
 *
 * A failure prints the reader, the writes, and `WEFT_SEED=<seed>`. In simulated time the seed replays it exactly.
 * `WEFT_SCALE=full` plays 20 times as many rounds. `readers/reports.ts` has the same law for failovers and other faults.
 */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import type * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import { describe, it } from "vitest"
import type { Backend, Limits } from "../../src/backend/Backend.ts"
import { DMap, Migrations, Tx } from "../../src/index.ts"
import { largeMap, plainMap } from "./readers/keyedSubjects.ts"
import { numbers, type Subject } from "./readers/Subject.ts"
import { counterSubject, subjects } from "./readers/subjects.ts"
import { byDefault, modes, readOnly } from "./readers/Reader.ts"
import { startReport } from "./readers/reports.ts"
import { playRounds } from "./readers/rounds.ts"
import { World } from "./readers/World.ts"
import { isFullScale } from "../../testing/scale.ts"
import { until } from "./until.ts"

export interface Options {
  /** Makes an empty store with these limits. Each build of the layer is one more connection to it, as of another process. */
  readonly store: (limits: Partial<Limits>) => Effect.Effect<Layer.Layer<Backend, unknown>, unknown, Scope.Scope>
  /** How many rounds each kind of collection gets. Default 2, or 20 times that with `WEFT_SCALE=full`. */
  readonly rounds?: number | undefined
  /** Runs a test, for example in a `Sim`. Default: `Effect.runPromise`. */
  readonly run?: ((test: Effect.Effect<void, unknown>) => Promise<void>) | undefined
}

const scale = isFullScale ? 20 : 1

/** How many commits the log keeps in the test of a long snapshot. */
const recentCommits = 40

/** A stream that falls behind the log is allowed to have a gap, so the writers let it keep up. */
const awaitStream = Effect.fnUntraced(function* (world: World) {
  const { needsStreams, streams } = world.tap
  const increment = { ...counterSubject.fill(world.random), subject: counterSubject }
  let version = 0
  const effect = Effect.map(Tx.versioned(increment.effect), (done) => (version = done.version))
  yield* world.commit([{ ...increment, effect }], {})
  const hasKeptUp = until(() => !needsStreams || streams.version >= version)
  yield* world.orHangs(hasKeptUp, "No stream of changes follows the store")
})

const outlivesLog = Effect.fnUntraced(function* (world: World) {
  const after = subjects.slice(0, 4)
  const ends = yield* Effect.forEach(modes, (mode) => startReport(world, { mode, before: [], after }))
  for (let written = 0; written < 3 * recentCommits * scale; written += 5) {
    yield* awaitStream(world)
    yield* world.writeMany(4, after)
  }
  yield* Effect.all(ends)
})

const files = DMap.make("files", { key: Schema.Int, value: Schema.Uint8Array })

const fileBytes = 2_500_000

/** Replacing both files takes 10 MB of a log. Most logs have 64 MiB. */
const setFiles = (round: number) => files.setMany([-1, 0].map((id) => [id, new Uint8Array(fileBytes).fill(round)]))

/** The reports first read most of their collections long after the log has truncated the changes to them. */
const outlivesOtherCollections = Effect.fnUntraced(function* (world: World) {
  const after = subjects.slice(0, 4)
  const { bytes } = world.tap
  const upload = (round: number) => Effect.andThen(world.inOther(setFiles(round)), awaitStream(world))
  yield* world.inOther(setFiles(0))
  const ends = yield* Effect.forEach(modes, (mode) => startReport(world, { mode, before: [], after }))
  for (const subject of after) yield* world.writeMany(2, [subject])
  for (const round of [1, 2]) yield* upload(round)
  assert.ok(bytes.before < fileBytes, "The reports have received the values of a collection that they never read")
  for (let round = 3; round <= 9; round++) yield* upload(round)
  for (const round of numbers(2 * scale)) {
    yield* world.inOther(files.setMany(numbers(500).map((id) => [id + 1, Uint8Array.of(round)])))
    yield* awaitStream(world)
  }
  yield* world.inOwn(Migrations.drop(files))
  yield* Effect.all(ends)
  assert.equal(bytes.after, 0, "The reports have received new values")
})

const shareOneStream = Effect.fnUntraced(function* (world: World) {
  const ends = yield* Effect.forEach(numbers(50), (i) =>
    startReport(world, {
      mode: i % 2 === 0 ? readOnly : byDefault,
      before: [],
      after: [subjects[i % subjects.length]!]
    })
  )
  // Readers that end must not release the old versions that the others still need.
  for (const end of world.random.shuffle(ends)) yield* Effect.andThen(world.writeMany(1, subjects), end)
  const { streams } = world.tap
  assert.ok(streams.maxOpen <= 1, `${streams.maxOpen} streams were open at once`)
  yield* world.orHangs(
    until(() => streams.open === 0),
    "A stream stays open after the last report"
  )
})

/** Registers the tests. */
export const suite = (name: string, { rounds = 2, run = Effect.runPromise, store }: Options): void => {
  const law = (
    text: string,
    used: ReadonlyArray<Subject>,
    test: (world: World) => Effect.Effect<unknown, unknown, Scope.Scope>,
    limits: Partial<Limits> = {}
  ) =>
    it(text, { timeout: scale * 300_000 }, () => {
      const world = Effect.flatMap(store(limits), (backend) => World.make({ backend }, used))
      return run(Effect.scoped(Effect.asVoid(Effect.flatMap(world, test))))
    })

  describe(`${name} > readers`, () => {
    law("each result is of one version, and no writer waits", subjects, (world) =>
      playRounds(world, subjects, scale * rounds * subjects.length)
    )
    law("the same holds for streams and ranges of many pages", [plainMap, largeMap], (world) =>
      playRounds(world, [largeMap], scale * 2)
    )
    law("a snapshot outlives more commits than the log keeps", subjects.slice(0, 4), outlivesLog, { recentCommits })
    law(
      "a snapshot outlives large commits, floods and a drop in another collection",
      subjects.slice(0, 4),
      outlivesOtherCollections
    )
    law("50 reports share one stream of changes, which ends with them", subjects, shareOneStream)
  })
}
