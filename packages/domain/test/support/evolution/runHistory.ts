/** Draws and runs one history. */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import { Prng } from "../../../testing/Prng.ts"
import { together } from "./concurrentSteps.ts"
import { compareCopies, noteRisks, startCopies } from "./copySteps.ts"
import { drawKind, type Kind } from "./kinds.ts"
import { mapSteps } from "./mapSteps.ts"
import { begin, operatorSteps } from "./operatorSteps.ts"
import { firstVersion } from "./releases.ts"
import { valueSteps } from "./valueSteps.ts"
import { type Backends, type Counts, type Process, type Step, World } from "./World.ts"
import { writeSteps } from "./writeSteps.ts"

const steps = { ...writeSteps, ...valueSteps, ...mapSteps, ...operatorSteps, together, compareCopies } satisfies Record<
  string,
  (world: World, process: Process) => Step
>

const weights: Record<keyof typeof steps, number> = {
  write: 12,
  overwrite: 3,
  update: 9,
  copy: 3,
  exchange: 1,
  writeAfterExpiry: 1,
  writePart: 4,
  together: 4,
  read: 5,
  readAll: 2,
  remove: 3,
  removeUnreadable: 2,
  compareCopies: 3,
  pages: 2,
  results: 2,
  indexRead: 10,
  changeSchema: 7,
  changeIndex: 4,
  deleteMigrations: 1,
  restart: 3,
  migrate: 5,
  check: 2,
  dropIndexes: 1,
  move: 3,
  drop: 1
}

const deck = Object.entries(weights).flatMap(([name, weight]) => Array<keyof typeof steps>(weight).fill(name as never))

const stepsPerHistory = 12

const play = Effect.fnUntraced(function* (world: World) {
  const { random } = world
  yield* begin(world, firstVersion(random, world.kind.root))
  // Copies run a read after each write, so they make a history several times slower.
  const hasCopies = random.chance(0.25)
  const afterStep = Effect.suspend(() => {
    noteRisks(world)
    return Effect.forEach(hasCopies ? world.processes : [], (process) => startCopies(world, process), { discard: true })
  })
  yield* afterStep
  yield* steps.changeSchema(world)
  yield* afterStep
  for (let i = 0; i < stepsPerHistory; i++) {
    const process = random.chance(0.4) ? world.processes.at(-1)! : random.pick(world.processes)
    yield* steps[random.pick(deck)](world, process)
    yield* afterStep
  }
  for (const process of world.processes) yield* compareCopies(world, process)
  for (const process of world.processes.slice(-3)) yield* steps.results(world, process)
})

/**
 * Runs the history of a seed, under a name that no other seed has. If it breaks the law, it fails with the reason and all
 * its steps. By default, it draws the kind of its collection.
 */
export const runHistory = (
  seed: number,
  backends: Backends,
  counts: Counts,
  kind?: Kind
): Effect.Effect<void, string> =>
  Effect.suspend(() => {
    const random = new Prng(seed)
    const world = new World(random, kind ?? drawKind(random), backends, counts)
    return Effect.catchCause(Effect.scoped(play(world)), (cause) =>
      Effect.fail(`${Cause.pretty(cause)}\n\nThe history:\n${world.log.join("\n")}`)
    )
  })
