/**
 * Keeps a list with "load more" live, without a gap or a double entry between its pages. Each page is a live query.
 * Before the list loads another page, it fixes the end of the last one, so a new entry can't push an old one out.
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

/** The part of a range that one page has. Pass it to `page` of a map or an index. */
export interface Span {
  readonly cursor?: string | undefined
  readonly untilCursor?: string | undefined
}

/** What a list needs of a `DMap.Page`. A query may change or filter the entries, but must pass on the cursors. */
export interface Page<out A> {
  readonly entries: ReadonlyArray<A>
  readonly next?: string | undefined
  readonly splitAt?: string | undefined
}

const Cursor: Schema.optional<Schema.String> = /* @__PURE__ */ Schema.optional(Schema.String)

/** The fields of a `Span`, for the payload of a query. */
export const payload: { readonly cursor: typeof Cursor; readonly untilCursor: typeof Cursor } = {
  cursor: Cursor,
  untilCursor: Cursor
}

/** Makes the Schema of a `Page`, for the result of a query. */
export const page = <S extends Schema.Constraint>(entry: S) =>
  Schema.Struct({ entries: Schema.Array(entry), next: Cursor, splitAt: Cursor })

/** The pages that a client has loaded, as one list. */
export interface List<out A> {
  /** The beginning of the range, without a gap. */
  readonly entries: ReadonlyArray<A>
  /** Whether there may be more behind `entries`. */
  readonly hasMore: boolean
  /** Whether a page is on its way that will make `entries` longer. */
  readonly isLoading: boolean
  /** The pages whose results `update` needs. A span stays the same object while it is needed. */
  readonly spans: ReadonlyArray<Span>
  readonly "~state": State
}

interface State {
  readonly shown: ReadonlyArray<Span>
  /** The spans that replace `shown` when all of them have a result. */
  readonly coming: ReadonlyArray<Span> | undefined
  /** The shown spans that have had entries at some time. */
  readonly filled: ReadonlyArray<Span>
  /** How far the last `loadMore` is. */
  readonly more: "done" | "wanted" | "coming"
  /** The pages that the user has asked for. */
  readonly loads: number
}

/**
 * A list that stays open on a busy feed would get more pages for ever. So it has at most so many pages more than the user
 * has asked for, and then drops its last ones.
 */
const maxExtraPages = 50

const firstSpans: ReadonlyArray<Span> = [{}]

/** A list that waits for its first page. Begin with it again if a page fails with `InvalidInput`, as after a new index. */
export const initial: List<never> = {
  entries: [],
  hasMore: false,
  isLoading: true,
  spans: firstSpans,
  "~state": { shown: firstSpans, coming: undefined, filled: [], more: "done", loads: 1 }
}

/** Asks for one more page, unless the list is loading or has no more. Call `update` afterwards. */
export const loadMore = <A>(list: List<A>): List<A> => {
  if (list.isLoading || !list.hasMore) return list
  const state = list["~state"]
  return { ...list, isLoading: true, "~state": { ...state, more: "wanted", loads: state.loads + 1 } }
}

/** Returns where the pages of a list should end. The end of the last one is `undefined` if it isn't fixed. */
const endsOf = ({ filled, loads, more, shown }: State, pages: ReadonlyArray<Page<unknown>>) =>
  shown
    .flatMap((span, i): ReadonlyArray<string | undefined> => {
      const { entries, next, splitAt } = pages[i]!
      const isLast = i === shown.length - 1
      // A page that has become empty joins the next one. A page that was always empty may have entries that its query
      // filters out. The joined page could then be split and joined again for ever, so such a page stays.
      if (!isLast && entries.length === 0 && next === span.untilCursor && filled.includes(span)) return []
      const isExtended = isLast && more === "wanted" && next !== undefined
      if (span.untilCursor === undefined) return isExtended ? [next, undefined] : [undefined]
      const ends = [...new Set([splitAt, next, span.untilCursor])].filter((end) => end !== undefined)
      return isExtended ? [...ends, undefined] : ends
    })
    .slice(0, loads + maxExtraPages)

/** Decides which spans replace the shown ones, if any. */
const plan = (state: State, pages: ReadonlyArray<Page<unknown>>): State => {
  const { more, shown } = state
  const ends = endsOf(state, pages)
  const coming = ends.map((untilCursor, i): Span => {
    const cursor = ends[i - 1]
    const known = shown.find((span) => span.cursor === cursor && span.untilCursor === untilCursor)
    return known ?? { ...(cursor !== undefined && { cursor }), ...(untilCursor !== undefined && { untilCursor }) }
  })
  if (isSame(coming, shown)) return { ...state, more: "done" }
  return { ...state, coming, more: more === "wanted" ? "coming" : more }
}

const isSame = <A>(a: ReadonlyArray<A>, b: ReadonlyArray<A>): boolean =>
  a.length === b.length && a.every((each, i) => each === b[i])

/**
 * Returns the list for the present results of its `spans`. `resultOf` returns `undefined` for a page that has not loaded
 * yet. All results must be of one version of the store, or an entry that moves may be in two pages for a moment.
 *
 * It splits pages that have grown, and joins those that have become empty. A page stays until its replacements have
 * loaded. If a page grows so fast that the store cuts it, the list ends there until the rest has loaded.
 */
export const update = <A>(list: List<A>, resultOf: (span: Span) => Page<A> | undefined): List<A> => {
  let state = list["~state"]
  const isLoaded = (spans: ReadonlyArray<Span>) => spans.every((span) => resultOf(span) !== undefined)
  do {
    if (state.coming !== undefined && isLoaded(state.coming)) {
      state = { ...state, shown: state.coming, coming: undefined, more: state.more === "coming" ? "done" : state.more }
    }
    const { filled, shown } = state
    state = { ...state, filled: shown.filter((span) => filled.includes(span) || resultOf(span)?.entries.length) }
    if (state.coming !== undefined || !isLoaded(shown)) break
    state = plan(
      state,
      shown.map((span) => resultOf(span)!)
    )
  } while (state.coming !== undefined)

  const pages: Array<Page<A>> = []
  let hasGap = false
  for (const span of state.shown) {
    const found = resultOf(span)
    if (found !== undefined) pages.push(found)
    hasGap = found === undefined || (span.untilCursor !== undefined && found.next !== span.untilCursor)
    if (hasGap) break
  }
  const entries = pages.flatMap((each) => each.entries)
  const spans = [...new Set([...state.shown, ...(state.coming ?? [])])]
  return {
    entries: isSame(entries, list.entries) ? list.entries : entries,
    hasMore: pages.at(-1)?.next !== undefined,
    isLoading: hasGap || state.more !== "done",
    spans: isSame(spans, list.spans) ? list.spans : spans,
    "~state": state
  }
}
