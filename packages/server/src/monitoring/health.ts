/**
 * Checks whether a served store responds and takes commits, and whether its Raft cluster is complete, if it has one.
 * For the HTTP paths `/healthz` and `/readyz`.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Metric from "effect/Metric"
import * as Option from "effect/Option"
import { Replica } from "@weft/backends/internal"
import { Backend } from "@weft/domain/Backend"
import * as Version from "@weft/domain/core/commits/Version"
import { lastRefusal } from "./withMetrics.ts"
import { problemsOf } from "./problems.ts"

/** Time in which the store must respond, in milliseconds. */
const timeoutMillis = 2_000

/** For how long a refused commit makes the status `degraded`, unless a later commit succeeds. */
const refusalSeconds = 60

export interface Health {
  /**
   * `degraded`: the store responds, but refuses commits, or another failure could stop it. `unavailable`: it does not
   * respond.
   */
  readonly status: "ok" | "degraded" | "unavailable"
  readonly problems: ReadonlyArray<string>
  readonly uptimeSeconds: number
  readonly store: { readonly name: string; readonly durability: string }
  /** The version of the last commit. Its `epoch` rises whenever the store may have lost commits. */
  readonly version?: number
  readonly epoch?: number
  readonly node?: Node
}

interface Node {
  readonly id: string
  readonly role: string
  readonly leader: string | undefined
  readonly term: number
  readonly members: ReadonlyArray<string>
  readonly connected: ReadonlyArray<string>
  readonly applied: number
  readonly logBytes: number
  readonly codeVersion: number
}

/**
 * Returns an effect that checks the store of the context. `writeProblems` tries a write, and describes what has failed.
 */
export const healthOf = Effect.fnUntraced(function* (
  writeProblems: Effect.Effect<ReadonlyArray<string>>
): Effect.fn.Return<Effect.Effect<Health>, never, Backend> {
  const backend = yield* Backend
  const replica = yield* Effect.serviceOption(Replica)
  const started = yield* Clock.currentTimeMillis
  const probe = backend.read({ keys: [], ranges: [] }).pipe(
    Effect.timeout(timeoutMillis),
    Effect.match({
      onFailure: (error) =>
        error._tag === "StoreError" ? error.reason.message : `no response within ${timeoutMillis} ms`,
      onSuccess: ({ version }) => version
    })
  )
  return Effect.gen(function* () {
    const node = Option.isSome(replica) ? yield* nodeOf(replica.value) : undefined
    const version = yield* probe
    const isResponding = typeof version === "number"
    const { value: refusedSeconds } = yield* Metric.value(lastRefusal)
    const now = yield* Clock.currentTimeMillis
    // A refusal counts only for `refusalSeconds`. Without a later commit, nobody knows whether the store still refuses.
    // A short failure would otherwise alarm people for as long as nothing is written.
    const refuses = now / 1000 - refusedSeconds < refusalSeconds
    const probeProblems = isResponding ? yield* writeProblems : []
    const problems = [
      ...(isResponding ? [] : [`The store is not responding: ${version}`]),
      ...probeProblems,
      ...(isResponding && refuses && probeProblems.length === 0
        ? ["The store refuses commits, for example because its disk is full. The server log says why"]
        : []),
      ...(node?.problems ?? [])
    ]
    const { durability, name } = backend.capabilities
    const health: Health = {
      status: !isResponding ? "unavailable" : problems.length > 0 ? "degraded" : "ok",
      problems,
      uptimeSeconds: Math.floor((now - started) / 1000),
      store: { name, durability },
      ...(isResponding && { version, epoch: Version.epochOf(version) }),
      ...(node !== undefined && { node: node.node })
    }
    return health
  })
})

const gauges = {
  members: Metric.gauge("weft_raft_members", { description: "Members of the cluster" }),
  connected: Metric.gauge("weft_raft_connected", { description: "Other members that this node can reach" }),
  isLeader: Metric.gauge("weft_raft_is_leader", { description: "1 if this node leads the cluster" }),
  term: Metric.gauge("weft_raft_term", { description: "Increases with each election" }),
  applied: Metric.gauge("weft_raft_applied_index", { description: "Log entries that this node has applied" }),
  logBytes: Metric.gauge("weft_raft_log_bytes", { description: "Size of the log in bytes" }),
  waiting: Metric.gauge("weft_raft_requests_waiting", { description: "Commands without an outcome" })
}

/** Asks the node, and sets its metrics. */
const nodeOf = Effect.fnUntraced(function* ({ node }: Replica["Service"]) {
  const status = yield* node.status
  const { applied, codeVersion, connected, id, leader, logBytes, role, term } = status
  const members = Object.keys(status.configuration.configuration.addresses)
  const values = { members: members.length, connected: connected.length, isLeader: role === "leader" ? 1 : 0 }
  yield* Metric.update(gauges.members, values.members)
  yield* Metric.update(gauges.connected, values.connected)
  yield* Metric.update(gauges.isLeader, values.isLeader)
  yield* Metric.update(gauges.term, term)
  yield* Metric.update(gauges.applied, applied)
  yield* Metric.update(gauges.logBytes, logBytes)
  yield* Metric.update(gauges.waiting, status.requestsWaiting)
  return {
    problems: problemsOf(status),
    node: { id, role, leader, term, members, connected, applied, logBytes, codeVersion }
  }
})
