/**
 * A client in the model checker's simulation of locks. It requests locks, uses them and releases them, as its script
 * says. It calls the same functions as a real client. Only the order of the calls is reimplemented here, and a test
 * (`modelConformance.test.ts`) compares it with the order of the real client.
 */
import type { KeyChange } from "../../../src/core/commits/Commit.ts"
import type { Version } from "../../../src/core/commits/Version.ts"
import type { Key } from "../../../src/core/keys/Key.ts"
import { encode, stampBytes } from "../../../src/core/keys/KeyCodec.ts"
import * as Cells from "../../../src/core/locks/LockCells.ts"
import * as Rules from "../../../src/core/locks/LockRules.ts"
import type { NodeMode } from "../../../src/core/locks/LockRules.ts"
import { existsKey, type Unlock } from "../../../src/core/sessions/SessionCells.ts"
import { fromCounter } from "../../../src/core/values/Value.ts"
import { cycleThrough } from "../../../src/data/locks/internal/lockCycles.ts"
import * as lockOps from "../../../src/data/locks/internal/lockOps.ts"
import { firstLost } from "../../../src/stm/fences/LockFences.ts"
import * as sessionOps from "../../../src/data/sessions/sessionOps.ts"
import type { TxView } from "../../../src/stm/kernel/TxView.ts"
import { keysRead, type ModelStore, type Pending, runOperation } from "../internal/ModelStore.ts"
import {
  type Action,
  type Client,
  type HeldLock,
  type CommitKind,
  nodesOf,
  type Request,
  sessionName,
  tree
} from "./state.ts"

/** The key of the data that a node protects. */
export const dataKey = (node: string) => encode(["data", node])

const newestLock = ({ held }: Client): HeldLock => held[held.length - 1]!

const currentAction = ({ at, script }: Client): Action => script[at]!

/** The request of the client's current action. */
const requestOf = (client: Client): Request => {
  const act = currentAction(client)
  if ("request" in act) return act.request
  throw new Error(`${client.name} is at "${act.act}", which has no request`)
}

const cleanupFor = (client: Client, nodes: ReadonlyArray<NodeMode>, upgrades?: HeldLock): Unlock => ({
  kind: "unlock",
  tree,
  nodes,
  holding: upgrades === undefined ? stampsOf(client.held) : [upgrades.stamp, ...stampsOf(client.held.slice(0, -1))],
  owner: client.name,
  nonce: client.asking!.nonce,
  ...(upgrades === undefined ? {} : { upgrades: upgrades.stamp })
})

const stampsOf = (held: ReadonlyArray<HeldLock>) => held.map(({ stamp }) => stamp)

/** The additional nodes that an upgrade needs. */
const additionalNodes = (client: Client): ReadonlyArray<NodeMode> =>
  Rules.strengthened(newestLock(client).nodes, nodesOf(requestOf(client)))

const operationOf = (client: Client, kind: CommitKind): ((tx: TxView) => unknown) => {
  const session = { id: client.sid, existsKey: existsKey(client.sid) }
  switch (kind) {
    case "open":
      return (tx) => sessionOps.open(tx, client.sid)
    case "request":
      return (tx) => lockOps.append(tx, session, cleanupFor(client, nodesOf(requestOf(client))))
    case "upgrade":
      return (tx) => lockOps.append(tx, session, cleanupFor(client, additionalNodes(client), newestLock(client)))
    case "convert": {
      const { nodes, actionKey } = newestLock(client)
      return (tx) => lockOps.applyUpgrade(tx, actionKey, actionKeyOf(client), nodes, additionalNodes(client))
    }
    case "write": {
      const { node } = currentAction(client) as Extract<Action, { readonly act: "write" }>
      return (tx) => {
        const lost = firstLost(tx, client.held)
        if (lost === undefined) tx.set(dataKey(node), fromCounter(newestLock(client).token))
        return lost
      }
    }
    case "downgrade":
      return (tx) => lockOps.downgrade(tx, newestLock(client).actionKey, nodesOf(requestOf(client)))
    case "cancel":
      return (tx) => lockOps.releaseByNonce(tx, client.sid, client.asking!.nonce)
    case "release":
      return (tx) => lockOps.release(tx, newestLock(client).actionKey)
  }
}

/** Runs an operation and sends its commit. If it writes nothing, it is complete immediately. */
export const send = (store: ModelStore, client: Client, kind: CommitKind): Client => {
  const { request, value } = runOperation(store, operationOf(client, kind))
  if (request.writes.length === 0) {
    if (kind === "convert" && value === "wait") return { ...client, phase: "waits", watch: { request, isStale: false } }
    return onCommitted(store, client, kind, value, store.version)
  }
  return { ...client, phase: "sent", watch: undefined, sent: { kind, value, pending: { request, isStale: false } } }
}

/** Called when the client learns that its commit took effect. */
export const onCommitted = (
  store: ModelStore,
  before: Client,
  kind: CommitKind,
  value: unknown,
  version: Version
): Client => {
  const client: Client = { ...before, sent: undefined, watch: undefined }
  const continueScript = (next: Client): Client =>
    next.isClosing ? releaseAll(store, next) : startNextAction(store, { ...next, at: next.at + 1, asking: undefined })
  switch (kind) {
    case "open":
      return client.isClosing ? releaseAll(store, client) : send(store, client, "request")
    case "request":
    case "upgrade":
      return onRequested(store, client, kind, value as number | undefined, version)
    case "convert":
      if (value === "gone") return releaseAll(store, client)
      return continueScript(
        withNewestLock(client, mergeNodes(newestLock(client).nodes, additionalNodes(client)), version)
      )
    case "write":
      return value === undefined ? continueScript(client) : releaseAll(store, client)
    case "downgrade":
      if (value === false) return releaseAll(store, client)
      return continueScript(withNewestLock(client, nodesOf(requestOf(client)), newestLock(client).token))
    case "cancel":
      return releaseAll(store, { ...client, asking: undefined })
    case "release":
      return continueScript({ ...client, held: client.held.slice(0, -1) })
  }
}

const onRequested = (
  store: ModelStore,
  client: Client,
  kind: "request" | "upgrade",
  index: number | undefined,
  version: Version
): Client => {
  if (index === undefined) {
    // The session has ended, and all locks under it are lost. A client without locks opens a new session and requests
    // again.
    if (client.isClosing || client.held.length > 0) return releaseAll(store, client)
    const sessionNumber = client.sessionNumber + 1
    return send(store, { ...client, sessionNumber, sid: sessionName(client.name, sessionNumber) }, "open")
  }
  const numbered: Client = { ...client, asking: { ...client.asking!, stamp: stampBytes(version, index), version } }
  if (numbered.isClosing) return releaseAll(store, numbered)
  return { ...numbered, phase: kind === "request" && numbered.held.length === 0 ? "look" : "cycle" }
}

const mergeNodes = (held: ReadonlyArray<NodeMode>, more: ReadonlyArray<NodeMode>): ReadonlyArray<NodeMode> => [
  ...held.filter(({ node }) => !more.some((other) => other.node === node)),
  ...more
]

const withNewestLock = (client: Client, nodes: ReadonlyArray<NodeMode>, token: Version): Client => ({
  ...client,
  held: [...client.held.slice(0, -1), { ...newestLock(client), nodes, token }]
})

/** Starts the next action of the script. */
export const startNextAction = (store: ModelStore, client: Client): Client => {
  const act = client.script[client.at]
  if (act === undefined) return { ...client, phase: "done" }
  const asking = { nonce: `${client.at}`, stamp: undefined, version: 0 }
  if (act.act === "take") return send(store, { ...client, asking }, "request")
  if (act.act === "release") return send(store, client, "release")
  if (act.act === "use") return { ...client, phase: "use", tokenInFlight: { ...act, lock: newestLock(client) } }
  if (act.act !== "upgrade") return send(store, client, act.act)
  if (additionalNodes(client).length === 0) return startNextAction(store, { ...client, at: client.at + 1 })
  return send(store, { ...client, asking }, "upgrade")
}

/** Releases everything: first the current request, then all locks, newest first. */
export const releaseAll = (store: ModelStore, before: Client): Client => {
  const client: Client = { ...before, isClosing: true, watch: undefined }
  if (client.asking !== undefined) return send(store, client, "cancel")
  if (client.held.length > 0) return send(store, client, "release")
  return { ...client, phase: "done" }
}

const actionKeyOf = ({ asking, sid }: Client): Key => Cells.actionPrefix(sid) + asking!.stamp!

/** Checks whether the lock is granted. If not, the client waits. */
export const checkGrant = (store: ModelStore, client: Client): Client => {
  const nodes = nodesOf(requestOf(client))
  const { request, value: ahead } = runOperation(store, (tx) =>
    lockOps.ticketsAhead(tx, actionKeyOf(client), tree, nodes)
  )
  if (ahead === undefined) return releaseAll(store, client)
  return ahead.isGranted
    ? onGranted(store, client)
    : { ...client, phase: "waits", watch: { request, isStale: false, ahead } }
}

/**
 * Notifies a waiting request of the commit that has led to `store`. A real change feed would lag. But the waiter then
 * comes to the same result, and whatever it does next in the model may take any time.
 */
export const notifyWaiter = (store: ModelStore, client: Client, changes: ReadonlyArray<KeyChange>): Client => {
  const { watch } = client
  const keys = watch?.ahead === undefined ? [] : keysRead(watch, changes)
  if (keys.length === 0) return client
  const ahead = watch!.ahead!.copy()
  const requestState = ahead.strikeOff(keys)
  if (requestState === "granted") return onGranted(store, client)
  return requestState === "waits" ? { ...client, watch: { ...watch!, ahead } } : checkAgain(client)
}

export const checkAgain = (client: Client): Client => ({ ...client, phase: "look", watch: undefined })

const onGranted = (store: ModelStore, client: Client): Client => {
  const { asking, sid } = client
  const [actionKey, nodes] = [actionKeyOf(client), nodesOf(requestOf(client))]
  const lock: HeldLock = { sid, stamp: asking!.stamp!, actionKey, at: asking!.version, nodes, token: store.version }
  const held = [...client.held, lock]
  return startNextAction(store, { ...client, watch: undefined, asking: undefined, held, at: client.at + 1 })
}

/** Checks whether the request is part of a deadlock. If so, the client gives up. */
export const checkDeadlock = (store: ModelStore, client: Client): Client => {
  const { value } = runOperation(store, (tx) => cycleThrough(tx, actionKeyOf(client), client.sid))
  if (value !== undefined) return releaseAll(store, client)
  return client.script[client.at]!.act === "upgrade" ? send(store, client, "convert") : { ...client, phase: "look" }
}

/** Whether the client sends a commit again after a conflict. */
export const shouldResend = ({ isDead, isClosing }: Client, kind: CommitKind): boolean =>
  !isDead && (!isClosing || kind === "cancel" || kind === "release")

export const isStale = (pending: Pending | undefined): boolean => pending?.isStale === true
