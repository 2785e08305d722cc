/**
 * Histories for tests of the linearizability checker: a short notation, an exhaustive checker to compare with, and
 * simulated objects that can give wrong answers.
 */
import {
  type History,
  type HistoryRecorder,
  illegal,
  type Model,
  type Operation,
  unknown
} from "../../testing/Linearizability.ts"
import type { SeededRandom } from "./sim/Random.ts"

/** `[client, call, returned, input, output]`. Without the last two, the result is unknown. */
export type Line<I, O> =
  | readonly [client: string, call: number, returned: number, input: I, output: O]
  | readonly [client: string, call: number, input: I]

export const historyOf = <I, O>(lines: ReadonlyArray<Line<I, O>>): History<I, O> =>
  lines.map((line, id): Operation<I, O> => {
    if (line.length === 3) {
      return { id, client: line[0], call: line[1], returned: undefined, input: line[2], output: unknown }
    }
    return { id, client: line[0], call: line[1], returned: line[2], input: line[3], output: line[4] }
  })

/** Tries every order of every choice of unknown operations. Cost: factorial, so use it for at most 8 operations. */
export const exhaustive = <S, I, O>(model: Model<S, I, O>, history: History<I, O>): boolean => {
  const go = (state: S, left: ReadonlyArray<Operation<I, O>>): boolean => {
    const completed = left.filter(({ output }) => output !== unknown)
    if (completed.length === 0) return true
    const deadline = Math.min(...completed.map(({ returned }) => returned!))
    return left.some((operation) => {
      if (operation.call > deadline) return false
      const next = model.step(state, operation.input, operation.output)
      return (
        next !== illegal &&
        go(
          next,
          left.filter((other) => other !== operation)
        )
      )
    })
  }
  return go(model.initial, history)
}

/** Random intervals and random answers from a small set. About half of these histories have a valid order. */
export const randomHistory = <I, O>(
  random: SeededRandom,
  count: number,
  draw: (random: SeededRandom) => readonly [input: I, output: O]
): History<I, O> => {
  const lines = Array.from({ length: count }, (_, at): Line<I, O> => {
    const call = random.below(2 * count)
    const [input, output] = draw(random)
    const client = `c${at}`
    return random.below(5) === 0 ? [client, call, input] : [client, call, call + 1 + random.below(count), input, output]
  })
  return historyOf(lines)
}

/** Faults of the simulated object. */
export interface Lies {
  /** Reads per 1,000 that return the previous value. */
  readonly staleReads?: number
  /** Writes per 1,000 that are acknowledged but lost. */
  readonly lostWrites?: number
  /** Operations per 1,000 whose answer is lost. Not a fault: the client knows that the result is unknown. */
  readonly lostResponses?: number
}

/** Runs clients against an object that takes effect at a random time between call and return. Counts the faults. */
export const simulate = <I, O>(
  random: SeededRandom,
  recorder: HistoryRecorder<I, O>,
  options: { readonly clients: number; readonly operations: number; readonly lies: Lies },
  object: {
    readonly draw: (random: SeededRandom, number: number) => I
    readonly apply: (input: I, lie: (kind: "staleReads" | "lostWrites") => boolean) => O
  }
): void => {
  const { clients, lies, operations } = options
  interface Call {
    readonly id: number
    readonly input: I
    effect: { readonly output: O } | undefined
  }
  const open = new Map<number, Call>()
  const chance = (perMille: number | undefined): boolean => random.below(1000) < (perMille ?? 0)
  let started = 0
  while (started < operations || open.size > 0) {
    const client = random.below(clients)
    const call = open.get(client)
    if (call === undefined) {
      if (started >= operations) continue
      const input = object.draw(random, started++)
      open.set(client, { id: recorder.call(`c${client}`, input), input, effect: undefined })
    } else if (call.effect === undefined) {
      if (chance(lies.lostResponses)) {
        // Lost on the way to the object, or on the way back.
        if (random.below(2) === 0) object.apply(call.input, () => false)
        recorder.unknown(call.id)
        open.delete(client)
      } else call.effect = { output: object.apply(call.input, (kind) => chance(lies[kind])) }
    } else {
      recorder.ok(call.id, call.effect.output)
      open.delete(client)
    }
  }
}
