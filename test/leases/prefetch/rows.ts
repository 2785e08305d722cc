/** What the rows of `table.ts` and `controls.ts` are made of. */
import { Effect, type Scope } from "effect"
import { commitUnknown } from "@weft/domain/internal/errors"
import type { Step } from "../../outages/table.ts"
import type { Difference, Observed } from "../rows.ts"
import type { Column } from "../Site.ts"
import { type Backlog, type Body, count } from "./Backlog.ts"

type Play = (backlog: Backlog) => Generator<Effect.Effect<unknown, unknown, Scope.Scope>, Observed, any>

export interface Row {
  /** The options of the collection. */
  readonly options?: (kind: Column["kind"]) => object
  readonly play: Play
  readonly expected: Observed
  readonly differences?: ReadonlyArray<Difference>
}

export const maxHeldMillis = 20
/** `Backlog.runs` after all work has run once, and in order. */
export const all = `0-${count - 1}`

export const lostReply = Effect.fail(commitUnknown("The reply was lost", { client: "", sequence: 0 }))

export const without = (because: string, ...kinds: ReadonlyArray<Column["kind"]>): Array<Difference> =>
  kinds.map((kind) => ({ where: { kind }, because, gives: "does not apply" }))

export const onlyJobs = without("only jobs have that", "items", "tuples")
export const notJobs = without("jobs have no such option", "jobs")
export const onlyItems = without("only queues have that", "jobs", "tuples")

export const onlyLocalJobs: ReadonlyArray<Difference> = [
  ...onlyJobs,
  { where: { side: "remote" }, because: "a client's take reads its jobs, and reserves none", gives: "does not apply" }
]

export const onlyRemote: ReadonlyArray<Difference> = [
  { where: { side: "local" }, because: "it has no server", gives: "does not apply" }
]

/** Makes the work last, so that what is held would start for long. */
export const slower: Body = () => Effect.sleep(2)

/** Ends the backoffs of all work. */
export const retryDelayed = ({ kind, site: { work } }: Backlog): Step =>
  kind === "jobs"
    ? Effect.flatMap(work.list("delayed"), (jobs: Array<any>) =>
        Effect.forEach(jobs, ({ id }) => work.change(id, { delay: 0 }))
      )
    : work.retryDelayed()
