/** Says why several jobs or items have failed, without blaming the error of one for the others. Pure. */
import type { Problem } from "../../protocol/operators/AdminResponses.ts"
import { causeOf } from "./questions.ts"

/** A line names this many causes. */
const maxCauses = 3

/** The failures of several jobs or items. */
export interface Failures<A> {
  /** The first of them with the commonest cause. */
  readonly example: A
  /** The first of them for each cause that a message names. */
  readonly examples: ReadonlyArray<A>
  /** Completes a message about `total` of them, such as "3 dead jobs". `where` names the example. */
  readonly describe: (message: string, total: number, where?: string) => Pick<Problem, "cause" | "detail" | "message">
}

const number = (count: number): string => count.toLocaleString("en")

/** Groups at least one job or item by the innermost cause of its last error. */
export const failuresOf = <A>(all: ReadonlyArray<A>, failureOf: (each: A) => string | undefined): Failures<A> => {
  const groups = [...Map.groupBy(all, (each) => causeOf(failureOf(each)).cause)]
  const [first, ...others] = groups
    .filter(([cause]) => cause !== undefined)
    .toSorted(([, a], [, b]) => b.length - a.length)
  const example = (first?.[1] ?? all)[0]!
  const named = others.slice(0, maxCauses - 1)
  const describe: Failures<A>["describe"] = (message, total, where) => {
    const { cause, detail } = causeOf(failureOf(example), where)
    if (first === undefined || first[1].length >= total) return { message, cause, detail }
    const rest = named.reduce((left, [, { length }]) => left - length, all.length - first[1].length)
    const also = [
      ...named.map(([other, { length }]) => `${number(length)} with: ${other}`),
      ...(rest > 0 ? [`${number(rest)} with other errors`] : [])
    ]
    const sentences = [detail ?? [], also.length > 0 ? `Also ${also.join("; ")}` : []]
    const among = all.length < total ? `the ${number(all.length)} that were read` : "them"
    return {
      message: `${message}, ${number(first[1].length)} of ${among} with this error`,
      cause,
      detail: sentences.flat().join(". ") || undefined
    }
  }
  return { example, examples: [example, ...named.map(([, [each]]) => each!)], describe }
}
