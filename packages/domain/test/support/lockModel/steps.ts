/**
 * Returns the possible next steps when a model checker explores how clients lock paths: a commit takes effect, a client
 * checks its lock, or a fault happens.
 */
import type { KeyChange } from "../../../src/core/commits/Commit.ts"
import * as Cells from "../../../src/core/locks/LockCells.ts"
import * as SessionCells from "../../../src/core/sessions/SessionCells.ts"
import { toCounter } from "../../../src/core/values/Value.ts"
import * as sessionOps from "../../../src/data/sessions/sessionOps.ts"
import type { TxView } from "../../../src/stm/kernel/TxView.ts"
import type { Step } from "../internal/ModelChecker.ts"
import * as Sessions from "../internal/ModelSessions.ts"
import type { Janitor } from "../internal/ModelSessions.ts"
import { markStale, applyRequest, type ModelStore, type Pending, runOperation } from "../internal/ModelStore.ts"
import * as Clients from "./client.ts"
import { deliverToken, recordOvertaken, isGranted } from "./outsideResource.ts"
import { areCompatible, type Client, type State } from "./state.ts"

export const steps = (state: State): ReadonlyArray<Step<State>> => {
  const found: Array<Step<State>> = []
  state.clients.forEach((client, i) => {
    addClientSteps(state, client, i, found)
    if (!client.isDead && client.phase !== "done") addFaultSteps(state, client, i, found)
    addHeartbeatSteps(state, client, i, found)
  })
  state.janitors.forEach((janitor, i) => addJanitorSteps(state, janitor, i, found))
  return found
}

const withClient = (state: State, i: number, client: Client): State => ({
  ...state,
  clients: state.clients.with(i, client)
})

const withJanitor = (state: State, i: number, janitor: Janitor): State => ({
  ...state,
  janitors: state.janitors.with(i, janitor)
})

/** Returns the state after a commit. Requests that have read a changed cell are now stale, and waiters are notified. */
const withCommit = (state: State, store: ModelStore, changes: ReadonlyArray<KeyChange>): State => {
  if (changes.length === 0) return state
  const updatePending = <P extends Pending | undefined>(pending: P): P =>
    (pending === undefined ? undefined : markStale(pending, changes)) as P
  const committed: State = {
    ...state,
    store,
    clients: state.clients.map((client) => ({
      ...client,
      sent: client.sent === undefined ? undefined : { ...client.sent, pending: updatePending(client.sent.pending) },
      watch: client.watch?.ahead === undefined ? updatePending(client.watch) : client.watch,
      heartbeat: updatePending(client.heartbeat)
    })),
    janitors: state.janitors.map((janitor) =>
      janitor.pending === undefined ? janitor : { ...janitor, pending: updatePending(janitor.pending) }
    )
  }
  return committed.clients.reduce((before, client, i) => {
    const next = Clients.notifyWaiter(store, client, changes)
    if (next === client) return before
    const violation = before.violation ?? findOvertaken(before, i, next)
    return recordOvertaken({ ...withClient(before, i, next), violation }, before, i)
  }, committed)
}

// Clients

const addClientSteps = (state: State, client: Client, i: number, found: Array<Step<State>>): void => {
  const { name, phase } = client
  if (client.sent !== undefined) found.push(commitStep(state, client, i))
  if (client.tokenInFlight !== undefined) found.push(deliverToken(state, client, i))
  if (client.isDead) return
  const { store } = state
  if (phase === "cycle") {
    found.push({ name: `${name} looks for a deadlock`, to: withClient(state, i, Clients.checkDeadlock(store, client)) })
  } else if (phase === "look" || (phase === "waits" && client.watch!.isStale)) {
    const isUpgrade = client.script[client.at]!.act === "upgrade"
    const next = isUpgrade ? Clients.send(store, client, "convert") : Clients.checkGrant(store, client)
    const violation = isUpgrade ? undefined : findOvertaken(state, i, next)
    const result = next.phase === "waits" ? "has to wait" : "goes on"
    found.push({
      name: `${name} looks and ${result}`,
      to: recordOvertaken({ ...withClient(state, i, next), violation }, state, i)
    })
  }
}

/** Checks that locks are granted in order: no conflicting request may be earlier. */
const findOvertaken = (state: State, i: number, client: Client): string | undefined => {
  if (client.held.length <= state.clients[i]!.held.length) return undefined
  const lock = client.held.at(-1)!
  for (const [j, other] of state.clients.entries()) {
    const { asking } = other
    if (j === i || asking?.stamp === undefined || asking.version >= lock.at) continue
    const action = state.store.cell(Cells.actionPrefix(other.sid) + asking.stamp)
    if (action === undefined) continue
    const cleanup = SessionCells.cleanupOf(action.value) as SessionCells.Unlock
    if (!areCompatible(cleanup.nodes, lock.nodes))
      return `${client.name} is granted before ${other.name}, which requested it earlier`
  }
  return undefined
}

const commitStep = (state: State, client: Client, i: number): Step<State> => {
  const { kind, pending, value } = client.sent!
  const applied = applyRequest(state.store, pending)
  if (applied === undefined) {
    const { store } = state
    const next = Clients.shouldResend(client, kind)
      ? Clients.send(store, { ...client, sent: undefined }, kind)
      : { ...client, sent: undefined }
    const to = withClient(
      state,
      i,
      next.isClosing && next.sent === undefined && !next.isDead ? Clients.releaseAll(store, next) : next
    )
    return { name: `${client.name}: ${kind} conflicts`, to }
  }
  const { changes, store, version } = applied
  const violation = kind === "write" ? findStaleWrite(state, client, changes) : undefined
  const nextState = withCommit({ ...state, violation }, store, changes)
  const sender = { ...nextState.clients[i]!, sent: undefined }
  const next = client.isDead ? sender : Clients.onCommitted(store, sender, kind, value, version)
  return { name: `${client.name}: ${kind} takes effect`, to: recordOvertaken(withClient(nextState, i, next), state, i) }
}

/** Checks that only the holder writes under a lock, and that tokens never fall. */
const findStaleWrite = ({ store }: State, client: Client, changes: ReadonlyArray<KeyChange>): string | undefined => {
  const lost = client.held.find((lock) => !isGranted(store, lock))
  if (lost !== undefined) return `${client.name} writes without holding its lock`
  for (const { after: now, before } of changes) {
    if (before === undefined || now === undefined) continue
    if (toCounter(before.value)! > toCounter(now.value)!)
      return `${client.name} writes a lower token than the one before`
  }
  return undefined
}

// Faults

const addFaultSteps = (state: State, client: Client, i: number, found: Array<Step<State>>): void => {
  if (state.cancels > 0 && !client.isClosing && client.sent?.kind !== "release") {
    const next: Client =
      client.sent === undefined ? Clients.releaseAll(state.store, client) : { ...client, isClosing: true }
    found.push({
      isOptional: true,
      name: `${client.name} is cancelled`,
      to: { ...withClient(state, i, next), cancels: state.cancels - 1 }
    })
  }
  if (state.gaps > 0 && client.watch?.ahead !== undefined) {
    const to = { ...withClient(state, i, Clients.checkAgain(client)), gaps: state.gaps - 1 }
    found.push({ isOptional: true, name: `the feed of ${client.name} has a gap`, to })
  }
  if (state.crashes === 0 || !client.mayCrash) return
  const dead: Client = { ...client, isDead: true, watch: undefined }
  found.push({
    isOptional: true,
    name: `${client.name} crashes`,
    to: { ...withClient(state, i, dead), crashes: state.crashes - 1 }
  })
}

const sendHeartbeat = (client: Client, count: number) => (tx: TxView) => sessionOps.heartbeat(tx, client.sid, count)

const addHeartbeatSteps = (state: State, client: Client, i: number, found: Array<Step<State>>): void => {
  const { heartbeat, isDead, name, phase } = client
  if (heartbeat !== undefined) {
    const applied = applyRequest(state.store, heartbeat)
    const nextState = applied === undefined ? state : withCommit(state, applied.store, applied.changes)
    found.push({
      name: `${name}: heartbeat takes effect`,
      to: withClient(nextState, i, { ...nextState.clients[i]!, heartbeat: undefined })
    })
  } else if (state.heartbeats > 0 && !isDead && phase !== "done") {
    const { request } = runOperation(state.store, sendHeartbeat(client, state.heartbeats))
    if (request.writes.length === 0) return
    const next: Client = { ...client, heartbeat: { request, isStale: false } }
    found.push({
      isOptional: true,
      name: `${name} sends a heartbeat`,
      to: { ...withClient(state, i, next), heartbeats: state.heartbeats - 1 }
    })
  }
}

// Removal of dead sessions

const addJanitorSteps = (state: State, janitor: Janitor, i: number, found: Array<Step<State>>): void => {
  const { owner, phase, sid } = janitor
  if (phase === "over") return
  if (phase !== "idle") {
    found.push(janitorCommitStep(state, janitor, i))
    return
  }
  const { isDead, sid: current } = state.clients[owner]!
  const isAbandoned = isDead || sid !== current
  if ((!isAbandoned && state.expiries === 0) || !Sessions.isOpen(state.store, janitor)) return
  const expiries = isAbandoned ? state.expiries : state.expiries - 1
  const to = { ...withJanitor(state, i, Sessions.startRemoval(state.store, janitor)), expiries }
  found.push({ isOptional: !isAbandoned, name: `session ${sid} is considered dead`, to })
}

const janitorCommitStep = (state: State, janitor: Janitor, i: number): Step<State> => {
  const { pending, phase, sid } = janitor
  const applied = applyRequest(state.store, pending!)
  const what = phase === "removing" ? "removal" : "a cleanup action"
  if (applied === undefined) {
    const to = withJanitor(state, i, Sessions.retryStep(state.store, janitor))
    return { name: `${what} of session ${sid} conflicts`, to }
  }
  const nextState = withCommit(state, applied.store, applied.changes)
  return {
    name: `${what} of session ${sid} takes effect`,
    to: withJanitor(nextState, i, Sessions.runNextCleanup(applied.store, janitor))
  }
}
