/**
 * Simulates resources outside the store, such as a file server, for the model checker. They are protected only by
 * fencing tokens: a resource refuses a token that is lower than one it has seen. A token may arrive at any time, also
 * after its lock was lost or its sender has died. The order in which locks were granted shows whether a use came too
 * late.
 */
import { admit, none, type Use } from "../../../src/core/locks/FenceRules.ts"
import * as lockOps from "../../../src/data/locks/internal/lockOps.ts"
import type { Step } from "../internal/ModelChecker.ts"
import { type ModelStore, runOperation } from "../internal/ModelStore.ts"
import * as Clients from "./client.ts"
import {
  areCompatible,
  type Client,
  type HeldLock,
  type Overtaken,
  type TokenInFlight,
  type State,
  tree
} from "./state.ts"

/** Whether a lock exists and is granted. */
export const isGranted = (store: ModelStore, { nodes, actionKey, stamp }: HeldLock): boolean =>
  store.cell(actionKey) !== undefined &&
  runOperation(store, (tx) => lockOps.latestBlocker(tx, tree, nodes, stamp)).value === undefined

const isSame = (a: HeldLock, b: HeldLock): boolean => a.actionKey === b.actionKey

/** Locks whose token may still arrive at a resource. */
const activeTokens = ({ clients }: State): ReadonlyArray<HeldLock> =>
  clients.flatMap(({ held, isDead, tokenInFlight }) => [
    ...(isDead ? [] : held),
    ...(tokenInFlight === undefined || held.some((lock) => !isDead && isSame(lock, tokenInFlight.lock))
      ? []
      : [tokenInFlight.lock])
  ])

/**
 * Returns the state after a step of a client. If the client got a lock, records all conflicting locks that were lost
 * before.
 */
export const recordOvertaken = (state: State, before: State, i: number): State => {
  const [heldBefore, heldNow] = [before.clients[i]!.held, state.clients[i]!.held]
  const lock = heldNow.at(-1)
  const isGrant =
    heldNow.length > heldBefore.length ||
    (heldNow.length === heldBefore.length && lock?.token !== heldBefore.at(-1)?.token)
  if (!isGrant)
    return state.overtaken.length === 0 ? state : { ...state, overtaken: withActiveTokens(state, state.overtaken) }
  const late = activeTokens(state).filter(
    (other) => !isSame(other, lock!) && !areCompatible(other.nodes, lock!.nodes) && !isGranted(state.store, other)
  )
  const newlyOvertaken = late.map((other): Overtaken => ({ late: other, by: lock!, uses: [] }))
  return { ...state, overtaken: withActiveTokens(state, [...state.overtaken, ...newlyOvertaken]) }
}

/** Keeps the lost locks whose tokens may still arrive. */
const withActiveTokens = (state: State, overtaken: ReadonlyArray<Overtaken>): ReadonlyArray<Overtaken> => {
  const activeLocks = activeTokens(state)
  return overtaken.filter(({ late }) => activeLocks.some((lock) => isSame(lock, late)))
}

/** A token arrives at its resource. */
export const deliverToken = (state: State, client: Client, i: number): Step<State> => {
  const { lock, node, use } = client.tokenInFlight!
  const next = admit(state.seenTokens.get(node) ?? none, use, lock.token)
  const withoutToken = { ...client, tokenInFlight: undefined }
  const isWaitingForReply = client.phase === "use" && !client.isDead
  const sender = isWaitingForReply
    ? Clients.startNextAction(state.store, { ...withoutToken, at: client.at + 1 })
    : withoutToken
  const to: State = { ...state, clients: state.clients.with(i, sender) }
  const name = `the resource ${node} ${next === undefined ? "refuses" : "admits"} the ${use} of ${client.name}`
  if (next === undefined) {
    const violation = isGranted(state.store, lock)
      ? `${node} is refused to ${client.name}, who holds the lock`
      : undefined
    return { name, isOptional: client.isDead, to: { ...to, overtaken: withActiveTokens(to, to.overtaken), violation } }
  }
  const overtaken = to.overtaken.map((recorded) =>
    isSame(recorded.by, lock) ? { ...recorded, uses: addUse(recorded.uses, node, use) } : recorded
  )
  const after = {
    ...to,
    seenTokens: new Map(state.seenTokens).set(node, next),
    overtaken: withActiveTokens(to, overtaken)
  }
  return {
    name,
    isOptional: client.isDead,
    to: { ...after, violation: findStaleUse(state, client.name, client.tokenInFlight!) }
  }
}

const addUse = (uses: Overtaken["uses"], node: string, use: Use): Overtaken["uses"] =>
  uses.some((recorded) => recorded.node === node && recorded.use === use)
    ? uses
    : [...uses, { node, use }].toSorted((a, b) => (a.node + a.use < b.node + b.use ? -1 : 1))

/** A use must not follow a conflicting use by a later holder. */
const findStaleUse = ({ overtaken }: State, name: string, { lock, node, use }: TokenInFlight): string | undefined => {
  const isOvertaken = overtaken.some(
    ({ late, uses }) =>
      isSame(late, lock) &&
      uses.some((recorded) => recorded.node === node && (recorded.use === "write" || use === "write"))
  )
  return isOvertaken ? `${node} admits the stale ${use} of ${name} after one of a later holder` : undefined
}
