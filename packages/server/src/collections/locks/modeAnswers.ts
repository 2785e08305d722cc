/**
 * Lets a server grant a lock with modes, although only the client has the functions that say which modes are
 * compatible. The client sends answers with its request. If the server needs another answer, it responds with the
 * question, and the client sends the request again. The request keeps its position meanwhile. The client always sends
 * the answer for a free lock, so taking a free lock costs one round trip.
 */
import * as Schema from "effect/Schema"
import type { Compatible, Holds } from "@weft/domain/Coordination"

/** Is a request compatible with these holders? `held` has the count and the weight for each of the modes. */
export const Question = Schema.Struct({
  mode: Schema.String,
  weight: Schema.Number,
  held: Schema.Array(Schema.Tuple([Schema.Int, Schema.Number]))
})
export type Question = typeof Question.Type

/** The client's answer to a question. `thrown` is the error as a string, if the compatibility function threw. */
export const Answer = Schema.Struct({
  question: Question,
  isCompatible: Schema.Boolean,
  thrown: Schema.optionalKey(Schema.String)
})
export type Answer = typeof Answer.Type

type Modes = Readonly<Record<string, Compatible<any>>>

/** Runs on the client. The modes of a question are in the order of the keys of `modes`. */
export const answer = (modes: Modes, question: Question): Answer => {
  const names = Object.keys(modes)
  const heldIn = (mode: string) => question.held[names.indexOf(mode)] ?? [0, 0]
  const holds: Holds = {
    count: (mode) => heldIn(mode)[0],
    weight: (mode) => heldIn(mode)[1],
    total: question.held.reduce((sum, [count]) => sum + count, 0)
  }
  try {
    return { question, isCompatible: Boolean(modes[question.mode]!(holds, question.weight)) }
  } catch (cause) {
    return { question, isCompatible: false, thrown: String(cause) }
  }
}

const keyOf = ({ held, mode, weight }: Question): string => JSON.stringify([mode, weight, held])

/**
 * Runs on the server. Returns compatibility functions that give the client's answers. For a question without an answer,
 * they call `ask`, and say no.
 */
export const modesFrom = (
  names: ReadonlyArray<string>,
  answers: ReadonlyArray<Answer>,
  ask: (question: Question) => void
): Modes => {
  const known = new Map(answers.map((given) => [keyOf(given.question), given]))
  const compatible = (mode: string) => (holds: Holds, weight: number) => {
    const question = { mode, weight, held: names.map((name) => [holds.count(name), holds.weight(name)] as const) }
    const found = known.get(keyOf(question))
    if (found === undefined) ask(question)
    // Rethrow the client's error. A string is enough, because the lock only reports the error's text.
    if (found?.thrown !== undefined) throw found.thrown
    return found?.isCompatible ?? false
  }
  return Object.fromEntries(names.map((mode) => [mode, compatible(mode)]))
}
