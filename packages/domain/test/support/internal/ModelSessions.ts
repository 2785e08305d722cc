/**
 * Simulates the removal of dead sessions for the model checker. A session shows that a process is alive, and holds what
 * must be cleaned up if it dies. A janitor removes one session and runs its cleanup actions, each in a commit of its
 * own. It calls the same functions as the real store.
 */
import * as Cells from "../../../src/core/sessions/SessionCells.ts"
import { Recovery } from "../../../src/data/leases/Recovery.ts"
import * as sessionOps from "../../../src/data/sessions/sessionOps.ts"
import { applyRequest, type ModelStore, type Pending, runOperation } from "./ModelStore.ts"

/** Removes one session. */
export interface Janitor {
  /** Id of the session. */
  readonly sid: string
  /** Index of the client that has the session. */
  readonly owner: number
  readonly phase: "idle" | "removing" | "cleanup" | "over"
  /** The last heartbeat it has read. */
  readonly lastHeartbeat: number
  readonly pending: Pending | undefined
}

/** One action per commit, so that the model has as many steps as possible. */
const maxActions = 1

export const makeJanitor = (sid: string, owner: number): Janitor => ({
  sid,
  owner,
  phase: "idle",
  lastHeartbeat: 0,
  pending: undefined
})

/** Returns the store with open sessions. */
export const withOpenSessions = (before: ModelStore, sids: ReadonlyArray<string>): ModelStore =>
  sids.reduce((store, sid) => {
    const { request } = runOperation(store, (tx) => sessionOps.open(tx, sid))
    return applyRequest(store, { request, isStale: false })!.store
  }, before)

/** Whether there is a session to remove. */
export const isOpen = (store: ModelStore, { sid }: Janitor): boolean =>
  store.cell(Cells.heartbeatKey(sid)) !== undefined

/** Starts to remove a session. The removal fails if another heartbeat arrives before its commit. */
export const startRemoval = (store: ModelStore, janitor: Janitor): Janitor =>
  removeSession(store, {
    ...janitor,
    lastHeartbeat: Cells.heartbeatOf(store.cell(Cells.heartbeatKey(janitor.sid))!.value)
  })

const removeSession = (store: ModelStore, janitor: Janitor): Janitor => {
  const { request, value } = runOperation(store, (tx) => sessionOps.remove(tx, janitor.sid, janitor.lastHeartbeat))
  if (value === false) return { ...janitor, phase: "idle", pending: undefined }
  return { ...janitor, phase: "removing", pending: { request, isStale: false } }
}

/** Sends the next cleanup action. */
export const runNextCleanup = (store: ModelStore, janitor: Janitor): Janitor => {
  const { request } = runOperation(store, (tx) => sessionOps.runCleanup(tx, janitor.sid, maxActions, new Recovery()))
  if (request.writes.length === 0) return { ...janitor, phase: "over", pending: undefined }
  return { ...janitor, phase: "cleanup", pending: { request, isStale: false } }
}

/** Runs a step again after a conflict. */
export const retryStep = (store: ModelStore, janitor: Janitor): Janitor =>
  janitor.phase === "removing" ? removeSession(store, janitor) : runNextCleanup(store, janitor)
