/** Counts everything that a server refuses, and logs some of it. */
import * as Effect from "effect/Effect"
import * as Metric from "effect/Metric"
import { occasionally } from "./throttledLog.ts"

export interface Refusal {
  readonly what: "client" | "call" | "login"
  /** The name of a limit, or the tag of an error. It is a label of the metric, so no client may choose it. */
  readonly reason: string
  /** A user or an address. */
  readonly who?: string | undefined
  readonly message: string
}

export type Refused = (refusal: Refusal) => Effect.Effect<void>

const total = Metric.counter("weft_server_refusals_total", {
  description: "Clients, calls and logins that were refused, by reason",
  incremental: true
})

/** Characters of a message in the log. Messages quote what clients have sent. */
const maxMessageLength = 500

/** Returns the function that reports a refusal. It logs each kind at most once in 10 seconds, so none hides another. */
export const refusals = (): Refused => {
  const kinds = new Map<string, { counter: Metric.Counter<number>; warn: ReturnType<typeof occasionally> }>()
  return ({ message, reason, what, who }) => {
    const name = `${what} ${reason}`
    const kind = kinds.get(name) ?? { counter: Metric.withAttributes(total, { what, reason }), warn: occasionally() }
    kinds.set(name, kind)
    const textOf = (count: number) => {
      const last = `${who === undefined ? "" : `${who}: `}${message}`.slice(0, maxMessageLength)
      const refused = count === 1 ? `a ${what}` : `${count} ${what}s`
      return `Refused ${refused} (${reason}). The last one was ${last.replace(/\p{Cc}/gu, " ")}`
    }
    return Effect.andThen(Metric.update(kind.counter, 1), kind.warn(textOf))
  }
}
