/** What the rows of `table.ts`, `workers.ts` and `handlers.ts` are made of. */
import { Effect, type Scope } from "effect"
import { Store } from "@weft/domain"
import { endSession, InspectProcesses } from "@weft/domain/internal"
import type { Step } from "../outages/table.ts"
import type { Column, Options, Site } from "./Site.ts"

export type Observed = Record<string, unknown>
export type Play = (site: Site) => Generator<Effect.Effect<unknown, unknown, Scope.Scope>, Observed, any>

export interface Difference {
  readonly where: Partial<Column>
  readonly because: string
  /** The fields that differ from the row's expected result. */
  readonly gives: Observed | "does not apply"
}

export interface Row {
  readonly options?: Options
  /**
   * Whether the row also runs with `takeLeased`. The other rows test only code that `takeLeased` shares with `process`.
   */
  readonly hasScopes?: boolean
  readonly play: Play
  readonly expected: Observed
  readonly differences?: ReadonlyArray<Difference>
}

/** Returns what a row expects in a column, and why that differs. Returns `undefined` if the row does not apply. */
export const expectedIn = (column: Column, { differences = [], expected }: Pick<Row, "differences" | "expected">) => {
  const applicable = differences.filter(({ where }) =>
    Object.entries(where).every(([field, wanted]) => column[field as keyof Column] === wanted)
  )
  if (applicable.some(({ gives }) => gives === "does not apply")) return undefined
  return {
    expected: Object.assign({}, expected, ...applicable.map(({ gives }) => gives)) as Observed,
    reasons: applicable.map(({ because }) => `. Differs, because ${because}`).join("")
  }
}

export const needsStore: Difference = {
  where: { side: "LocalTupleSpace" },
  because: "its tuples are in no store, and live and die with their one process",
  gives: "does not apply"
}

/** Ends the sessions in the store. Their processes notice that only at their next heartbeat. */
export const endSessions = Effect.flatMap(
  InspectProcesses.sessions,
  Effect.forEach(({ session }) => endSession(Store, session))
)

export const deadLetters = (site: Site) => site.run(site.kind.deadLetters(site.work))

/** Runs `next` after it has added `entry` to `notes`. */
export const note = <A>(notes: Array<A>, entry: A, next: Step): Step =>
  Effect.andThen(
    Effect.sync(() => notes.push(entry)),
    next
  )
