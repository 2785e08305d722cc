/** Raft stores of one or more nodes in this process, for the suites of other packages. */
import * as path from "node:path"
import { Context, Effect, Layer } from "effect"
import { Backend } from "@weft/domain/Backend"
import { LocalNetwork } from "@weft/raft/LocalNetwork"
import type { Endpoint } from "@weft/raft/Transport"
import type * as RaftBackend from "../../src/RaftBackend.ts"
import { raiseEpoch } from "../raiseEpoch.ts"
import { makeCluster } from "../support/raftCluster.ts"

/** Short ticks, so that a leader is elected soon. */
export const quick = { tickInterval: 10 }

export interface StoreLocation {
  readonly nodes: 1 | 3
  /** Where the logs are. In memory if left out. */
  readonly directory?: string | undefined
  readonly limits?: RaftBackend.Options["limits"]
  readonly consistency?: RaftBackend.Consistency
}

const start = ({ consistency, directory, limits, nodes }: StoreLocation, options: Partial<RaftBackend.Options> = {}) =>
  makeCluster(nodes === 1 ? ["a"] : ["a", "b", "c"], (id) => ({
    ...quick,
    ...options,
    limits,
    consistency,
    path: directory === undefined ? undefined : path.join(directory, `${id}.raft`)
  }))

/** A store whose calls go to all nodes, round-robin. The laws of a store hold across nodes, too. */
export const layer = (
  location: StoreLocation,
  cluster: (location: StoreLocation) => ReturnType<typeof start> = start
) =>
  Layer.effect(
    Backend,
    Effect.map(cluster(location), (nodes) => spread(nodes.map((node) => Context.get(node, Backend))))
  )

/** The same in a new epoch. */
export const newEpoch = (location: StoreLocation) =>
  Layer.effect(
    Backend,
    Effect.gen(function* () {
      const nodes = yield* start(location)
      yield* raiseEpoch(Context.get(nodes[0]!, Backend))
      return spread(nodes.map((node) => Context.get(node, Backend)))
    })
  )

const spread = (nodes: ReadonlyArray<Backend["Service"]>): Backend["Service"] => {
  let calls = 0
  const next = () => nodes[calls++ % nodes.length]!
  return Backend.of({
    raiseEpoch: (above) => next().raiseEpoch!(above),
    ...nodes[0]!,
    read: (request) => next().read(request),
    commit: (requests) => next().commit(requests),
    changes: (request) => next().changes(request),
    outcome: (id) => next().outcome(id)
  })
}

/** A network that elects the node "a" when all voters have started, instead of after an election timeout. */
export class PromptNetwork extends LocalNetwork {
  private readonly voters: number
  private readonly started = new Map<string, Endpoint>()

  constructor(voters: number) {
    super()
    this.voters = voters
  }

  override open(endpoint: Endpoint) {
    const connect = (): void => {
      this.started.set(endpoint.id, endpoint)
      if (this.started.size < this.voters) return
      // As if another leader handed over to it. This has no effect after the first term.
      this.started.get("a")!.receive({ _tag: "TimeoutNow", cluster: "weft", from: "b", to: "a", term: 1 })
    }
    return Effect.map(super.open(endpoint), (connections) => ({ ...connections, connect }))
  }
}

/**
 * A cluster whose leader does not change. A busy machine may stop for a second, so its nodes wait much longer for each
 * other, and for their disks.
 */
export const steady = ({ nodes, ...location }: StoreLocation, limits: RaftBackend.Options["raftLimits"] = {}) => {
  const raftLimits = { electionTicks: 500, diskHangTicks: 5000, requestTicks: 5000, ...limits }
  return start({ ...location, nodes }, { raftLimits, ...(nodes > 1 && { transport: new PromptNetwork(nodes) }) })
}
