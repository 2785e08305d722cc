/** Draws and runs one history. */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import { Prng } from "../Prng.ts"
import { mapKind, otherKinds } from "./kinds.ts"
import { mapSteps } from "./mapSteps.ts"
import { begin, operatorSteps } from "./operatorSteps.ts"
import { firstVersion } from "./releases.ts"
import { valueSteps } from "./valueSteps.ts"
import { type Backends, type Counts, type Process, type Step, World } from "./World.ts"

const steps = { ...valueSteps, ...mapSteps, ...operatorSteps } satisfies Record<
  string,
  (world: World, process: Process) => Step
>

const weights: Record<keyof typeof steps, number> = {
  write: 14,
  update: 7,
  read: 5,
  readAll: 2,
  remove: 3,
  pages: 2,
  results: 2,
  indexRead: 10,
  changeSchema: 7,
  changeIndex: 4,
  deleteMigrations: 1,
  restart: 3,
  migrate: 5,
  check: 1,
  dropIndexes: 1,
  move: 3,
  drop: 1
}

const deck = Object.entries(weights).flatMap(([name, weight]) => Array<keyof typeof steps>(weight).fill(name as never))

const stepsPerHistory = 12

const play = Effect.fnUntraced(function* (world: World) {
  const { random } = world
  yield* begin(world, firstVersion(random, world.kind.root))
  yield* steps.changeSchema(world)
  for (let i = 0; i < stepsPerHistory; i++) {
    const process = random.chance(0.4) ? world.processes.at(-1)! : random.pick(world.processes)
    yield* steps[random.pick(deck)](world, process)
  }
  for (const process of world.processes.slice(-3)) yield* steps.results(world, process)
})

/**
 * Runs the history of a seed, under a name that no other seed has. If it breaks the law, it fails with the reason and all
 * its steps.
 */
export const runHistory = (seed: number, backends: Backends, counts: Counts): Effect.Effect<void, string> =>
  Effect.suspend(() => {
    const random = new Prng(seed)
    const world = new World(random, random.chance(0.6) ? mapKind : random.pick(otherKinds), backends, counts)
    return Effect.catchCause(Effect.scoped(play(world)), (cause) =>
      Effect.fail(`${Cause.pretty(cause)}\n\nThe history:\n${world.log.join("\n")}`)
    )
  })
