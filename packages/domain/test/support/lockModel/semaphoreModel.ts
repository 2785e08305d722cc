/**
 * A model of one request for a semaphore, and of the requests ahead of it. These leave at any time: by a release, a cancel
 * or the end of their session. A waiter writes nothing, so waiters can't disturb each other, and one stands for all.
 *
 * The waiter runs the real steps. The reference stores each grant, and makes it by the rule of locks with modes.
 */
import type { Key } from "../../../src/core/keys/Key.ts"
import { stampBytes } from "../../../src/core/keys/KeyCodec.ts"
import * as Cells from "../../../src/core/locks/CoordinationCells.ts"
import { countGrantable, permitModes, tally } from "../../../src/core/locks/ModeRules.ts"
import type { Demand, TicketsAhead } from "../../../src/core/locks/TicketsAhead.ts"
import { existsKey } from "../../../src/core/sessions/SessionCells.ts"
import * as modeOps from "../../../src/data/coordination/internal/modeOps.ts"
import type { Model, Step } from "../internal/ModelChecker.ts"
import { withOpenSessions } from "../internal/ModelSessions.ts"
import { applyRequest, keysRead, ModelStore, type Pending, runOperation } from "../internal/ModelStore.ts"

interface Request extends Demand {
  /** The position at the start. The waiter has the last. */
  readonly number: number
  readonly actionKey: Key
}

interface State {
  readonly store: ModelStore
  readonly queue: ReadonlyArray<Request>
  /** How many requests the reference has granted. */
  readonly holders: number
  readonly waiter: "looks" | "holds" | "lost" | { readonly ahead: TicketsAhead; readonly watch: Pending }
}

const session = { id: "s", existsKey: existsKey("s") }
const prefix = Cells.modesPrefix("semaphore", "s")

const queueOf = (permits: number): modeOps.LockQueue => ({
  label: "",
  prefix,
  modes: permitModes(permits),
  definition: Cells.semaphoreDefinition(permits),
  permits
})

const grantInOrder = (queue: ReadonlyArray<Request>, holders: number): number => {
  const all = queue.map(({ permits, weight }) => ({
    mode: "permit",
    weight,
    compatible: permitModes(permits)["permit"]!
  }))
  return holders + countGrantable(tally(all.slice(0, holders)), all.slice(holders))
}

const initial = (demands: ReadonlyArray<Demand>): State => {
  let store = withOpenSessions(new ModelStore(), [session.id])
  const queue = demands.map(({ permits, weight }, number) => {
    const fields = { mode: "permit", weight, owner: "", holding: [] }
    const { request } = runOperation(store, (tx) =>
      modeOps.requestPermits(tx, queueOf(permits), session, "", fields, false)
    )
    store = applyRequest(store, { request, isStale: false })!.store
    return { permits, weight, number, actionKey: Cells.modesActionPrefix(session.id) + stampBytes(store.version, 0) }
  })
  return { store, queue, holders: grantInOrder(queue, 0), waiter: "looks" }
}

const look = (state: State, own: Request): State => {
  const { request, value: ahead } = runOperation(state.store, (tx) =>
    modeOps.ticketsAhead(tx, prefix, own.actionKey, own)
  )
  if (ahead === undefined) return { ...state, waiter: "lost" }
  return { ...state, waiter: ahead.isGranted ? "holds" : { ahead, watch: { request, isStale: false } } }
}

const leave = (state: State, position: number): State => {
  const { request } = runOperation(state.store, (tx) => modeOps.release(tx, state.queue[position]!.actionKey))
  const { changes, store } = applyRequest(state.store, { request, isStale: false })!
  const queue = state.queue.toSpliced(position, 1)
  const holders = grantInOrder(queue, state.holders - Number(position < state.holders))
  const { waiter } = state
  if (typeof waiter !== "object") return { store, queue, holders, waiter }
  const ahead = waiter.ahead.copy()
  const keys = keysRead(waiter.watch, changes)
  const requestState = keys.length === 0 ? "waits" : ahead.strikeOff(keys)
  const next = { granted: "holds", unknown: "looks", waits: { ...waiter, ahead } } as const
  return { store, queue, holders, waiter: next[requestState] }
}

/** The last of `demands` is that of the waiter. Of a long queue, only the first `mayLeave` requests and the last two leave. */
export const semaphoreModel = (demands: ReadonlyArray<Demand>, mayLeave = demands.length): Model<State> => {
  const start = initial(demands)
  const own = start.queue.at(-1)!
  const steps = (state: State): ReadonlyArray<Step<State>> => {
    const { queue, waiter } = state
    if (waiter === "holds" || waiter === "lost") return []
    const leaving = queue.flatMap(({ number }, i) =>
      i < mayLeave || number >= own.number - 1 ? [{ name: `request ${number} leaves`, to: leave(state, i) }] : []
    )
    return waiter === "looks"
      ? [...leaving, { name: "the waiter looks", to: look(state, own) }]
      : [...leaving, { name: "the waiter's feed has a gap", isOptional: true, to: { ...state, waiter: "looks" } }]
  }
  const checkState = ({ holders, queue, store, waiter }: State): string | undefined => {
    const listed = runOperation(store, (tx) => modeOps.list(tx, queueOf(own.permits))).value!
    if (listed.some(({ granted }, i) => granted !== i < holders)) return "the status differs from the reference"
    const isThere = queue.at(-1) === own
    const isDue = isThere && holders === queue.length
    if (waiter === "holds" && !isDue) return "the waiter holds permits before they are due"
    if (waiter === "lost" && isThere) return "the waiter has lost its position"
    return typeof waiter === "object" && (isDue || !isThere)
      ? "the waiter sleeps through its grant or its end"
      : undefined
  }
  const key = ({ holders, queue, waiter }: State): string =>
    JSON.stringify([
      queue.map(({ number }) => number),
      holders,
      typeof waiter === "object" ? [waiter.ahead.tickets.size, waiter.ahead.lowWatermark] : waiter
    ])
  const name = demands.map(({ permits, weight }) => `${weight} of ${permits}`).join(" | ")
  return { name, initial: start, steps, key, checkState, checkEnd: () => undefined }
}
