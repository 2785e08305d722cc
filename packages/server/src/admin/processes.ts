/**
 * Lists the processes that use a store, and who holds and waits for locks, for the dashboard and the command line. No
 * user may read these cells. So the store must be that of an administrator, and these functions leave out what the
 * *viewer*, the person who asks, has no permission for.
 */
import * as Effect from "effect/Effect"
import { electionTree, mutexTree } from "@weft/domain/core/locks/CoordinationCells"
import { claimOf } from "@weft/domain/core/locks/LockRules"
import { clientUserOf, userOf } from "@weft/domain/core/sessions/SessionCells"
import { endSession as end, InspectProcesses } from "@weft/domain/internal"
import { denied } from "@weft/domain/internal/errors"
import { Store } from "@weft/domain/Store"
import { lockPath } from "./lockPaths.ts"
import { type Client, type LockRequest, maxRows } from "../protocol/operators/AdminResponses.ts"
import { administrator, may, type Read, type Viewer } from "./Viewer.ts"

/** Whether the viewer has the permission for the lock or the coordination primitive of a request. */
export const maySee = (viewer: Viewer, { isTree, path, tree }: InspectProcesses.LockRequest): boolean => {
  const isPrimitive = !isTree || tree === mutexTree || tree === electionTree
  if (isPrimitive && path.length > 0 && may(viewer, { kind: "coordination", name: String(path[0]) })) return true
  return isTree && may(viewer, { kind: "lock", tree, path })
}

/**
 * Returns the requests for all kinds of locks that the viewer could take itself. Leaves out the intention locks (`IS`,
 * `IX`) on the paths above a lock. Reads each request.
 */
export const lockRequests = (viewer: Viewer): Read<ReadonlyArray<LockRequest>> =>
  Effect.map(InspectProcesses.lockRequests, (found) =>
    found
      .filter((request) => maySee(viewer, request) && (!request.isTree || claimOf(request.mode) !== undefined))
      .map(({ index, isTree, mode, owner, path, session, since, stamp, state, tree }) => ({
        tree,
        path: lockPath(path),
        mode: isTree ? claimOf(mode)! : mode,
        owner,
        session: viewer.user === undefined ? session : undefined,
        state,
        stamp,
        index,
        // A user of the raw store may have stored any value here.
        sinceMillis: Number.isFinite(since) ? since : undefined
      }))
      .sort((a, b) => compare(a.tree, b.tree) || compare(a.path, b.path) || InspectProcesses.comparePositions(a, b))
  )

const compare = (a: string, b: string): number => (a < b ? -1 : Number(a > b))

/**
 * Ends a session, and returns whether it did so. With `stamp`, it does so only if the session still holds the lock of
 * that request. While a person decides whether to confirm, the process may recover and release the lock. `index` tells
 * the requests of one commit apart.
 */
export const endSession = Effect.fnUntraced(function* (
  viewer: Viewer,
  session: string,
  { index, stamp }: { readonly stamp?: number | undefined; readonly index?: number | undefined }
) {
  if (viewer.user !== undefined) return yield* denied("Only administrators may end a session. Nothing was changed")
  if (viewer.isReadOnly) return yield* denied("This dashboard is read-only. Nothing was changed")
  const isHeld = (each: LockRequest) =>
    each.session === session && each.stamp === stamp && each.index === (index ?? each.index) && each.state === "holds"
  if (stamp !== undefined && !(yield* lockRequests(viewer)).some(isHeld)) return false
  return yield* end(Store, session)
})

/** Names the process of a session. */
export type NameOf = (session: string) => string

/** Shortens the id of a session in the same way as the names of lock holders do. */
const shortId = (session: string): string => session.slice(0, session.search(/[/:]/) + 7)

/** Returns a function that names the process of a session. Costs a read of one cell for each session. */
export const processNames: Read<NameOf> = Effect.map(InspectProcesses.sessions, (sessions) => {
  const names = new Map(sessions.map(({ name, session }) => [session, name]))
  return (session) => names.get(session) ?? shortId(session)
})

const userOfSession = (session: string) => userOf(session) ?? clientUserOf(session)

/** `requests` are those of this process. */
const clientOf = (
  { leaseMillis, name, session }: InspectProcesses.Process,
  requests: ReadonlyArray<LockRequest> = []
): Read<Client> =>
  Effect.map(InspectProcesses.holdingsOf(session, maxRows), (held) => ({
    name: name ?? shortId(session),
    user: userOfSession(session),
    session,
    leaseMillis,
    queues: held.flatMap((action) => (action.kind === "jobs" ? [action.name] : [])),
    locks: requests.filter(({ state }) => state === "holds").length,
    waits: requests.filter(({ state }) => state === "waits").length,
    items: held.filter(({ kind }) => kind === "requeueItem" || kind === "requeueTuple").length
  }))

/** The first `limit` processes by name. A user sees only its own processes. */
export const clients = Effect.fnUntraced(function* ({ user }: Viewer, limit: number) {
  const all = (yield* InspectProcesses.sessions)
    .filter(({ session }) => user === undefined || userOfSession(session) === user.name)
    .sort((a, b) => compare(a.name ?? `~${a.session}`, b.name ?? `~${b.session}`))
  const requests = Map.groupBy(yield* lockRequests(administrator), ({ session }) => session)
  const withHoldings = (each: InspectProcesses.Process) => clientOf(each, requests.get(each.session))
  return { clients: yield* Effect.forEach(all.slice(0, limit), withHoldings, { concurrency: 16 }), total: all.length }
})

export const isSpace = (storedKind: string): boolean => storedKind === "TupleSpace"
