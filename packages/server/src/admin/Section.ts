/** A *section* is one tab of a collection on the dashboard. `contents.ts` has the sections of each kind. */
import type {
  By,
  LetterSearch,
  Row,
  RowAction,
  Rows,
  Section as Summary
} from "../protocol/operators/AdminResponses.ts"
import type { Read } from "./Viewer.ts"

export interface Query {
  /** The `next` cursor of the previous page. */
  readonly cursor?: string | undefined
  /** A prefix of keys in a map, or the id of a message. */
  readonly search?: string | undefined
  readonly letterSearch?: LetterSearch | undefined
  readonly timeZone?: string | undefined
  readonly by?: By | undefined
  readonly reverse?: boolean | undefined
}

export type ZonedSearch = LetterSearch & Pick<Query, "timeZone">

export type Counted = Pick<Summary, "count" | "hasMore">

/** Reads and changes the rows of a section, such as the entries of a map or the dead letters of a queue. */
export interface Section {
  readonly name: string
  /** Counts the rows. If that needs to read them, it stops after about `max`. */
  readonly count?: ((max: number) => Read<Counted>) | undefined
  readonly rows: (query: Query) => Read<Rows>
  /** Finds a row on any page. */
  readonly row?: ((id: string) => Read<Row | undefined>) | undefined
  readonly retry?: ((id: string) => Read<boolean>) | undefined
  /** With `version`, it refuses a row whose value has changed. */
  readonly remove?: ((id: string, version?: number) => Read<boolean>) | undefined
  /** Only of delayed items. `end` returns how many it has ended. */
  readonly backoffs?: Readonly<Record<"count" | "end", Read<number>>> | undefined
  /** Only of dead letters: counts or changes all that match. */
  readonly letters?: {
    readonly count: (search: ZonedSearch) => Read<number>
    readonly change: (action: RowAction, search: ZonedSearch, report: (changed: number) => void) => Read<number>
  }
}
