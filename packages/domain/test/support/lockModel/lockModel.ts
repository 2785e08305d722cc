/**
 * Turns a scenario, in which clients lock paths of a tree, into a model for the model checker: its first state, its
 * possible steps, and the checks of every state.
 */
import type { Cell } from "../../../src/core/commits/Commit.ts"
import type { Key } from "../../../src/core/keys/Key.ts"
import { encode, stampLength } from "../../../src/core/keys/KeyCodec.ts"
import * as KeyDecode from "../../../src/core/keys/KeyDecode.ts"
import * as SessionCells from "../../../src/core/sessions/SessionCells.ts"
import { toCounter } from "../../../src/core/values/Value.ts"
import type { Version } from "../../../src/core/commits/Version.ts"
import type { Model } from "../internal/ModelChecker.ts"
import { canonicalText, ModelStore, type Pending } from "../internal/ModelStore.ts"
import * as Sessions from "../internal/ModelSessions.ts"
import * as Clients from "./client.ts"
import { steps } from "./steps.ts"
import { areCompatible, type Client, sessionName, type State, tree, type Scenario } from "./state.ts"

const names = ["A", "B", "C", "D"]

/** Makes the model. Throws `RangeError` for more than four clients. */
export const model = (scenario: Scenario): Model<State> => {
  if (scenario.scripts.length > names.length) throw new RangeError(`at most ${names.length} clients`)
  return { name: scenario.name, initial: initial(scenario), steps, key: stateKey, checkState, checkEnd }
}

const initial = ({ faults, onlyFirstCrashes, scripts }: Scenario): State => {
  const store = Sessions.withOpenSessions(
    new ModelStore(),
    scripts.map((_, i) => sessionName(names[i]!, 0))
  )
  const { heartbeats = 0, cancels = 0, crashes = 0, expiries = 0, gaps = 0 } = faults
  const clients = scripts.map((script, i): Client => {
    const name = names[i]!
    const noActivity = {
      sent: undefined,
      watch: undefined,
      asking: undefined,
      heartbeat: undefined,
      tokenInFlight: undefined
    }
    const rest = { phase: "done", ...noActivity } as const
    const client = {
      name,
      script,
      sessionNumber: 0,
      sid: sessionName(name, 0),
      at: 0,
      held: [],
      isClosing: false,
      isDead: false
    }
    return Clients.startNextAction(store, { ...client, ...rest, mayCrash: i === 0 || onlyFirstCrashes !== true })
  })
  const janitors = clients.flatMap(({ name }, client) =>
    Array.from({ length: crashes > 0 || expiries > 0 ? 1 + expiries : 0 }, (_, sessionNumber) =>
      Sessions.makeJanitor(sessionName(name, sessionNumber), client)
    )
  )
  const counts = { cancels, crashes, expiries, gaps, heartbeats }
  return { store, clients, janitors, ...counts, seenTokens: new Map(), overtaken: [], violation: undefined }
}

const checkState = ({ clients, violation, store }: State): string | undefined => {
  if (violation !== undefined) return violation
  const held = clients.flatMap(({ held: locks, isDead, name }) =>
    locks.flatMap((lock) => {
      const action = store.cell(lock.actionKey)
      if (action === undefined) return []
      // A commit of a dead client may have taken effect without its knowledge.
      const { nodes } = isDead ? (SessionCells.cleanupOf(action.value) as SessionCells.Unlock) : lock
      return [{ name, nodes }]
    })
  )
  for (const [i, a] of held.entries()) {
    for (const b of held.slice(i + 1)) {
      if (a.name !== b.name && !areCompatible(a.nodes, b.nodes)) return `${a.name} and ${b.name} hold conflicting locks`
    }
  }
  return undefined
}

const checkEnd = ({ clients, store }: State): string | undefined => {
  const waiting = clients.find(({ isDead, phase }) => !isDead && phase !== "done")
  if (waiting !== undefined) return `${waiting.name} waits for ever`
  const remaining = store.cells.find(({ key }) => key.startsWith(tree) || key.startsWith(SessionCells.prefixes.cleanup))
  return remaining === undefined ? undefined : `left behind: ${KeyDecode.decode(remaining.key).map(String).join(" ")}`
}

// Keys of states. Two states with the same key have the same future.

const stateKey = (state: State): string => {
  const { heartbeats, cancels, clients, crashes, expiries, janitors, seenTokens, overtaken, store } = state
  const words: Array<string | Version> = [store.version, `${cancels}${crashes}${expiries}${heartbeats}${state.gaps}`]
  for (const client of clients) addClient(client, words)
  for (const { pending, phase, lastHeartbeat } of janitors)
    words.push(`${phase}${pendingMark(pending)}${lastHeartbeat}`)
  for (const [node, { read, write }] of seenTokens) words.push(node, read, write)
  for (const { by, late, uses } of overtaken) {
    words.push(late.sid, late.at, by.sid, by.at, uses.map(({ node, use }) => use + node).join())
  }
  for (const { cell, key: cellKey } of store.cells) words.push(...wordsOf(cellKey, cell))
  return canonicalText(words)
}

const pendingMark = (pending: Pending | undefined): string =>
  pending === undefined ? "-" : pending.isStale ? "s" : "f"

const addClient = (client: Client, words: Array<string | Version>): void => {
  const { asking, at, heartbeat, held, isDead, isClosing, sessionNumber, phase, sent, tokenInFlight, watch } = client
  words.push(
    `${at}${phase}${sessionNumber}${isClosing ? "e" : ""}${isDead ? "d" : ""}${pendingMark(heartbeat)}${pendingMark(watch)}`,
    `${sent?.kind ?? ""}${pendingMark(sent?.pending)}${asking === undefined ? "" : asking.nonce}`
  )
  for (const key of watch?.ahead?.tickets.keys() ?? [])
    words.push(key.slice(0, -stampLength), versionOf(key.slice(-stampLength)))
  if (asking?.stamp !== undefined) words.push(asking.version)
  for (const { at: stamp, sid, token } of held) words.push(sid, stamp, token)
  if (tokenInFlight !== undefined)
    words.push(
      `${tokenInFlight.use}${tokenInFlight.node}${tokenInFlight.lock.sid}`,
      tokenInFlight.lock.at,
      tokenInFlight.lock.token
    )
}

const wordsByCell = new WeakMap<Cell, ReadonlyArray<string | Version>>()

const wordsOf = (at: Key, cell: Cell): ReadonlyArray<string | Version> => {
  let words = wordsByCell.get(cell)
  if (words === undefined) wordsByCell.set(cell, (words = describe(at, cell)))
  return words
}
const dataPrefix = encode(["data"])

const versionOf = (stamp: Key): Version =>
  (KeyDecode.decodePart(stamp, 0).part as { readonly version: Version }).version

const describe = (at: Key, { value }: Cell): ReadonlyArray<string | Version> => {
  if (at.startsWith(dataPrefix)) return [at, toCounter(value)!]
  if (at.startsWith(tree))
    return [at.slice(0, -stampLength), versionOf(at.slice(-stampLength)), bytesToText(value.bytes)]
  if (!at.startsWith(SessionCells.prefixes.cleanup)) return [at, bytesToText(value.bytes)]
  const { holding, upgrades, ...cleanup } = SessionCells.cleanupOf(value) as SessionCells.Unlock
  const stamps = upgrades === undefined ? holding : [...holding, upgrades]
  return [
    at.slice(0, -stampLength),
    versionOf(at.slice(-stampLength)),
    JSON.stringify(cleanup),
    ...stamps.map(versionOf)
  ]
}

const bytesToText = (bytes: Uint8Array): string => String.fromCharCode(...bytes)
