/**
 * Exposes a browser client's live queries and functions as `effect/reactivity` atoms. React reads them with the hooks
 * of `@effect/atom-react`. This module imports no React, so the bindings of other frameworks work, too.
 *
 * ```ts
 * const client = Atoms.make(api, "/weft")
 * const like = client.mutation("like", { optimistic: () => ({ likes: (count) => count + 1 }) })
 * // in a component
 * const likes = useAtomValue(client.query("likes", {}))
 * const onClick = useAtomSet(like)
 * ```
 *
 * Optimistic updates run again on each new result, as in Convex (see "Optimistic Updates" in its documentation).
 */
import * as Effect from "effect/Effect"
import type { Exit } from "effect/Exit"
import * as Layer from "effect/Layer"
import type { AsyncResult } from "effect/reactivity/AsyncResult"
import * as Atom from "effect/reactivity/Atom"
import type { StoreError } from "@weft/domain/StoreError"
import { checkOptions, wholeOption } from "@weft/domain/internal/client"
import { closed } from "@weft/domain/internal/errors"
import { isPageCached } from "./atoms/browser.ts"
import { logoutsOf } from "./atoms/logout.ts"
import { mutationAtom, type MutationOptions } from "./atoms/mutation.ts"
import { pagesAtom } from "./atoms/pages.ts"
import { queryAtom } from "./atoms/query.ts"
import { type Tab, tabAtom } from "./atoms/Tab.ts"
import { viewOf } from "./atoms/view.ts"
import * as BrowserClient from "./BrowserClient.ts"
import { copyOf } from "./client/calls/copyOf.ts"
import type { Remote } from "./client/Remote.ts"
import { browserOptionNames } from "./client/optionNames.ts"
import type { Declarations } from "./collections/Kind.ts"
import { planOfDeclarations } from "./collections/plan.ts"
import type { ServerQuery } from "./collections/functions/query.ts"
import type { ServerFunction } from "./collections/functions/serverFunction.ts"
import { eagerHandlesOf } from "./collections/stubs.ts"
import type { Snapshot } from "./Live.ts"
import type * as Paging from "./Paging.ts"
import { revealUrl, type ServerUrls } from "./protocol/connection/url.ts"

interface Signature<Kind, P, A, E> {
  readonly kind: Kind
  readonly payload: P
  readonly success: A
  readonly error: E | StoreError
}

type SignatureOf<H> =
  H extends ServerQuery<infer P, infer A, infer E, any>
    ? [keyof Paging.Span, A] extends [keyof P, Paging.Page<infer Entry>]
      ? Signature<"pages", Omit<P, keyof Paging.Span>, ReadonlyArray<Entry>, E>
      : Signature<"query", P, A, E>
    : H extends ServerFunction<infer P, infer A, infer E, any>
      ? Signature<"mutation", P, A, E>
      : Signature<"other", never, never, never>

type SignatureAt<A extends Declarations, N extends keyof A> = SignatureOf<NonNullable<A[N]["~handle"]>>

type Arguments<P> = undefined extends P ? [payload?: P] : [payload: P]

type Names<A extends Declarations, Kind> = {
  [N in keyof A]: SignatureAt<A, N>["kind"] extends Kind ? N : never
}[keyof A]

/**
 * Predicts a call's effect on query results, so that the UI can show it immediately. It has a function for each
 * affected query, under the query's name. That function is called for each open query of this name, with its result and
 * its payload, and returns the result to show. For a paginated query, it gets all loaded entries. It must be pure,
 * because it runs again for each new result.
 */
export type Optimistic<A extends Declarations> = {
  readonly [N in Names<A, "query" | "pages">]?: (
    result: SignatureAt<A, N>["success"],
    payload: SignatureAt<A, N>["payload"]
  ) => SignatureAt<A, N>["success"]
}

/** The pages that have loaded, as one list. */
export interface Pages<Entries> {
  /** The entries of all loaded pages, in order. */
  readonly entries: Entries
  /** Whether more entries may follow. Write to the atom to load them. */
  readonly hasMore: boolean
}

/**
 * A write to this atom calls a function. Its value is the state of all calls that overlap: the first failure, or else the
 * value of the last call. It is `waiting` until all of them have ended. With the `mode: "promise"` of React's hooks, each
 * call has its own outcome.
 */
export interface Mutation<P, A, E> extends Atom.Writable<AsyncResult<A, E>, P> {
  /**
   * The calls that the queries don't include yet, oldest first. A call whose `isSent` is `false` has not left the page.
   * One that was sent may have taken effect.
   */
  readonly pending: Atom.Atom<ReadonlyArray<{ readonly payload: P; readonly isSent: boolean }>>
  /**
   * An atom whose value is a function that makes a call, and returns that call's own outcome:
   * `const create = useAtomValue(add.promise)`.
   */
  readonly promise: Atom.Atom<(payload: P) => Promise<A>>
  /** Like `promise`, with typed errors. It never rejects. */
  readonly promiseExit: Atom.Atom<(payload: P) => Promise<Exit<A, E>>>
}

/** The atoms of one connection. Each registry opens its own connection when it first needs one, and keeps it. */
export interface Atoms<A extends Declarations> {
  /**
   * Returns the atom of a live query. Equal payloads give the same atom, so you can call this while you render. All
   * queries show one version of the store, and change together. Only a result that is `waiting` may be older: its query
   * is blocked or slow.
   *
   * - Errors: a `Failure` has no previous value, so a user who has lost a permission no longer sees the data.
   * - Cost: one subscription while the atom is in use.
   */
  readonly query: <N extends Names<A, "query">>(
    name: N,
    ...payload: Arguments<SignatureAt<A, N>["payload"]>
  ) => Atom.Atom<AsyncResult<SignatureAt<A, N>["success"], SignatureAt<A, N>["error"]>>
  /**
   * Like `query`, for a query that is declared with `Paging`. A write to the atom loads one more page, and the result
   * is `waiting` until that page has arrived. All loaded pages stay live, without gaps or duplicates.
   *
   * - Errors: as `query`. But a list that outgrows the server's `maxLiveBytes` fails with its rows as previous value.
   * - Cost: one subscription for each page. New entries add pages.
   */
  readonly pages: <N extends Names<A, "pages">>(
    name: N,
    payload: SignatureAt<A, N>["payload"],
    options?: {
      /**
       * Bounds an endless feed: a list that has this many pages more than the user has loaded drops its last ones. By
       * default, it drops none.
       */
      readonly maxExtraPages?: number | undefined
    }
  ) => Atom.Writable<AsyncResult<Pages<SignatureAt<A, N>["success"]>, SignatureAt<A, N>["error"]>, void>
  /**
   * Creates an atom that calls a function with each payload that you write to it. Create it once, outside of
   * components.
   *
   * The queries show the `optimistic` update immediately. The update is removed in the same step in which they get the
   * real change, or when the call fails. Neither a later call nor an unmount interrupts a call. The calls of all
   * mutations take effect in the order in which the client made them, and wait out outages and overload.
   *
   * - Errors: those of the function. `Overloaded` beyond `maxPendingMutations`. `CommitUnknown` if a call was sent, and
   *   no response arrived for a day.
   */
  readonly mutation: <N extends Names<A, "mutation">>(
    name: N,
    options?: {
      readonly optimistic?: ((payload: SignatureAt<A, N>["payload"]) => Optimistic<A>) | undefined
      /**
       * Returns the idempotency key of a call, such as the random id of an order. All calls of one user with that key
       * have the outcome of the first one, even after a page reload (`ServerFunction.CallOptions`).
       */
      readonly idempotencyKey?: ((payload: SignatureAt<A, N>["payload"]) => string | undefined) | undefined
      /**
       * Whether the browser asks the user before it leaves the page while a call is pending. Default `true`. Turn it
       * off for calls that may be lost, such as heartbeats.
       */
      readonly warnOnLeave?: boolean | undefined
    }
  ) => Mutation<SignatureAt<A, N>["payload"], SignatureAt<A, N>["success"], SignatureAt<A, N>["error"]>
  /**
   * Creates an atom that logs out by a POST to `url`, your route that ends the session. Create it once, outside of
   * components. A write immediately ends the pending mutations and forgets all results, in all tabs. A call that was
   * not sent by then is never sent.
   *
   * The request is repeated until its status, after any redirects, is 2xx or 401. The value is `"sending"`, and
   * `"retrying"` after a failed request. Meanwhile no tab connects: queries are loading, and calls fail with `Closed`.
   * The browser warns before leaving. If the user leaves anyway, another open tab or the next visit continues.
   *
   * For that, the page sets a cookie: `weft-logout-logout` for `/logout`, or `weft-logout-logout-3000` on port 3000.
   * For a route on another host, it ends with that host, with dashes for dots. Remove it in a login route of your own,
   * as `Login.withSessions` does. Otherwise an unfinished logout ends the next login.
   */
  readonly logout: (url: string) => Atom.Writable<"idle" | "sending" | "retrying", void>
  /** The number of pending mutation calls. A page reload would lose those that were not sent. */
  readonly pendingMutations: Atom.Atom<number>
  /**
   * The number of pending mutation calls in the browser's other tabs, which a logout would drop. Mutations with
   * `warnOnLeave: false` don't count.
   */
  readonly pendingInOtherTabs: Atom.Atom<number>
  /**
   * The number of this tab's calls that have ended with `Closed` or `CommitUnknown`, as at a logout in any tab. Their
   * mutations forget them with the client. It is 0 again at the next call, or when another user connects. Mutations
   * with `warnOnLeave: false` don't count.
   */
  readonly droppedMutations: Atom.Atom<number>
  /** The state of the connection. Queries keep their results while it is `"reconnecting"`. */
  readonly connection: Atom.Atom<Snapshot["connection"]>
  /**
   * Runs the handles of `Api.remote` on the same connection. Refresh this atom after a login or a logout: the client
   * then reconnects, forgets all results, and ends the pending mutations. The same happens when the user leaves the
   * page and comes back, and when a tab without a login or pending calls learns of a new user in another tab.
   */
  readonly runtime: Atom.AtomRuntime<Remote, StoreError>
}

/** It fails instead of waiting, because a call that waited for the next client could run as the next user. */
const layerClosed: Layer.Layer<Remote, StoreError> = Layer.effectContext(
  Effect.suspend(() => Effect.fail(closed("The user is logging out, or has left the page. The call was not sent")))
)

/**
 * Creates the atoms for declarations. The URL and the options are those of `BrowserClient.layer`. It opens nothing yet.
 * During server-side rendering, queries are loading, and nothing connects.
 *
 * - Errors: if the URL is invalid, queries and mutations fail with `InvalidInput`.
 * - Cost: one WebSocket for all atoms.
 */
export const make = <const A extends Declarations>(
  api: A,
  url: ServerUrls,
  options?: BrowserClient.Options
): Atoms<A> => {
  checkOptions("Atoms.make", options, browserOptionNames)
  // A page that is rendered on the server has no `location`, so an address that is only a path can't be resolved there.
  // The application's own atoms may still read these atoms, so the layer then never connects instead of failing.
  const urls = [url].flat().map(revealUrl)
  const isOnServer = !("location" in globalThis) && urls.some((each) => each.startsWith("/"))
  const layer = isOnServer
    ? Layer.effectContext<Remote, never, never>(Effect.never)
    : BrowserClient.layer(api, url, options)
  const logouts = logoutsOf(urls.join(), (registry) => registry.refresh(runtime))
  // After a refresh of this atom, the old connection may still be closing. Without `Layer.fresh`, the new runtime could
  // reuse that connection. A server may never dispose the registry of a request, so it must not listen for logouts.
  const runtime: Atoms<A>["runtime"] = Atom.runtime((get) =>
    !isOnServer && (get(logouts.isUnderWay) || get(isPageCached)) ? layerClosed : Layer.fresh(layer)
  )
  const view = viewOf(runtime, tabAtom(urls.join(), runtime))
  const countOf = (read: (tab: Tab) => number) =>
    Atom.withServerValue(
      Atom.map(view.tab, ({ tab }) => read(tab)),
      () => 0
    )
  const handles: Readonly<Record<PropertyKey, any>> = eagerHandlesOf(planOfDeclarations(api))
  type Key = readonly [name: PropertyKey, payload: any, encoded: string]
  // The key of an atom includes the encoded payload. `Atom.family` compares keys by `Equal.equals`, which ignores the
  // order of a record's keys and private fields. The server may see these differences, so such payloads need separate
  // atoms.
  const keyOf = (name: PropertyKey, payload: unknown): Key => [name, copyOf(payload), handles[name].with(payload).key]
  const queries = Atom.family(([name, payload]: Key) =>
    view
      .withUpdates(name, queryAtom(view, handles[name].with(payload)), (value, update) => update(value, payload))
      .pipe(Atom.withServerValueInitial)
  )
  const lists = Atom.family(([maxExtraPages, name, payload]: readonly [number | undefined, ...Key]) =>
    view
      .withUpdates(
        name,
        pagesAtom(view, (span) => handles[name].with({ ...payload, ...span }), maxExtraPages),
        (list, update) => ({ ...list, entries: update(list.entries, payload) })
      )
      .pipe(Atom.withServerValueInitial)
  )
  const connection = Atom.map(view.snapshot, (snapshot) => snapshot?.connection ?? "connecting")
  const atoms = {
    query: (name: PropertyKey, payload: unknown = {}) => queries(keyOf(name, payload)),
    pages: (name: PropertyKey, payload: unknown, given?: { readonly maxExtraPages?: number }) => {
      checkOptions("A list", given, { maxExtraPages: true })
      const max = given?.maxExtraPages
      return lists([max === undefined ? max : wholeOption("maxExtraPages", max), ...keyOf(name, payload)])
    },
    logout: logouts.atomOf,
    mutation: (name: PropertyKey, given?: MutationOptions<unknown>) => mutationAtom(view, handles[name], given),
    pendingMutations: Atom.withServerValue(view.openCalls, () => 0),
    pendingInOtherTabs: countOf((tab) => tab.pendingElsewhere),
    droppedMutations: countOf((tab) => tab.dropped),
    connection: Atom.withServerValue(connection, () => "connecting" as const),
    runtime
  }
  // The cast is right, because each name has the handle that its declaration describes.
  return atoms as unknown as Atoms<A>
}
