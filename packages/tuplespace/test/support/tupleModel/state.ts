/**
 * The types of the simulation in which a model checker explores a tuple space: the scenario (processes, clients, their
 * scripts and possible faults) and the state of the simulation.
 */
import { type Codec, codecOf, Collection } from "@weft/domain/unstable"
import type { Key } from "@weft/domain/core/keys/Key"
import type { Version } from "@weft/domain/core/commits/Version"
import type { Janitor } from "@weft/domain/test/internal/ModelSessions"
import type { ModelStore, Pending } from "@weft/domain/test/internal/ModelStore"
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import type { Compiled } from "../../../src/core/Template.ts"
import { SpaceCells } from "../../../src/internal/SpaceCells.ts"
import type { BuildProgress, Taken } from "../../../src/internal/SpaceTypes.ts"
import type { Templates } from "../../../src/internal/TakerTickets.ts"

/** A tuple of the model: a word, and a number that is unique. */
export type Tuple = readonly [word: string, id: number]

/** One action of a client. */
export type Action =
  /** `expires`: the tuple expires when time passes. */
  | { readonly act: "out"; readonly tuple: Tuple; readonly expires?: boolean }
  | { readonly act: "take" | "takeIfPresent" | "read"; readonly template: ReadonlyArray<unknown> }
  /** `isDone`: the work is completed. Otherwise the scope closes without that. */
  | { readonly act: "lease"; readonly template: ReadonlyArray<unknown>; readonly isDone: boolean }

export interface Faults {
  /** Number of clients that may be cancelled. */
  readonly cancels?: number
  /** Number of processes that may crash. */
  readonly crashes?: number
  /** Sessions of living processes that are removed, as after a long pause. */
  readonly expiries?: number
}

export interface Scenario {
  readonly name: string
  /** Scripts of the clients of each process. */
  readonly processes: ReadonlyArray<ReadonlyArray<ReadonlyArray<Action>>>
  readonly faults: Faults
  /** How often a tuple may return before it is a dead letter. Default 3. */
  readonly maxDeliveries?: number
  /** Whether time passes once. Then tuples expire. */
  readonly timePasses?: boolean
}

/** The commits of a client. */
export type CommitKind =
  | "out"
  | "register"
  | "index"
  | "first"
  | "ticket"
  | "open"
  | "receive"
  | "leaseFirst"
  | "done"
  | "release"
  | "cancel"
  | "requeue"

/** A commit that was sent and takes effect later. */
export interface SentCommit {
  readonly kind: CommitKind
  readonly value: unknown
  readonly pending: Pending
}

export interface Client {
  readonly name: string
  readonly process: number
  readonly script: ReadonlyArray<Action>
  /** Position in the script. */
  readonly at: number
  /** The number of rounds of the current action. A take starts a new round when its session has ended. */
  readonly round: number
  /** The number of the session that the client has found to have ended. */
  readonly sessionNumber: number
  readonly phase: "sent" | "begin" | "follow" | "await" | "look" | "hold" | "listen" | "idle" | "done"
  readonly sent: SentCommit | undefined
  /** What a waiting client has read. It looks again when that changes. */
  readonly watch: Pending | undefined
  readonly template: Compiled | undefined
  /** Position up to which a new index is built. */
  readonly built: BuildProgress | undefined
  /** Session and nonce of the current take, until its tuple is delivered. */
  readonly taking: { readonly sid: string; readonly nonce: string } | undefined
  readonly cleanupKey: Key | undefined
  readonly ticketKey: Key | undefined
  /** Key of the tuple that the client was offered, while the client takes it. */
  readonly offer: Key | undefined
  /** The tuple that the client has. It is requeued if the client is cancelled. */
  readonly taken: Taken<Tuple> | undefined
  /** Version at which a waiting reader has looked. */
  readonly snapshot: Version
  /** Whether there was a tuple that a waiting reader should have received. */
  readonly hasMissedTuple: boolean
  /** Whether it was cancelled, and still removes its ticket or requeues its tuple. */
  readonly isClosing: boolean
}

/** A tuple that was added or requeued, as a watcher sees it. */
export interface AddedTuple {
  readonly key: Key
  readonly tuple: Tuple
  readonly version: Version
}

/** A process: its session and its watcher. */
export interface Process {
  readonly sessionNumber: number
  readonly sid: string
  readonly isDead: boolean
  readonly isFollowing: boolean
  /** Tuples that its readers have not seen yet. */
  readonly unseen: ReadonlyArray<AddedTuple>
}

export interface State {
  readonly store: ModelStore
  readonly now: number
  readonly processes: ReadonlyArray<Process>
  readonly clients: ReadonlyArray<Client>
  readonly janitors: ReadonlyArray<Janitor>
  /** How many of each fault may still happen. */
  readonly cancels: number
  readonly crashes: number
  readonly expiries: number
  readonly timePasses: boolean
  /** Ids of all tuples that were added. */
  readonly addedIds: ReadonlyArray<number>
  /** Ids of tuples that a client has received permanently. */
  readonly consumedIds: ReadonlyArray<number>
  /** Ids of tuples that were requeued at least once. */
  readonly returnedIds: ReadonlyArray<number>
  /** A violation, if there is one. */
  readonly violation: string | undefined
}

/** What all states of a scenario share: the cells of the space, and the templates that each process can match. */
export interface SpaceSetup {
  readonly cells: SpaceCells<Tuple>
  readonly templates: ReadonlyArray<Templates>
}

const base = new Collection<Tuple>({
  name: "s",
  kind: "TupleSpace",
  value: codecOf(Schema.Tuple([Schema.String, Schema.Number])) as Codec<Tuple>
})

// The model's stores have no schemas. All values count as written by this process.
const fence = {
  key: "",
  cell: undefined,
  whole: { revision: undefined, upTo: 0 },
  refusal: undefined,
  firstSchema: undefined,
  renew: Effect.void
}
const timeToLive: any = { millis: Infinity, isOutdated: false }
const ownSchema = {
  number: 1,
  readings: new Map(),
  hasNewer: false,
  since: 0,
  fence,
  purpose: "use" as const,
  timeToLive
}
base.registration.schemasIn = () => ownSchema

export const makeCells = (maxDeliveries = 4): SpaceCells<Tuple> =>
  new SpaceCells(base, { maxDeliveries, isStrict: true, backoffMillis: () => 0 })

export const sessionName = (process: number, sessionNumber: number): string => `${"pqrs"[process]}${sessionNumber}`

/** The nonce of a take, unique within its process. */
export const nonceOf = ({ at, name, round }: Client): string => `${name}${at}.${round}`
