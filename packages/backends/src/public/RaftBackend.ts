/**
 * A store on a Raft cluster of your own processes, without any other server. Each node has all data in memory, and its
 * log on a disk. A commit is acknowledged when the logs of a majority have it.
 *
 * ```ts
 * const members = { a: "10.0.0.1:7000", b: "10.0.0.2:7000", c: "10.0.0.3:7000" }
 * const store = Store.layer(RaftBackend.layer({ id: "a", path: "a.raft", members }))
 * ```
 *
 * Every node accepts commits and serves reads. Commits and reads of one iteration of the event loop share a round trip
 * from the leader to a majority. docs/internals/STATE-MACHINES.md has the details.
 *
 * The store is a replicated state machine on Raft (Ongaro, Ousterhout 2014, "In Search of an Understandable Consensus
 * Algorithm").
 */
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import type * as Scope from "effect/Scope"
import type { Backend } from "@weft/domain/Backend"
import type { StoreError } from "@weft/domain/StoreError"
import type * as Recovery from "@weft/raft/Recovery"
import { Replica } from "../internal/raft/Replica.ts"
import { checkNames } from "../internal/shared/strayCharacters.ts"
import type { Consistency, Options, RecoveryReport } from "../RaftBackend.ts"

export { Replica }
export type { Consistency, Options, RecoveryReport }

const load = (options: Options) =>
  Effect.andThen(
    checkNames(options),
    Effect.promise(() => import("../RaftBackend.ts"))
  )

/**
 * Starts a node and opens the store on it. Waits until a majority of the nodes is running, and until a node that joins
 * is a voter. A new cluster waits for all its `members`, unless `founding` is `majority`.
 *
 * - Errors: `InvalidInput` without `path`, for options that contradict each other, or limits that differ from those of
 *   the cluster. `Unavailable` if the node can't start or finds no majority. `Closed` if it was removed.
 * - Cost: all data in the memory of each node. A batch of commits is a round trip from the leader to a majority, and a
 *   sync of their logs.
 */
export const layer = (options: Options): Layer.Layer<Backend | Replica, StoreError> =>
  Layer.unwrap(Effect.map(load(options), (store) => store.layer(options)))

/**
 * Starts a node and opens the store on it, until the scope closes.
 *
 * - Errors: `InvalidInput` without `path`, for options that contradict each other, or limits that differ from those of
 *   the cluster. `Unavailable` if the node can't start or finds no majority. `Closed` if it was removed.
 * - Cost: as `layer`.
 */
export const make = (options: Options): Effect.Effect<Context.Context<Backend | Replica>, StoreError, Scope.Scope> =>
  Effect.flatMap(load(options), (store) => store.make(options))

/**
 * Recovers a cluster that has lost the logs of a majority, from the log of one node. Pass the options with which you
 * start that node; it must not be running. Commits that only the lost nodes had are gone. So the store starts a new
 * epoch, in the same atomic step. Afterwards start the node as before. Once it is running, start the others with empty
 * logs: they join it.
 *
 * - Errors: `InvalidInput` if there is no log at `path`. `Unavailable` if the log is in use, empty or incomplete, or if
 *   the nodes that respond are a majority or have already been recovered. In each case, nothing changes.
 * - Cost: reads the node's log, and asks the other members.
 */
export const recover = (
  options: Options,
  how?: Pick<Recovery.Options, "dryRun" | "allowIncomplete">
): Effect.Effect<RecoveryReport, StoreError> => Effect.flatMap(load(options), (store) => store.recover(options, how))
