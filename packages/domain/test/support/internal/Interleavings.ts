/**
 * Runs a test program in every possible order of its fibers, to find races. The program calls `gate.pass(name)` where
 * the order matters. Each fiber waits there, and when no other fiber can run, the explorer lets one of them continue.
 * It tries every choice. A schedule is the list of these choices, and `replay` runs it again.
 */
import * as Effect from "effect/Effect"
import { Sim } from "../../../testing/Sim.ts"

/** The place at which the fibers of one run wait until they may continue. */
export class Gate {
  private readonly waiting: Array<{ readonly name: string; readonly resume: () => void }> = []
  private readonly onWait: () => void

  /** `onWait` is called when a fiber begins to wait. */
  constructor(onWait: () => void) {
    this.onWait = onWait
  }

  /** Waits until this fiber is let through. The order of the names is the order of the choices. */
  pass(name: string): Effect.Effect<void> {
    return Effect.callback<void>((resume) => {
      const entry = { name, resume: () => resume(Effect.void) }
      this.waiting.push(entry)
      // Sorted by name, because the order of arrival may depend on the scheduler.
      this.waiting.sort((a, b) => (a.name < b.name ? -1 : a.name > b.name ? 1 : 0))
      this.onWait()
      return Effect.sync(() => this.remove(entry))
    })
  }

  /** Number of waiting fibers. */
  get waitingCount(): number {
    return this.waiting.length
  }

  /** Lets one fiber through and returns its name. */
  letThrough(i: number): string {
    const entry = this.waiting[i]!
    this.remove(entry)
    entry.resume()
    return entry.name
  }

  private remove(entry: { readonly name: string; readonly resume: () => void }): void {
    const i = this.waiting.indexOf(entry)
    if (i !== -1) this.waiting.splice(i, 1)
  }
}

export interface Explored {
  /** Number of schedules that were run. */
  readonly schedules: number
  /** Whether these were all schedules. */
  readonly complete: boolean
}

export interface Schedule {
  /** The names of the fibers that were let through, in order. */
  readonly steps: ReadonlyArray<string>
  /** The choices, for `replay`. */
  readonly choices: ReadonlyArray<number>
}

/** Runs the program with the given choices. After the last one, always takes the first fiber. */
const runSchedule = async <A>(
  program: (gate: Gate) => Effect.Effect<A>,
  choices: ReadonlyArray<number>
): Promise<{
  readonly result: A
  readonly choicesMade: Array<number>
  readonly waitingCounts: Array<number>
  readonly steps: Array<string>
}> => {
  const gate: Gate = new Gate(() => sim.poke())
  const choicesMade: Array<number> = []
  const waitingCounts: Array<number> = []
  const steps: Array<string> = []
  const sim: Sim = new Sim({
    onIdle: () => {
      if (gate.waitingCount === 0) return false
      const choice = choices[choicesMade.length] ?? 0
      choicesMade.push(choice)
      waitingCounts.push(gate.waitingCount)
      steps.push(gate.letThrough(choice))
      return true
    }
  })
  return { result: await sim.run(program(gate)), choicesMade, waitingCounts, steps }
}

/**
 * Runs a program with all schedules, and `check` after each. Stops with `complete: false` after `maxSchedules`. The
 * program must create everything it uses, so that each run is the same.
 */
export const explore = async <A>(
  program: (gate: Gate) => Effect.Effect<A>,
  check: (result: A, schedule: Schedule) => void,
  maxSchedules: number
): Promise<Explored> => {
  let choices: ReadonlyArray<number> = []
  for (let schedules = 1; ; schedules++) {
    const { choicesMade, result, steps, waitingCounts } = await runSchedule(program, choices)
    check(result, { steps, choices: choicesMade })
    let i = choicesMade.length - 1
    while (i >= 0 && choicesMade[i]! + 1 >= waitingCounts[i]!) i--
    if (i < 0) return { schedules, complete: true }
    if (schedules === maxSchedules) return { schedules, complete: false }
    choices = [...choicesMade.slice(0, i), choicesMade[i]! + 1]
  }
}

/** Runs one schedule again. */
export const replay = async <A>(
  program: (gate: Gate) => Effect.Effect<A>,
  choices: ReadonlyArray<number>
): Promise<A> => (await runSchedule(program, choices)).result
