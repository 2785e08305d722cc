/**
 * Simulates processes for the model checker of tuple spaces: how readers notice new tuples, and which taker is owed
 * which tuple. A taker may look at the store at any time, which is more than a real one does. `waitingTakes.test.ts`
 * checks that the change feed leads to the same offers.
 */
import type { KeyChange } from "@weft/domain/core/commits/Commit"
import type { Key } from "@weft/domain/core/keys/Key"
import type { TxView } from "@weft/domain/unstable"
import { markStale, type ModelStore, type Pending, runOperation } from "@weft/domain/test/internal/ModelStore"
import type { Step } from "@weft/domain/test/internal/ModelChecker"
import { isNewFor } from "../../../src/core/matchTakers.ts"
import { any, compile, doesMatch } from "../../../src/core/Template.ts"
import * as matchInStore from "../../../src/internal/matchInStore.ts"
import { stampOf } from "../../../src/internal/SpaceKeys.ts"
import { fromValue } from "../../../src/internal/TakerTickets.ts"
import * as Clients from "./client.ts"
import { versionOf } from "./describeCells.ts"
import { type Client, type SpaceSetup, type Process, type AddedTuple, type State } from "./state.ts"

export const withProcess = (state: State, p: number, changes: Partial<Process>): State => ({
  ...state,
  processes: state.processes.with(p, { ...state.processes[p]!, ...changes })
})

// What a commit changes ------------------------------------------------------------------------------------------------

/**
 * Returns the state after a commit. Requests that have read a changed cell are now stale, and processes have new tuples
 * to notice.
 */
export const withCommit = (
  setup: SpaceSetup,
  before: State,
  store: ModelStore,
  changes: ReadonlyArray<KeyChange>
): State => {
  if (changes.length === 0) return before
  const added = addedTuples(setup, before, changes)
  const returnedIds = added.filter(({ isBack }) => isBack).map(({ tuple }) => tuple[1])
  const updatePending = <P extends Pending | undefined>(pending: P): P =>
    (pending === undefined ? undefined : markStale(pending, changes)) as P
  const missesTuple = (client: Client): boolean =>
    client.phase === "listen" && added.some(({ tuple }) => doesMatch(client.template!, tuple))
  const clients = before.clients.map((client) => ({
    ...client,
    sent: client.sent === undefined ? undefined : { ...client.sent, pending: updatePending(client.sent.pending) },
    watch: updatePending(client.watch),
    hasMissedTuple: client.hasMissedTuple || missesTuple(client)
  }))
  const isWaiting = (p: number) => clients.some((c) => c.process === p && c.phase === "listen")
  return {
    ...before,
    store,
    clients,
    returnedIds:
      returnedIds.length === 0 ? before.returnedIds : [...new Set([...before.returnedIds, ...returnedIds])].sort(),
    processes: before.processes.map((process, p) => ({
      ...process,
      unseen: process.isFollowing && !process.isDead && isWaiting(p) ? [...process.unseen, ...added] : process.unseen
    })),
    janitors: before.janitors.map((each) =>
      each.pending === undefined ? each : { ...each, pending: updatePending(each.pending) }
    )
  }
}

const addedTuples = (
  { cells }: SpaceSetup,
  { now, store }: State,
  changes: ReadonlyArray<KeyChange>
): ReadonlyArray<AddedTuple & { readonly isBack: boolean }> =>
  changes.flatMap(({ after: cell, key }) => {
    if (cell === undefined || !key.startsWith(cells.keys.tuples)) return []
    const { value } = runOperation(store, (tx) => cells.base.values.decode(tx, cell.value, key), now)
    const { version } = cell
    return [{ key, tuple: value!, version, isBack: versionOf(stampOf(key)) !== version }]
  })

// What a process does --------------------------------------------------------------------------------------------------

export const addProcessSteps = (setup: SpaceSetup, state: State, p: number, found: Array<Step<State>>): void => {
  const { isDead, unseen } = state.processes[p]!
  if (!isDead && unseen.length > 0)
    found.push({ name: `process ${p} sees new tuples`, to: seeNewTuples(setup, state, p) })
}

const seeNewTuples = (setup: SpaceSetup, state: State, p: number): State => {
  const { unseen } = state.processes[p]!
  let next = withProcess(state, p, { unseen: [] })
  state.clients.forEach((client, i) => {
    if (client.process !== p || client.phase !== "listen") return
    const isSeen = unseen.some(
      ({ tuple, version }) => isNewFor(version, client.snapshot) && doesMatch(client.template!, tuple)
    )
    if (isSeen) next = Clients.startNextAction({ setup, state: next, i })
  })
  return next
}

/** Lets a waiting taker look at the store. Returns `undefined` if it is owed no tuple. */
export const offerTuple = (setup: SpaceSetup, state: State, i: number): State | undefined => {
  const client = state.clients[i]!
  const { name, process, ticketKey } = client
  const look = (tx: TxView) => matchInStore.plan(tx, setup.cells, setup.templates[process]!, [ticketKey!])
  const offer = runOperation(state.store, look, state.now).value!.find(({ ticket }) => ticket.key === ticketKey)?.tuple
    .key
  if (offer !== dueByRule(setup, state, process).get(ticketKey!))
    return { ...state, violation: `${name} is not offered the tuple that Linda's rule gives it` }
  return offer === undefined
    ? undefined
    : Clients.send({ setup, state: Clients.withClient(state, i, { ...client, offer }), i }, "receive")
}

// Checks

/** Tickets that exist. */
const existingTickets = ({ cells }: SpaceSetup, { store }: State) =>
  store.cells.filter(({ key }) => key.startsWith(cells.keys.tickets))

/** Returns a ticket that a tuple matches. */
export const waitingTicketFor = (setup: SpaceSetup, state: State, p: number, tuple: readonly [string, number]) =>
  existingTickets(setup, state).find(({ cell }) => {
    const template = setup.templates[p]!.templateOf(fromValue(cell.value))
    return template !== undefined && doesMatch(template, tuple)
  })

/** Serves the tickets that a process can match one by one, without an index. Returns the keys of their tuples. */
export const dueByRule = (setup: SpaceSetup, state: State, p: number): ReadonlyMap<Key, Key> => {
  const all = (tx: TxView) => [...setup.cells.matches(tx, compile([any, any], {}))]
  const left = runOperation(state.store, all, state.now).value!
  const due = new Map<Key, Key>()
  for (const { cell, key } of existingTickets(setup, state).sort((a, b) =>
    stampOf(a.key) < stampOf(b.key) ? -1 : 1
  )) {
    const template = setup.templates[p]!.templateOf(fromValue(cell.value))
    const at = left.findIndex(({ tuple }) => template !== undefined && doesMatch(template, tuple))
    if (at !== -1) due.set(key, left.splice(at, 1)[0]!.key)
  }
  return due
}

/** Returns an older tuple that matches as well and was there all the time. */
export const olderMatch = (
  { cells }: SpaceSetup,
  { now, returnedIds, store }: State,
  template: Parameters<typeof doesMatch>[0],
  stamp: Key
): readonly [string, number] | undefined =>
  runOperation(
    store,
    (tx) => {
      for (const found of cells.matches(tx, template)) {
        if (found.stamp < stamp && !returnedIds.includes(found.tuple[1])) return found.tuple
      }
      return undefined
    },
    now
  ).value
