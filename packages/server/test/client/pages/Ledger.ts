/**
 * What the store has committed, and what the simulated browser clients ("pages") have done and shown. `check.ts` needs
 * nothing else.
 */
import type { Edit, FunctionName, Payload, QueryName, Release, Row } from "./model.ts"

export interface Moment {
  /** Orders all events of a history. */
  readonly tick: number
  readonly millis: number
  /** The version that the store has. */
  readonly version: number
}

export interface Commit {
  readonly version: number
  readonly run: number
  readonly edit: Edit
}

export interface Mutation {
  readonly name: FunctionName
  readonly payload: Payload
  readonly isOptimistic: boolean
  readonly hasKey: boolean
}

export interface Call extends Mutation {
  readonly began: Moment
  ended?: Moment
  /** The number of the function run that has committed, or the name of the error. */
  outcome?: number | string
}

/** The result of one query on a screen. It has neither `rows` nor an `error` while it loads. */
export interface Shown {
  /** The same object for as long as the page shows the query. */
  readonly view: { readonly query: QueryName; readonly team: string }
  readonly isCurrent: boolean
  /** Without optimistic updates. */
  readonly rows?: ReadonlyArray<Row>
  /** The calls whose optimistic updates were applied to the rows, in that order. */
  readonly updates: ReadonlyArray<string>
  readonly hasMore?: boolean
  readonly error?: string
}

export interface Screen extends Moment {
  readonly results: ReadonlyArray<Shown>
}

/** The period during which one user is logged in on one page. */
export interface Visit {
  readonly page: string
  readonly user: string
  /** How far the clock of the page is ahead. */
  readonly aheadMillis: number
  readonly calls: Array<Call>
  readonly screens: Array<Screen>
  ended?: Moment
  /** Whether its browser has had the cookie of another user. */
  hadOtherCookie?: boolean
}

export class Ledger {
  readonly commits: Array<Commit> = []
  readonly visits: Array<Visit> = []
  /** The releases that servers have had. */
  readonly releases = new Set<Release>()
  private readonly present: () => Omit<Moment, "tick">
  private ticks = 0

  constructor(present: () => Omit<Moment, "tick">) {
    this.present = present
  }

  now(): Moment {
    return { tick: this.ticks++, ...this.present() }
  }
}

export const textOf = ({ error, hasMore, isCurrent, rows, updates, view }: Shown): string => {
  const parts = [
    ...(rows?.map(({ key, text }) => `${key}=${text}`) ?? [error ?? "loading"]),
    ...(hasMore === true ? ["..."] : []),
    ...updates.map((op) => `+${op}`)
  ]
  return `${view.query}(${view.team})${isCurrent ? "" : " not current"} [${parts.join(" ")}]`
}
