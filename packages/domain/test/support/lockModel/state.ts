/**
 * The types of the simulation in which a model checker explores locks: the scenario (clients, their scripts and
 * possible faults) and the state of the simulation.
 */
import type { Maxima, Use } from "../../../src/core/locks/FenceRules.ts"
import type { Key } from "../../../src/core/keys/Key.ts"
import * as Cells from "../../../src/core/locks/LockCells.ts"
import * as Rules from "../../../src/core/locks/LockRules.ts"
import type { NodeMode } from "../../../src/core/locks/LockRules.ts"
import type { TicketsAhead } from "../../../src/core/locks/TicketsAhead.ts"
import type { Version } from "../../../src/core/commits/Version.ts"
import * as Lock from "../../../src/data/locks/LockTree.ts"
import type { Janitor } from "../internal/ModelSessions.ts"
import type { ModelStore, Pending } from "../internal/ModelStore.ts"

/** Paths to read and paths to write. */
export interface Request {
  readonly read?: ReadonlyArray<string>
  readonly write?: ReadonlyArray<string>
}

/**
 * One action of a client. `release` releases the newest lock. `use` sends the lock's token to a resource outside the
 * store.
 */
export type Action =
  | { readonly act: "take" | "upgrade" | "downgrade"; readonly request: Request }
  | { readonly act: "write"; readonly node: string }
  | { readonly act: "use"; readonly node: string; readonly use: Use }
  | { readonly act: "release" }

/** How often each fault may happen, over all clients. */
export interface Faults {
  readonly cancels?: number
  readonly crashes?: number
  /** Sessions of living clients that are removed, as after a long pause. */
  readonly expiries?: number
  /** Heartbeats that may arrive while a session is being removed. */
  readonly heartbeats?: number
  /** Gaps in the feed of changes, after which a waiter reads again. */
  readonly gaps?: number
}

export interface Scenario {
  readonly name: string
  readonly scripts: ReadonlyArray<ReadonlyArray<Action>>
  readonly faults: Faults
  /**
   * Whether only the first client may crash. Use it if the scenario stays the same when clients and nodes are rotated.
   * Then the crash of one client stands for that of any other.
   */
  readonly onlyFirstCrashes?: boolean | undefined
}

/** A lock that a client holds. */
export interface HeldLock {
  /** The session under which the client holds it. */
  readonly sid: string
  /** Position in the queue of requests. */
  readonly stamp: Key
  /** The key under which the store keeps the request. */
  readonly actionKey: Key
  /** The version at which it was requested. */
  readonly at: Version
  readonly nodes: ReadonlyArray<NodeMode>
  readonly token: Version
}

/** A token on its way to an outside resource. It may arrive at any later time. */
export interface TokenInFlight {
  readonly node: string
  readonly use: Use
  readonly lock: HeldLock
}

/**
 * A lock that ended before a conflicting one was granted, and how the resources were used under the later one since.
 * Based only on the order of the grants.
 */
export interface Overtaken {
  readonly late: HeldLock
  readonly by: HeldLock
  readonly uses: ReadonlyArray<{ readonly node: string; readonly use: Use }>
}

/** The commits of a client. */
export type CommitKind = "open" | "request" | "upgrade" | "convert" | "write" | "downgrade" | "cancel" | "release"

/** A commit that was sent and takes effect later. */
export interface SentCommit {
  readonly kind: CommitKind
  readonly value: unknown
  readonly pending: Pending
}

export interface Client {
  readonly name: string
  readonly script: ReadonlyArray<Action>
  /** Number of earlier sessions. */
  readonly sessionNumber: number
  readonly sid: string
  /** Position in the script. */
  readonly at: number
  /**
   * `cycle`: will check for a deadlock. `look`: will check whether the lock is granted. `use`: waits for a resource.
   */
  readonly phase: "sent" | "cycle" | "look" | "waits" | "use" | "done"
  readonly sent: SentCommit | undefined
  /** What a waiting client has read. An upgrade checks again when that changes. A request follows the tickets `ahead`. */
  readonly watch: (Pending & { readonly ahead?: TicketsAhead }) | undefined
  /** The current request. Its stamp is set when it is known. */
  readonly asking: { readonly nonce: string; readonly stamp: Key | undefined; readonly version: Version } | undefined
  readonly held: ReadonlyArray<HeldLock>
  /** Whether the client releases everything, because it was cancelled, lost a lock, or must end a deadlock. */
  readonly isClosing: boolean
  readonly isDead: boolean
  readonly mayCrash: boolean
  readonly heartbeat: Pending | undefined
  readonly tokenInFlight: TokenInFlight | undefined
}

export interface State {
  readonly store: ModelStore
  readonly clients: ReadonlyArray<Client>
  readonly janitors: ReadonlyArray<Janitor>
  readonly cancels: number
  readonly crashes: number
  readonly expiries: number
  readonly heartbeats: number
  readonly gaps: number
  /** The tokens that the outside resource of each node remembers. */
  readonly seenTokens: ReadonlyMap<string, Maxima>
  readonly overtaken: ReadonlyArray<Overtaken>
  /** A violation, if there is one. */
  readonly violation: string | undefined
}

/** The one tree of a model. */
export const tree: Key = Cells.treePrefix("t")

/** Session names, as short as possible: a letter and the number of the session. */
export const sessionName = (name: string, sessionNumber: number): string => `${name}${sessionNumber}`

const nodesByRequest = new Map<Request, ReadonlyArray<NodeMode>>()

/** Returns the nodes and modes of a request. */
export const nodesOf = (request: Request): ReadonlyArray<NodeMode> => {
  let nodes = nodesByRequest.get(request)
  if (nodes === undefined) {
    const { read = [], write = [] } = request
    nodesByRequest.set(request, (nodes = Rules.expand(read.map(Lock.chain), write.map(Lock.chain))))
  }
  return nodes
}

export const describeRequest = ({ read = [], write = [] }: Request): string =>
  [...read.map((path) => `read ${path}`), ...write.map((path) => `write ${path}`)].join(", ")

/** Whether two requests can hold their locks at the same time. */
export const areCompatible = (a: ReadonlyArray<NodeMode>, b: ReadonlyArray<NodeMode>): boolean =>
  a.every(({ mode, node }) => b.every((other) => other.node !== node || Rules.compatible(mode, other.mode)))
