/**
 * Reports to operators the clients, calls and logins that a server refuses. Each refusal counts in a metric, some are
 * logged, and refused calls also go into the reports in the store.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Metric from "effect/Metric"
import type { Store } from "@weft/domain/Store"
import { throttledWarning } from "./throttledLog.ts"

export interface Refusal {
  readonly what: "client" | "call" | "login"
  /** The name of a limit, or the tag of an error. It is a label of the metric, so no client may choose it. */
  readonly reason: string
  /** A user or an address. */
  readonly who?: string | undefined
  readonly message: string
}

export type Refused = (refusal: Refusal) => Effect.Effect<void>

/** The store to which a server reports the calls that it refuses, for the list of problems. */
export const RefusalsStore = Context.Reference<Store.Shape | undefined>("@weft/server/RefusalsStore", {
  defaultValue: () => undefined
})

/**
 * Adds a refusal to the reports in the store. Only refused calls are added, because anybody can connect and fail to log
 * in. A message may quote data, so only the caller is stored.
 */
const report = ({ reason, what, who = "" }: Refusal): Effect.Effect<void> =>
  Effect.map(RefusalsStore, (store) => {
    const tally = what === "call" ? store?.engine.reporter?.tally("refusal", reason) : undefined
    if (tally === undefined) return
    tally.call()
    tally.detail = who
  })

const total = Metric.counter("weft_server_refusals_total", {
  description: "Clients, calls and logins that were refused, by reason",
  incremental: true
})

/**
 * Returns the function that reports a refusal. In 10 seconds, it logs up to `maxMessages` different messages of each
 * kind, so no kind hides another. Messages quote what clients have sent, so they are cut at `maxCharacters`.
 */
export const refusals = ({ maxCharacters = 500, maxMessages = 1 } = {}): Refused => {
  const kinds = new Map<string, { counter: Metric.Counter<number>; warn: ReturnType<typeof throttledWarning> }>()
  return (refusal) => {
    const { message, reason, what, who } = refusal
    const name = `${what} ${reason}`
    const kind = kinds.get(name) ?? {
      counter: Metric.withAttributes(total, { what, reason }),
      warn: throttledWarning(maxMessages)
    }
    kinds.set(name, kind)
    const last = `${who === undefined ? "" : `${who}: `}${message}`.slice(0, maxCharacters)
    const textOf = (count: number) => {
      const refused = count === 1 ? `a ${what}` : `${count} ${what}s`
      return `Refused ${refused} (${reason}). The last one: ${last.replace(/\p{Cc}/gu, " ")}`
    }
    return Effect.all([Metric.update(kind.counter, 1), report(refusal), kind.warn(textOf, last)], { discard: true })
  }
}
