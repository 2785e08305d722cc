/**
 * A client in the model checker's simulation of a tuple space. It adds, takes and reads tuples, as its script says. It
 * calls the same functions as a real client. Only the order of the calls is reimplemented here, after
 * `StoreTupleSpace.ts` and `blockingTakes.ts`.
 */
import type { Key } from "@weft/domain/core/keys/Key"
import { encodePart, stampBytes } from "@weft/domain/core/keys/KeyCodec"
import { existsKey } from "@weft/domain/core/sessions/SessionCells"
import type { Version } from "@weft/domain/core/commits/Version"
import { retry, type TxView } from "@weft/domain/unstable"
import { sessionOps } from "@weft/domain/internal"
import { runOperation } from "@weft/domain/test/internal/ModelStore"
import { compile } from "../../../src/core/Template.ts"
import type { BuildProgress, Found, Taken } from "../../../src/internal/SpaceTypes.ts"
import { takesPrefix } from "../../../src/internal/SpaceKeys.ts"
import { ticketContent } from "../../../src/internal/TakerTickets.ts"
import {
  type Action,
  type Client,
  type CommitKind,
  nonceOf,
  type SpaceSetup,
  sessionName,
  type State,
  type Tuple
} from "./state.ts"

/** Number of tuples that are indexed in one step when an index is new. */
const tuplesPerIndexStep = 1

/** One client (by its index) within a state. */
interface ClientFocus {
  readonly setup: SpaceSetup
  readonly state: State
  readonly i: number
}

export const withClient = (state: State, i: number, client: Client): State => ({
  ...state,
  clients: state.clients.with(i, client)
})

const clientOf = ({ i, state }: ClientFocus): Client => state.clients[i]!

const withChanges = (focus: ClientFocus, changes: Partial<Client>): ClientFocus => ({
  ...focus,
  state: withClient(focus.state, focus.i, { ...clientOf(focus), ...changes })
})

const currentAction = ({ at, script }: Client): Action => script[at]!

const keysOf = ({ cleanupKey, ticketKey }: Client) => ({ cleanupKey: cleanupKey!, ticketKey: ticketKey! })

const operationOf = ({ setup, state }: ClientFocus, client: Client, kind: CommitKind): ((tx: TxView) => unknown) => {
  const { cells } = setup
  const template = client.template!
  const templates = setup.templates[client.process]!
  const { sid } = state.processes[client.process]!
  switch (kind) {
    case "out": {
      const { expires, tuple } = currentAction(client) as Extract<Action, { readonly act: "out" }>
      return (tx) => cells.addTuple(tx, tuple, expires === true ? 1 : undefined)
    }
    case "register":
      return (tx) => cells.register(tx, template)
    case "index":
      return (tx) => cells.build(tx, template, client.built, tuplesPerIndexStep)
    case "first":
      return (tx) => {
        if (currentAction(client).act !== "takeIfPresent") return cells.takeOldest(tx, template, templates, 1)[0]
        const found = cells.oldestUnawaited(tx, template, templates, "removeExpired")
        return found === undefined ? undefined : cells.take(tx, found)
      }
    case "ticket": {
      const under = client.taking!
      return (tx) =>
        cells.addTicket(
          tx,
          { id: under.sid, existsKey: existsKey(under.sid) },
          template,
          ticketContent(under.sid, under.nonce, template.fields)
        )
    }
    case "open":
      return (tx) => sessionOps.open(tx, sessionName(client.process, client.sessionNumber + 1))
    case "receive":
      return (tx) => {
        const due = cells.redeem(tx, keysOf(client), template, client.offer!)
        if (due === undefined) return undefined
        if (currentAction(client).act !== "lease") return cells.receive(tx, due, client.cleanupKey!)
        cells.handOver(tx, due, client.cleanupKey!, client.taking!.nonce, "handler")
        return "leased"
      }
    case "leaseFirst":
      return (tx) => {
        if (!sessionOps.exists(tx, sid)) return "gone"
        const found = cells.oldestUnlessAwaited(tx, template, templates)
        if (found === undefined) return "none"
        cells.handOver(tx, found, client.cleanupKey!, client.cleanupKey!, "handler")
        return "taken"
      }
    case "done":
      return (tx) => cells.settle(tx, client.cleanupKey!, "done")
    case "release":
      return (tx) => cells.settle(tx, client.cleanupKey!, { error: "released" })
    case "cancel":
      return (tx) => cells.cancelByNonce(tx, client.taking!.sid, client.taking!.nonce)
    case "requeue":
      return (tx) => cells.requeue(tx, client.taken!)
  }
}

/** Runs an operation and sends its commit. If it writes nothing, it is complete immediately. */
export const send = (focus: ClientFocus, kind: CommitKind): State => {
  const { state } = focus
  const client = clientOf(focus)
  const operation = operationOf(focus, client, kind)
  const { request, value } = runOperation(state.store, (tx) => operation(tx), state.now)
  if (request.writes.length === 0) return onCommitted(focus, kind, value, state.store.version)
  const sent = { kind, value, pending: { request, isStale: false } }
  return withChanges(focus, { phase: "sent", watch: undefined, sent }).state
}

/** Called when the client learns that its commit took effect. */
export const onCommitted = (before: ClientFocus, kind: CommitKind, value: unknown, version: Version): State => {
  const focus = withChanges(before, { sent: undefined, watch: undefined })
  switch (kind) {
    case "out":
      return startNextAction(focus)
    case "register":
      if (clientOf(focus).isClosing) return requeueAll(focus)
      return value === true ? send(withChanges(focus, { built: undefined }), "index") : scheduleAction(focus)
    case "index":
      if (clientOf(focus).isClosing) return requeueAll(focus)
      return value === undefined
        ? scheduleAction(focus)
        : send(withChanges(focus, { built: value as BuildProgress }), "index")
    case "first":
      return onFirstSearch(focus, value as Taken<Tuple> | undefined)
    case "ticket":
      return onTicketStored(focus, value as { readonly prefix: Key; readonly index: number } | undefined, version)
    case "open":
      return onSessionOpened(focus)
    case "receive":
      return onOfferTaken(withChanges(focus, { offer: undefined }), value as Taken<Tuple> | "leased" | undefined)
    case "leaseFirst":
      return onLeaseSearched(focus, value as "gone" | "none" | "taken")
    case "done":
      return release(value === true ? withConsumed(focus, heldId(focus)) : focus)
    case "release":
      return startNextAction(withChanges(focus, { cleanupKey: undefined, taken: undefined }))
    case "cancel":
      return requeueAll(withChanges(focus, { taking: undefined }))
    case "requeue":
      return requeueAll(withChanges(focus, { taken: undefined }))
  }
}

const heldId = (focus: ClientFocus): number => clientOf(focus).taken!.tuple[1]

const withConsumed = (focus: ClientFocus, id: number): ClientFocus => ({
  ...focus,
  state: { ...focus.state, consumedIds: [...focus.state.consumedIds, id] }
})

/** Continues after the first search of a take. */
const onFirstSearch = (focus: ClientFocus, taken: Taken<Tuple> | undefined): State => {
  if (taken !== undefined) return onTuple(focus, taken)
  if (clientOf(focus).isClosing) return requeueAll(focus)
  return currentAction(clientOf(focus)).act === "takeIfPresent"
    ? startNextAction(focus)
    : withChanges(focus, { phase: "follow" }).state
}

/** Continues with a tuple that the client got. It keeps it, unless it was cancelled in the meantime. */
const onTuple = (focus: ClientFocus, taken: Taken<Tuple>): State => {
  if (clientOf(focus).isClosing) return requeueAll(withChanges(focus, { taken, taking: undefined }))
  return startNextAction(withConsumed(focus, taken.tuple[1]))
}

/** If the tuple that was offered to the client is gone, the client continues to wait. */
const onOfferTaken = (focus: ClientFocus, taken: Taken<Tuple> | "leased" | undefined): State => {
  if (typeof taken === "object") return onTuple(focus, taken)
  if (clientOf(focus).isClosing) return requeueAll(focus)
  return withChanges(focus, taken === "leased" ? { phase: "hold", taking: undefined } : { phase: "await" }).state
}

const retryAction = (focus: ClientFocus): State => {
  if (clientOf(focus).isClosing) return requeueAll(focus)
  return scheduleAction(
    withChanges(focus, { round: clientOf(focus).round + 1, taking: undefined, cleanupKey: undefined })
  )
}

/** The session has ended. The process opens a new one, unless it already has. */
const openNewSession = (focus: ClientFocus): State => {
  const { process, round } = clientOf(focus)
  const { sessionNumber } = focus.state.processes[process]!
  return send(withChanges(focus, { round: round + 1, taking: undefined, cleanupKey: undefined, sessionNumber }), "open")
}

const onSessionOpened = (focus: ClientFocus): State => {
  const client = clientOf(focus)
  const process = focus.state.processes[client.process]!
  const sessionNumber = Math.max(process.sessionNumber, client.sessionNumber + 1)
  const processes = focus.state.processes.with(client.process, {
    ...process,
    sessionNumber,
    sid: sessionName(client.process, sessionNumber)
  })
  const next = { ...focus, state: { ...focus.state, processes } }
  return client.isClosing ? requeueAll(next) : scheduleAction(next)
}

const onTicketStored = (
  focus: ClientFocus,
  value: { readonly prefix: Key; readonly index: number } | undefined,
  version: Version
): State => {
  if (value === undefined) return clientOf(focus).isClosing ? requeueAll(focus) : openNewSession(focus)
  if (clientOf(focus).isClosing) return requeueAll(focus)
  const stamp = stampBytes(version, value.index)
  const cleanupKey = takesPrefix(clientOf(focus).taking!.sid) + stamp
  return withChanges(focus, { phase: "await", cleanupKey, ticketKey: value.prefix + stamp }).state
}

const onLeaseSearched = (focus: ClientFocus, value: "gone" | "none" | "taken"): State => {
  if (clientOf(focus).isClosing) return value === "taken" ? release(focus) : requeueAll(focus)
  if (value === "gone") return openNewSession(focus)
  return withChanges(focus, value === "taken" ? { phase: "hold" } : { phase: "follow", cleanupKey: undefined }).state
}

/** Continues with a leased tuple. The tuple may have been requeued, if the session has ended. */
export const continueLease = (focus: ClientFocus): State => {
  const { taken, cleanupKey } = clientOf(focus)
  const { isDone } = currentAction(clientOf(focus)) as Extract<Action, { readonly act: "lease" }>
  if (taken !== undefined) return isDone ? send(focus, "done") : release(focus)
  const { value } = runOperation(
    focus.state.store,
    (tx) => focus.setup.cells.receivedTuple(tx, cleanupKey!),
    focus.state.now
  )
  if (value === undefined || value === "gone") return retryAction(focus)
  return withChanges(focus, { taken: value }).state
}

const release = (focus: ClientFocus): State => send(focus, "release")

/** Waits until the client's ticket is gone, because its session has ended. The client then takes again. */
export const checkTicket = (focus: ClientFocus): State => {
  const { isWaiting, request } = runOperation(
    focus.state.store,
    (tx) => {
      if (focus.setup.cells.isWaiting(tx, keysOf(clientOf(focus)))) throw retry
    },
    focus.state.now
  )
  return isWaiting
    ? withChanges(focus, { watch: { request, isStale: false } }).state
    : retryAction(withChanges(focus, { watch: undefined }))
}

/** From now on the process sees every new tuple. Then a take sends its ticket, and a reader looks again. */
export const startFollowing = (focus: ClientFocus): State => {
  const client = clientOf(focus)
  const process = focus.state.processes[client.process]!
  const processes = focus.state.processes.with(client.process, { ...process, isFollowing: true })
  const following: ClientFocus = { ...focus, state: { ...focus.state, processes } }
  if (currentAction(client).act === "read") return withChanges(following, { phase: "look" }).state
  return send(withChanges(following, { taking: { sid: process.sid, nonce: nonceOf(client) } }), "ticket")
}

/** A reader looks for a match. The second time, its process already sees new tuples. */
export const searchAsReader = (focus: ClientFocus): State => {
  const client = clientOf(focus)
  const first = (tx: TxView): Found<Tuple> | undefined => {
    for (const found of focus.setup.cells.matches(tx, client.template!)) return found
    return undefined
  }
  const { value } = runOperation(focus.state.store, (tx) => first(tx), focus.state.now)
  if (value !== undefined) return startNextAction(focus)
  if (client.phase === "begin") return withChanges(focus, { phase: "follow" }).state
  return withChanges(focus, { phase: "listen", snapshot: focus.state.store.version }).state
}

/** Starts the next action of the script, or ends. */
export const startNextAction = (focus: ClientFocus): State => {
  const client = clientOf(focus)
  if (client.isClosing) return requeueAll(focus)
  const rest = {
    taking: undefined,
    cleanupKey: undefined,
    taken: undefined,
    built: undefined,
    hasMissedTuple: false,
    round: 0
  }
  return startAction(withChanges(focus, { ...rest, at: client.at + 1, snapshot: 0 }))
}

export const startAction = (focus: ClientFocus): State => {
  const act = clientOf(focus).script[clientOf(focus).at]
  if (act === undefined) return withChanges(focus, { phase: "done" }).state
  if (act.act === "out") return withChanges(focus, { phase: "idle" }).state
  const template = compile(act.template, {})
  const ready = withChanges(focus, { template })
  return template.mask === 0 ? scheduleAction(ready) : send(ready, "register")
}

/** Lets the client begin its action in a later step. */
const scheduleAction = (focus: ClientFocus): State => withChanges(focus, { phase: "begin" }).state

/** Searches for a matching tuple for the first time. */
export const searchFirst = (focus: ClientFocus): State => {
  const { at, name, process, round } = clientOf(focus)
  const { act } = currentAction(clientOf(focus))
  if (act === "read") return searchAsReader(focus)
  if (act !== "lease") return send(focus, "first")
  const cleanupKey = takesPrefix(focus.state.processes[process]!.sid) + encodePart(`${name}${at}.${round}`)
  return send(withChanges(focus, { cleanupKey }), "leaseFirst")
}

/** Ends a cancelled client. Its tuple is requeued, or its ticket removed. */
export const requeueAll = (before: ClientFocus): State => {
  const focus = withChanges(before, { isClosing: true, watch: undefined })
  const { taken, taking, cleanupKey } = clientOf(focus)
  if (taking !== undefined) return send(focus, "cancel")
  if (cleanupKey !== undefined && currentAction(clientOf(focus)).act === "lease") return release(focus)
  if (taken !== undefined) return send(focus, "requeue")
  return withChanges(focus, { phase: "done" }).state
}

const uninterruptible: ReadonlyArray<CommitKind> = ["first", "leaseFirst", "receive", "cancel", "requeue", "release"]

/** Whether the client sends a commit again after a conflict. */
export const shouldResend = ({ isClosing }: Client, kind: CommitKind): boolean =>
  !isClosing || uninterruptible.includes(kind)
