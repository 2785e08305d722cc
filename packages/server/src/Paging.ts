/**
 * Keeps a list with "load more" live, without gaps or duplicates between its pages. Each page is a live query. A page
 * first asks for a number of entries. As soon as it has loaded, the list asks for the same page by its start and end
 * cursors instead, its *span*. So a new entry makes a page longer, and can't push an old entry out of it.
 *
 * ```ts
 * const feed = ServerQuery.make("feed", {
 *   payload: Paging.payload,
 *   success: Paging.page(Schema.Tuple([Schema.Int, Schema.String])),
 *   run: (span) => posts.page({ ...span, reverse: true, limit: 20 })
 * })
 * ```
 *
 * The functions for the client are pure. Keep a live query open for each of a list's `spans`, and call `update` whenever
 * their results change.
 */
import * as Schema from "effect/Schema"
import { withUnchangedRows } from "./client/live/structuralSharing.ts"

/** The part of a range that one page covers. Pass it to `page` of a map or an index. */
export interface Span {
  /** Where the page starts. Absent for the first page. */
  readonly cursor?: string | undefined
  /** Where the page ends, or `"end"` for the end of the range. Absent until the page has loaded. */
  readonly untilCursor?: string | undefined
}

/**
 * What a list needs of a `DMap.Page`. A query may change or filter the entries, but must return the cursors unchanged.
 */
export interface Page<out A> {
  /** The page's entries, in display order. */
  readonly entries: ReadonlyArray<A>
  /** The cursor of the next page. Absent at the end of the range. */
  readonly next?: string | undefined
  /** A cursor in the middle of a page that has grown to more than twice its `limit`. The list splits the page there. */
  readonly splitAt?: string | undefined
}

const Cursor: Schema.optional<Schema.String> = /* @__PURE__ */ Schema.optional(Schema.String)

/** The fields of a `Span`, for the payload of a query. */
export const payload: { readonly cursor: typeof Cursor; readonly untilCursor: typeof Cursor } = {
  cursor: Cursor,
  untilCursor: Cursor
}

/** Creates the Schema of a `Page`, for the result of a query. */
export const page = <S extends Schema.Constraint>(entry: S) =>
  Schema.Struct({ entries: Schema.Array(entry), next: Cursor, splitAt: Cursor })

/** The pages that a client has loaded, as one list. */
export interface List<out A> {
  /** The beginning of the range, without a gap. An unchanged entry stays the same object. */
  readonly entries: ReadonlyArray<A>
  /** Whether more entries may follow `entries`. */
  readonly hasMore: boolean
  /** Whether `entries` is waiting for a page. It may be from an earlier version until then. */
  readonly isLoading: boolean
  /** The pages whose results `update` needs. A span stays the same object while it is needed. */
  readonly spans: ReadonlyArray<Span>
  readonly "~state": State
}

interface State {
  /** The spans of the pages whose entries the list shows. */
  readonly shown: ReadonlyArray<Span>
  /** The spans that replace `shown` when all of them have a result. */
  readonly coming: ReadonlyArray<Span> | undefined
  /** The highest number of entries that each shown span has had. */
  readonly peaks: ReadonlyMap<Span, number>
  /**
   * The progress of the last `loadMore`. `wanted`: no span is planned for the new page yet. `coming`: its span is in
   * `coming`.
   */
  readonly more: "done" | "wanted" | "coming"
  /** How many pages the user has asked for. */
  readonly loads: number
}

/**
 * The `untilCursor` of a page that reaches the end of its range. Such a page also gets the entries that are added at
 * the end later, so a complete list stays complete.
 */
const endOfRange = "end"

const firstSpans: ReadonlyArray<Span> = [{}]

/** A list waiting for its first page. Start over with it if a page fails with `InvalidInput`, as after a new index. */
export const initial: List<never> = {
  entries: [],
  hasMore: false,
  isLoading: true,
  spans: firstSpans,
  "~state": { shown: firstSpans, coming: undefined, peaks: new Map(), more: "done", loads: 1 }
}

/** Asks for one more page, unless the list is loading or has no more. Call `update` afterwards. */
export const loadMore = <A>(list: List<A>): List<A> => {
  if (list.isLoading || !list.hasMore) return list
  const state = list["~state"]
  return { ...list, isLoading: true, "~state": { ...state, more: "wanted", loads: state.loads + 1 } }
}

/** Returns where the pages of a list should end. The end of the last one is `undefined` if it has yet to load. */
const endsOf = ({ loads, more, peaks, shown }: State, pages: ReadonlyArray<Page<unknown>>, maxExtraPages: number) =>
  shown
    .flatMap((span, i): ReadonlyArray<string | undefined> => {
      const { entries, next = endOfRange, splitAt } = pages[i]!
      const { untilCursor = next } = span
      const isLast = i === shown.length - 1
      // A page that has lost more than half of its entries is joined with the next one, by dropping its end. This
      // compares with the page's own peak, and not with a fixed size. A page may always have been short because its
      // query filters out entries. If it were joined, the result could be split and joined again forever.
      if (!isLast && next === untilCursor && entries.length < peaks.get(span)! / 2) return []
      const isExtended = isLast && more === "wanted" && untilCursor !== endOfRange
      const ends = [...new Set([splitAt ?? next, untilCursor])]
      return isExtended ? [...ends, undefined] : ends
    })
    .slice(0, loads + maxExtraPages)

/** Decides which spans replace the shown ones, if any. */
const planSpans = (state: State, pages: ReadonlyArray<Page<unknown>>, maxExtraPages: number): State => {
  const { more, shown } = state
  const ends = endsOf(state, pages, maxExtraPages)
  const byCursor = new Map(shown.map((span) => [span.cursor, span]))
  const coming = ends.map((untilCursor, i): Span => {
    const cursor = ends[i - 1]
    const known = byCursor.get(cursor)
    if (known !== undefined && known.untilCursor === untilCursor) return known
    return { ...(cursor !== undefined && { cursor }), ...(untilCursor !== undefined && { untilCursor }) }
  })
  if (isSame(coming, shown)) return { ...state, more: "done" }
  return { ...state, coming, more: more === "wanted" ? "coming" : more }
}

const isSame = <A>(a: ReadonlyArray<A>, b: ReadonlyArray<A>): boolean =>
  a.length === b.length && a.every((each, i) => each === b[i])

/**
 * Returns the list for the current results of its `spans`. `resultOf` returns `undefined` for a page that has not
 * loaded yet. All results must come from one version of the store, or an entry that moves may be in two pages for a
 * moment.
 *
 * It splits pages that have grown, and joins those that have shrunk. A page stays until its replacements have
 * loaded. If a page grows so fast that it loses entries before that, the list keeps its earlier `entries` meanwhile.
 *
 * So a list grows with its range. To bound an endless feed, set `maxExtraPages`: a list that has this many pages more
 * than the user has asked for drops its last ones.
 */
export const update = <A>(
  list: List<A>,
  resultOf: (span: Span) => Page<A> | undefined,
  maxExtraPages: number = Number.POSITIVE_INFINITY
): List<A> => {
  let state = list["~state"]
  const isLoaded = (spans: ReadonlyArray<Span>) => spans.every((span) => resultOf(span) !== undefined)
  do {
    if (state.coming !== undefined && isLoaded(state.coming)) {
      state = { ...state, shown: state.coming, coming: undefined, more: state.more === "coming" ? "done" : state.more }
    }
    const { peaks, shown } = state
    const peakOf = (span: Span) => Math.max(peaks.get(span) ?? 0, resultOf(span)?.entries.length ?? 0)
    state = { ...state, peaks: new Map(shown.map((span) => [span, peakOf(span)])) }
    if (state.coming !== undefined || !isLoaded(shown)) break
    state = planSpans(
      state,
      shown.map((span) => resultOf(span)!),
      maxExtraPages
    )
  } while (state.coming !== undefined)

  const pages: Array<Page<A>> = []
  let hasGap = false
  for (const span of state.shown) {
    const found = resultOf(span)
    if (found !== undefined) pages.push(found)
    hasGap =
      found === undefined || (found.next ?? endOfRange) !== (span.untilCursor ?? state.coming?.at(-1)?.untilCursor)
    if (hasGap) break
  }
  // While there is a gap, the list keeps showing its earlier entries. But on a feed that outgrows its pages all the
  // time, it would then never show anything new. With `maxExtraPages`, such a list soon reaches that limit, and from then
  // on shows the entries up to the gap.
  const keepsEarlierEntries = hasGap && state.shown.length < state.loads + maxExtraPages
  const entries = keepsEarlierEntries
    ? list.entries
    : withUnchangedRows(
        list.entries,
        pages.flatMap((each) => each.entries)
      )
  const spans = [...new Set([...state.shown, ...(state.coming ?? [])])]
  return {
    entries: isSame(entries, list.entries) ? list.entries : entries,
    hasMore: keepsEarlierEntries ? list.hasMore : pages.at(-1)?.next !== undefined,
    isLoading: hasGap || state.more !== "done",
    spans: isSame(spans, list.spans) ? list.spans : spans,
    "~state": state
  }
}
