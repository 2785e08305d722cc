/**
 * Keeps what a web page shows, for all atoms of one runtime: the snapshot of a client's live queries, and the
 * optimistic updates that the snapshot still lacks.
 *
 * Both are in one atom, so an optimistic update disappears in the same step in which the real change arrives. That atom
 * is only changed inside `Atom.batch`. Otherwise an atom that reads two queries could see the new result of one
 * together with the old result of the other (Effect 4.2).
 */
import * as Cause from "effect/Cause"
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as AsyncResult from "effect/reactivity/AsyncResult"
import * as Atom from "effect/reactivity/Atom"
import { StoreError } from "@weft/domain/StoreError"
import { currentRemote, type Remote } from "../client/Remote.ts"
import type * as Live from "../Live.ts"
import type { TabAtom } from "./Tab.ts"

type Update = (result: any, payload: unknown) => any

/** The optimistic updates of one call, by the name of the query. */
export type Updates = Readonly<Record<PropertyKey, Update | undefined>>

export type Result<A> = AsyncResult.AsyncResult<A, unknown>

/**
 * A call of a function with its optimistic updates. Calls are compared by object identity, because two calls may have
 * the same updates.
 */
export interface Call {
  readonly updates: Updates
  readonly hasFailed: boolean
  /** The handle of its function, and its idempotency key. */
  readonly handle: unknown
  readonly key: string | undefined
  /** The atom that has made it. */
  readonly owner: unknown
  readonly shown: PendingCall<unknown>
}

/** A call of a mutation that the queries don't include yet. */
export interface PendingCall<P> {
  readonly payload: P
  /** `false` while it has not left the page. If `true`, it may have taken effect. */
  readonly isSent: boolean
}

/** The server's result of a query, and the calls whose changes that result does not include yet. */
type ResultWithCalls<A> = readonly [Result<A>, ReadonlyArray<Call>]

/** The connection of one registry, until its runtime is refreshed. */
export interface Client {
  readonly context: Context.Context<Remote>
  readonly live: Live.LiveClient
  /** The calls whose optimistic updates are shown, in the order in which they began. */
  readonly pending: Set<Call>
  /** How many calls have not ended, and how many have failed. */
  readonly counts: { open: number; failed: number }
  /**
   * Publishes the present state to the atoms. Call it after you have changed `pending` or `counts`. It is `undefined`
   * while no atom reads that state.
   */
  show?: (() => void) | undefined
}

export interface View {
  /** It fails with `Closed` during a logout, and while the page is cached. */
  readonly client: Atom.Atom<Result<Client>>
  readonly tab: TabAtom
  /** `undefined` while there is no client. */
  readonly snapshot: Atom.Atom<Live.Snapshot | undefined>
  readonly openCalls: Atom.Atom<number>
  readonly pendingOf: (owner: unknown) => Atom.Atom<ReadonlyArray<PendingCall<unknown>>>
  /** Returns an atom that shows the pending updates of the query `name` on top of its real result. */
  readonly withUpdates: <A>(
    name: PropertyKey,
    real: Atom.Atom<Result<A>>,
    apply: (value: A, update: Update) => A
  ) => Atom.Atom<Result<A>>
}

const isSame = <A>(a: ReadonlyArray<A>, b: ReadonlyArray<A>): boolean =>
  a.length === b.length && a.every((each, i) => each === b[i])

const clientOf = (runtime: Atom.AtomRuntime<Remote, StoreError>, tab: TabAtom): View["client"] =>
  Atom.keepAlive(
    Atom.readable((get): Result<Client> => {
      const built = get(runtime)
      // While the runtime is being rebuilt, it still has the connection of the previous user.
      if (built.waiting || built._tag === "Initial") return AsyncResult.initial(true)
      if (built._tag === "Failure") return AsyncResult.failure(built.cause)
      const context = built.value
      const client = Effect.map(currentRemote, (remote): Client => {
        get.addFinalizer(get.once(tab).tab.watch(remote))
        return { context, live: remote.live, pending: new Set(), counts: { open: 0, failed: 0 } }
      })
      return AsyncResult.fromExit(Effect.runSyncExitWith(context)(client))
    })
  )

export const viewOf = (runtime: Atom.AtomRuntime<Remote, StoreError>, tab: TabAtom): View => {
  const client = clientOf(runtime, tab)
  const state = Atom.readable((get) => {
    const result = get(client)
    if (result._tag !== "Success") return undefined
    const { counts, live, pending } = result.value
    const now = () => ({ snapshot: live.snapshot(), pending: [...pending], ...counts })
    result.value.show = () => Atom.batch(() => get.setSelf(now()))
    get.addFinalizer(live.onSnapshot(result.value.show))
    get.addFinalizer(() => (result.value.show = undefined))
    return now()
  })

  const failures = Atom.map(state, (now) => now?.failed)

  const withUpdates = <A>(name: PropertyKey, real: Atom.Atom<Result<A>>, apply: (value: A, update: Update) => A) => {
    const calls = Atom.readable((get) => get(state)?.pending.filter(({ updates }) => updates[name]) ?? [])
    const changedCalls = Atom.withEquality(calls, isSame)
    const resultWithCalls = Atom.readable((get): ResultWithCalls<A> => {
      const [result, pending] = [get(real), get(changedCalls)]
      const [before, earlier] = Option.getOrElse(get.self<ResultWithCalls<A>>(), (): ResultWithCalls<A> => [result, []])
      // A call leaves `pending` even if this query is slow or blocked, and so still has its old result. Keep the
      // updates of such calls until the result changes. Otherwise the UI would jump back to the state before the
      // call.
      const retainedCalls = real.equals(AsyncResult.waiting(before), result)
        ? earlier.filter(({ hasFailed }) => !hasFailed)
        : []
      // A call may leave `pending` before its failure is known. Reading `failures` makes this atom run again after each
      // failure, so that it drops the update of the failed call.
      if (result.waiting) get(failures)
      return [result, [...new Set([...retainedCalls, ...pending])]]
    })
    const changed = Atom.withEquality(resultWithCalls, (a, b) => a[0] === b[0] && isSame(a[1], b[1]))
    return Atom.transform(real, (get): Result<A> => {
      const [result, all] = get(changed)
      if (all.length === 0) return result
      try {
        return AsyncResult.map(result, (value) =>
          all.reduce((shown, { updates }) => apply(shown, updates[name]!), value)
        )
      } catch (defect) {
        // An optimistic update of the application has thrown. Fail only this atom. Otherwise the exception would reach
        // the code of the connection, which serves all other queries, too.
        return AsyncResult.failure(Cause.die(defect))
      }
    })
  }

  const openCalls = Atom.map(state, (now) => now?.open ?? 0)
  const pendingOf: View["pendingOf"] = (owner) =>
    Atom.withEquality(
      Atom.map(state, (now) => now?.pending.flatMap((call) => (call.owner === owner ? [call.shown] : [])) ?? []),
      isSame
    )
  return { client, openCalls, pendingOf, snapshot: Atom.map(state, (now) => now?.snapshot), tab, withUpdates }
}

const isClosed = (client: Result<Client>): boolean =>
  Option.exists(AsyncResult.error(client), (error) => StoreError.is(error) && error.reason._tag === "Closed")

/**
 * Makes the atoms for a consumer of live queries, such as one query or a paginated list. `open` creates the consumer,
 * once for each client, and the atom `opened` holds its return value. `result` calls `read` for each new snapshot, but
 * notifies its readers only if the value differs according to `isSameValue`.
 */
export const follow = <S, A>(
  view: View,
  open: (live: Live.LiveClient, get: Atom.AtomContext) => S,
  read: (opened: S, snapshot: Live.Snapshot) => Result<A>,
  isSameValue: (a: A, b: A) => boolean
): { readonly opened: Atom.Atom<Result<{ readonly source: S }>>; readonly result: Atom.Atom<Result<A>> } => {
  const opened = Atom.transform(view.client, (get) =>
    AsyncResult.map(get(view.client), ({ live }) => ({ live, source: open(live, get) }))
  )
  const result = Atom.readable((get): Result<A> => {
    // `view.snapshot` is read only so that this atom runs again when it changes. Its value is not used, because during
    // a refresh of the runtime it may still be the previous user's. The snapshot comes from the client instead.
    get(view.snapshot)
    // Another client will follow. A failure would end in an error boundary, and stay there.
    if (isClosed(get(view.client))) return AsyncResult.initial(true)
    return AsyncResult.flatMap(get(opened), ({ live, source }) => read(source, live.snapshot()))
  })
  const isSameResult = (a: Result<A>, b: Result<A>) =>
    a.waiting === b.waiting &&
    (a._tag === "Success"
      ? b._tag === "Success" && isSameValue(a.value, b.value)
      : a._tag === "Failure"
        ? b._tag === "Failure" && a.cause === b.cause
        : b._tag === "Initial")
  return { opened, result: Atom.withEquality(result, isSameResult) }
}
