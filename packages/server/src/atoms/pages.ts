/**
 * The atom of a list with "load more". Each page is a live query for a *span*: a part of the list, given by cursors.
 * `Paging` decides which spans the list has. This file subscribes to them, and joins their results.
 */
import * as Exit from "effect/Exit"
import * as Option from "effect/Option"
import * as AsyncResult from "effect/reactivity/AsyncResult"
import * as Atom from "effect/reactivity/Atom"
import { StoreError } from "@weft/domain/StoreError"
import type { LiveClient, LiveQuery, Snapshot } from "../Live.ts"
import * as Paging from "../Paging.ts"
import { follow, type Result, type View } from "./view.ts"

type QueryOf<A> = (span: Paging.Span) => LiveQuery<Paging.Page<A>, unknown>

type Loaded<A> = Pick<Paging.List<A>, "entries" | "hasMore">

interface OpenPage<A> {
  readonly query: LiveQuery<Paging.Page<A>, unknown>
  readonly close: () => void
  hasLoaded: boolean
}

const isInvalidInput = (error: unknown): boolean => StoreError.is(error) && error.reason._tag === "InvalidInput"

const isOutage = (error: unknown): boolean =>
  StoreError.is(error) && error.reason._tag === "Unavailable" && error.isRetryable

/** Unlike other errors, this one does not mean that the user may no longer see the rows. */
const isTooLarge = (error: unknown): boolean =>
  StoreError.is(error) && error.reason._tag === "LimitExceeded" && error.reason.limit === "maxLiveBytes"

class Pager<A> {
  private list: Paging.List<A> = Paging.initial
  /** What the user sees. */
  private shown: Loaded<A> | undefined
  /**
   * Whether the list is loading again from its first page, after the server has refused a cursor, and is still shorter
   * than `shown`.
   */
  private isReloading = false
  /**
   * The key of the page whose cursor the server has refused. If that page fails once more, its cursors were not the
   * cause.
   */
  private refusedKey: string | undefined
  private readonly pages = new Map<Paging.Span, OpenPage<A>>()
  private readonly live: LiveClient
  private readonly queryOf: QueryOf<A>
  private readonly maxExtraPages: number | undefined

  constructor(live: LiveClient, queryOf: QueryOf<A>, maxExtraPages: number | undefined) {
    this.maxExtraPages = maxExtraPages
    this.live = live
    this.queryOf = queryOf
  }

  loadMore(): void {
    this.list = Paging.loadMore(this.list)
  }

  /** Keeps these pages open, and no others. */
  keep(spans: ReadonlyArray<Paging.Span>): void {
    for (const span of spans) {
      if (this.pages.has(span)) continue
      const query = this.queryOf(span)
      this.pages.set(span, { query, close: this.live.subscribe(query), hasLoaded: false })
    }
    const kept = new Set(spans)
    for (const [span, { close }] of this.pages) {
      if (kept.has(span)) continue
      this.pages.delete(span)
      close()
    }
  }

  /**
   * Returns the list at a snapshot of the live queries, and opens or closes pages as `Paging` asks. A page is *blocked*
   * if it was loaded before, but has no result in this snapshot.
   */
  read(snapshot: Snapshot): Result<Loaded<A>> {
    const { spans } = this.list
    this.keep(spans)
    const results = new Map<Paging.Span, Paging.Page<A>>()
    let isBlocked = false
    for (const [span, page] of this.pages) {
      const exit = snapshot.get(page.query)
      // During a long outage, a query that has no result yet fails until the server is back. That must not replace the
      // list on the screen by an error, so such a page is treated as still loading.
      const isInOutage = exit && this.shown !== undefined && Option.exists(Exit.findErrorOption(exit), isOutage)
      if (exit === undefined || isInOutage) isBlocked ||= page.hasLoaded
      else if (exit._tag === "Success") {
        results.set(span, exit.value)
        page.hasLoaded = true
        if (page.query.key === this.refusedKey) this.refusedKey = undefined
      } else if (page.query.key !== this.refusedKey && Option.exists(Exit.findErrorOption(exit), isInvalidInput)) {
        // The server has refused the page's cursor, as it does after a deploy has rebuilt the index. Load the list
        // again from its first page.
        this.refusedKey = page.query.key
        this.isReloading = true
        this.list = Paging.initial
        return this.read(snapshot)
      } else {
        if (!Option.exists(Exit.findErrorOption(exit), isTooLarge)) this.shown = undefined
        const previousSuccess = Option.fromUndefinedOr(
          this.shown && AsyncResult.success<Loaded<A>, unknown>(this.shown)
        )
        return AsyncResult.failure(exit.cause, { previousSuccess })
      }
    }
    // Without the result of a blocked page, the list would end before that page, and the browser would scroll. So the
    // old list is kept until no page is blocked.
    if (!isBlocked) this.list = Paging.update(this.list, (span) => results.get(span), this.maxExtraPages)
    // The update has asked for other pages. Read again, because the snapshot has their results already if another list
    // shows the same pages.
    if (this.list.spans !== spans) return this.read(snapshot)
    const { entries, hasMore, isLoading } = this.list
    // During a reload, load page after page until the new list is as long as the one on the screen.
    if (this.isReloading && !isLoading) {
      this.isReloading = hasMore && entries.length < (this.shown?.entries.length ?? 0)
      if (this.isReloading) this.loadMore()
      return this.read(snapshot)
    }
    if (this.shown === undefined && (isLoading || isBlocked)) return AsyncResult.initial(true)
    if (this.shown === undefined || !this.isReloading) this.shown = { entries, hasMore }
    return AsyncResult.success(this.shown, { waiting: isLoading || isBlocked })
  }
}

export const pagesAtom = <A>(
  view: View,
  queryOf: QueryOf<A>,
  maxExtraPages: number | undefined
): Atom.Writable<Result<Loaded<A>>, void> => {
  const { opened, result } = follow(
    view,
    (live, get) => {
      const pager = new Pager(live, queryOf, maxExtraPages)
      get.addFinalizer(() => pager.keep([]))
      return pager
    },
    (pager, snapshot) => pager.read(snapshot),
    (a, b) => a.entries === b.entries && a.hasMore === b.hasMore
  )
  const list = Atom.writable(result.read, (context, _: void) => {
    const pager = context.get(opened)
    if (pager._tag === "Success") pager.value.source.loadMore()
    Atom.batch(() => context.refreshSelf())
  })
  return Atom.withEquality(list, result.equals)
}
