/**
 * Simulates processes for the model checker of tuple spaces: how a process notices new tuples, and hands them to the
 * takers that wait. It calls the same functions as a real process, in the order of `SpaceWatcher.ts`.
 */
import type { KeyChange } from "@weft/domain/core/commits/Commit"
import type { Key } from "@weft/domain/core/keys/Key"
import {
  markStale,
  applyRequest,
  type ModelStore,
  type Pending,
  runOperation
} from "@weft/domain/testing/internal/ModelStore"
import type { Step } from "@weft/domain/testing/internal/ModelChecker"
import { isNewFor } from "../../src/core/matchTakers.ts"
import { doesMatch } from "../../src/core/Template.ts"
import * as matchInStore from "../../src/internal/matchInStore.ts"
import { stampOf } from "../../src/internal/SpaceKeys.ts"
import { fromValue } from "../../src/internal/TakerTickets.ts"
import * as Clients from "./client.ts"
import { versionOf } from "./describeCells.ts"
import {
  type Client,
  type NewKeys,
  type HandOver,
  noNewKeys,
  type SpaceSetup,
  type Process,
  type AddedTuple,
  type State
} from "./state.ts"

export const withProcess = (state: State, p: number, changes: Partial<Process>): State => ({
  ...state,
  processes: state.processes.with(p, { ...state.processes[p]!, ...changes })
})

const isTaking = ({ isEnding, taking }: Client): boolean => taking !== undefined && !isEnding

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
  const updateHandOver = (current: HandOver | undefined) =>
    current === undefined ? undefined : { ...current, pending: updatePending(current.pending) }
  const missesTuple = (client: Client): boolean =>
    client.phase === "listen" && added.some(({ tuple }) => doesMatch(client.template!, tuple))
  const clients = before.clients.map((client) => ({
    ...client,
    sent: client.sent === undefined ? undefined : { ...client.sent, pending: updatePending(client.sent.pending) },
    watch: updatePending(client.watch),
    hasMissedTuple: client.hasMissedTuple || missesTuple(client)
  }))
  const isWaiting = (p: number) =>
    clients.some((c) => c.process === p && ((setup.isFollowing && isTaking(c)) || c.phase === "listen"))
  return {
    ...before,
    store,
    clients,
    returnedIds:
      returnedIds.length === 0 ? before.returnedIds : [...new Set([...before.returnedIds, ...returnedIds])].sort(),
    processes: before.processes.map((process, p) => ({
      ...process,
      unseen: process.isFollowing && !process.isDead && isWaiting(p) ? [...process.unseen, ...added] : process.unseen,
      current: updateHandOver(process.current),
      helping: updateHandOver(process.helping)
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
  const process = state.processes[p]!
  const { newKeys, current, keysToHelpWith, helping, isDead, unseen } = process
  if (current !== undefined) found.push(handOverStep(setup, state, p, current, "current"))
  if (helping !== undefined) found.push(handOverStep(setup, state, p, helping, "helping"))
  if (isDead) return
  const name = `process ${p}`
  if (unseen.length > 0) found.push({ name: `${name} sees new tuples`, to: seeNewTuples(setup, state, p) })
  if (!setup.isFollowing) {
    const to = current === undefined && isWaiting(state, p) ? matchAll(setup, state, p) : undefined
    if (to !== undefined) found.push({ name: `${name} matches`, to })
    return
  }
  const isBusy = newKeys.tuples.length > 0 || newKeys.tickets.some((key) => state.store.cell(key) !== undefined)
  if (isBusy && current === undefined && isWaiting(state, p)) {
    found.push({ name: `${name} matches`, to: matchSeen(setup, state, p) })
  }
  if (keysToHelpWith !== undefined && helping === undefined) {
    found.push({ name: `${name} helps`, to: helpOthers(setup, state, p, keysToHelpWith) })
  }
}

const isWaiting = ({ clients }: State, p: number): boolean => clients.some((c) => c.process === p && isTaking(c))

/** Hands over every tuple for which a taker waits, whether the process has seen it or not. */
const matchAll = (setup: SpaceSetup, state: State, p: number): State | undefined => {
  const { tickets, tuples } = setup.cells.keys
  const keys = state.store.cells.map(({ key }) => key)
  const newKeys = {
    tickets: keys.filter((key) => key.startsWith(tickets)),
    tuples: keys.filter((key) => key.startsWith(tuples))
  }
  const { pairs } = findPairs(setup, state, p, union(noNewKeys, newKeys))
  return pairs.length === 0
    ? undefined
    : handOver(setup, state, p, "current", { pairs, isIncomplete: false, newKeys: noNewKeys })
}

const seeNewTuples = (setup: SpaceSetup, state: State, p: number): State => {
  const { newKeys, unseen } = state.processes[p]!
  const isNeeded = setup.isFollowing && isWaiting(state, p)
  const tuples = unseen.map(({ key }) => key)
  let next = withProcess(state, p, {
    unseen: [],
    newKeys: isNeeded ? union(newKeys, { tickets: [], tuples }) : newKeys
  })
  state.clients.forEach((client, i) => {
    if (client.process !== p || client.phase !== "listen") return
    const isSeen = unseen.some(
      ({ tuple, version }) => isNewFor(version, client.snapshot) && doesMatch(client.template!, tuple)
    )
    if (isSeen) next = Clients.startNextAction({ setup, state: next, i })
  })
  return next
}

const union = (a: NewKeys, b: NewKeys): NewKeys => ({
  tickets: [...new Set([...a.tickets, ...b.tickets])].sort((x, y) => (stampOf(x) < stampOf(y) ? -1 : 1)),
  tuples: [...new Set([...a.tuples, ...b.tuples])].sort()
})

const findPairs = ({ cells, templates }: SpaceSetup, { now, store }: State, p: number, newKeys: NewKeys) =>
  runOperation(store, (tx) => matchInStore.plan(tx, cells, templates[p]!, newKeys), now).value!

const matchSeen = (setup: SpaceSetup, state: State, p: number): State => {
  const { newKeys, keysToHelpWith } = state.processes[p]!
  const { isIncomplete, pairs } = findPairs(setup, state, p, newKeys)
  const idle = withProcess(state, p, { newKeys: noNewKeys })
  if (pairs.length === 0) return idle
  const isOurs = pairs.some(({ ticket }) =>
    state.clients.some((c) => c.process === p && isTaking(c) && c.taking!.nonce === ticket.record.nonce)
  )
  if (!isOurs) return withProcess(idle, p, { keysToHelpWith: union(keysToHelpWith ?? noNewKeys, newKeys) })
  return handOver(setup, idle, p, "current", { pairs, isIncomplete, newKeys })
}

const helpOthers = (setup: SpaceSetup, state: State, p: number, newKeys: NewKeys): State => {
  const { isIncomplete, pairs } = findPairs(setup, state, p, newKeys)
  const idle = withProcess(state, p, { keysToHelpWith: undefined })
  return pairs.length === 0 ? idle : handOver(setup, idle, p, "helping", { pairs, isIncomplete, newKeys })
}

/** Hands over the planned pairs, or looks again if they are no longer valid. */
const handOver = (
  { cells }: SpaceSetup,
  state: State,
  p: number,
  slot: "current" | "helping",
  current: Omit<HandOver, "pending">
): State => {
  const { request, value } = runOperation(
    state.store,
    (tx) => matchInStore.handOver(tx, cells, current.pairs),
    state.now
  )
  if (value === false) return keepForNextRound(withProcess(state, p, { [slot]: undefined }), p, current.newKeys)
  return withProcess(state, p, { [slot]: { ...current, pending: { request, isStale: false } } })
}

const keepForNextRound = (state: State, p: number, newKeys: NewKeys): State =>
  withProcess(state, p, { newKeys: union(state.processes[p]!.newKeys, newKeys) })

const handOverStep = (
  setup: SpaceSetup,
  state: State,
  p: number,
  current: HandOver,
  slot: "current" | "helping"
): Step<State> => {
  const applied = applyRequest(state.store, current.pending)
  const isDead = state.processes[p]!.isDead
  if (applied === undefined) {
    const withoutHandOver = withProcess(state, p, { [slot]: undefined })
    const to = isDead ? withoutHandOver : handOver(setup, withoutHandOver, p, slot, current)
    return { name: `hand-over of process ${p} conflicts`, to }
  }
  const nextState = withProcess(withCommit(setup, state, applied.store, applied.changes), p, { [slot]: undefined })
  const to = current.isIncomplete && !isDead ? keepForNextRound(nextState, p, current.newKeys) : nextState
  return {
    name: `hand-over of process ${p} takes effect`,
    to: { ...to, violation: findUnfairHandOver(setup, to, p, current) }
  }
}

// Checks

/** Tickets that exist. */
const existingTickets = ({ cells }: SpaceSetup, { store }: State) =>
  store.cells.filter(({ key }) => key.startsWith(cells.keys.tickets))

/** Returns a ticket that a tuple matches, and that is earlier than `before`. */
export const waitingTicketFor = (
  setup: SpaceSetup,
  state: State,
  p: number,
  tuple: readonly [string, number],
  before?: Key
) =>
  existingTickets(setup, state).find(({ cell, key }) => {
    const template = setup.templates[p]!.templateOf(fromValue(cell.value))
    return template !== undefined && doesMatch(template, tuple) && (before === undefined || stampOf(key) < before)
  })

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

const findUnfairHandOver = (setup: SpaceSetup, state: State, p: number, { pairs }: HandOver): string | undefined => {
  for (const { ticket, tuple } of pairs) {
    const earlierTicket = waitingTicketFor(setup, state, p, tuple.tuple, ticket.stamp)
    if (earlierTicket !== undefined) return `${ticket.record.nonce} is served before a taker with an earlier ticket`
    const olderTuple = olderMatch(setup, state, ticket.template, tuple.stamp)
    if (olderTuple !== undefined)
      return `${ticket.record.nonce} gets ${tuple.tuple[1]}, though ${olderTuple[1]} is older`
  }
  return undefined
}
