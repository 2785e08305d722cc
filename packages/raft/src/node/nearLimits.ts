/**
 * Warns before a Raft node reaches a limit that stops it: the heap size, its container's memory, or the expiry of its
 * certificate. All nodes have the same data, and often certificates of the same age, so the others are close behind. A
 * node logs its own warnings and has a gauge for each limit. It also responds to the other nodes, so that an operator
 * needs to ask only one.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Metric from "effect/Metric"
import * as Struct from "effect/Struct"
import type { NodeId } from "../core/Types.ts"
import type { Driver } from "../driver/Driver.ts"
import { endOf, type Validity } from "../net/pem.ts"
import type { Connections } from "../Transport.ts"
import type { NearLimit } from "./AdminRequest.ts"
import { measureMemory, type ProcessMemory, type Usage } from "./processMemory.ts"

/** A node warns when it uses this fraction of a memory limit. */
const maxUsedShare = 0.8

/** A node warns at most this long before a certificate expires, in milliseconds: two weeks. */
const maxNoticeMillis = 14 * 86_400_000

/**
 * Nor does it warn before this share of the certificate's lifetime is left. Otherwise a certificate that is renewed each
 * day would always raise a warning.
 */
const maxNoticeShare = 1 / 4

/** The minimum time between two lines in the log about one limit, in milliseconds: an hour. */
const repeatMillis = 3_600_000

/** How long another node may take to respond, in milliseconds. */
const responseMillis = 2000

const nearLimit = Metric.gauge("weft_raft_near_limit", { description: "1 if a node is near this limit, else 0" })

const megabytes = (bytes: number): string => `${Math.round(bytes / 1024 ** 2)} MB`

const memoryWarning = (
  { maxBytes, usedBytes }: Usage,
  describe: (used: string, max: string) => string
): NearLimit | undefined =>
  usedBytes < maxBytes * maxUsedShare
    ? undefined
    : { level: "error", message: describe(megabytes(usedBytes), megabytes(maxBytes)) }

const certificateWarning = (id: NodeId, chain: ReadonlyArray<Validity>, nowMillis: number): NearLimit | undefined => {
  const expiring = chain.filter(
    ({ fromMillis, untilMillis }) =>
      untilMillis - nowMillis <= Math.min(maxNoticeMillis, (untilMillis - fromMillis) * maxNoticeShare)
  )
  if (expiring.length === 0) return undefined
  const expiresMillis = endOf(expiring)
  const hasExpired = expiresMillis < nowMillis
  return {
    level: hasExpired ? "error" : "warning",
    message: `The certificate of Raft node "${id}", or that of its authority, ${hasExpired ? "expired" : "expires"} at ${new Date(expiresMillis).toISOString()}. From then on, the node can't connect to the others. Renew the certificate`
  }
}

/** Returns the warning for each limit that is near. `chain` is empty without a certificate. */
export const nearLimitsOf = (id: NodeId, memory: ProcessMemory, chain: ReadonlyArray<Validity>, nowMillis: number) => ({
  heap: memoryWarning(
    memory.heap,
    (used, max) =>
      `Raft node "${id}" has ${used} of live data on a heap of ${max}. When the heap is full, the process aborts. Delete data, or restart each node with a higher --max-old-space-size`
  ),
  container: memoryWarning(
    memory.resident,
    (used, max) =>
      `Raft node "${id}" uses ${used} of its container's ${max} of memory. At that limit, the process is killed. Delete data, or give each node more memory`
  ),
  certificate: certificateWarning(id, chain, nowMillis)
})

export interface LimitWatch {
  /** Call it at each tick of the node. It does nothing until there is a new measurement. */
  readonly tick: () => void
  /** Returns the limits that this node is near. */
  readonly near: () => ReadonlyArray<NearLimit>
}

/** Watches the limits of a node until the scope ends. */
export const watchLimits = Effect.fnUntraced(function* (id: NodeId, connections: Connections) {
  const [measure, clock, context] = [yield* measureMemory, yield* Clock.Clock, yield* Effect.context<never>()]
  const gauges = {
    heap: gaugeOf(id, "heap"),
    container: gaugeOf(id, "container"),
    certificate: gaugeOf(id, "certificate")
  }
  const quietUntil = { heap: 0, container: 0, certificate: 0 }
  const find = () => nearLimitsOf(id, measure(), connections.validities?.() ?? [], clock.currentTimeMillisUnsafe())
  let checked: ProcessMemory | undefined
  const tick = (): void => {
    if (checked === measure()) return
    checked = measure()
    const found = find()
    for (const limit of Struct.keys(found)) {
      const message = found[limit]?.message
      gauges[limit].updateUnsafe(message === undefined ? 0 : 1, context)
      if (message === undefined || performance.now() < quietUntil[limit]) continue
      quietUntil[limit] = performance.now() + repeatMillis
      Effect.runForkWith(context)(Effect.logWarning(message))
    }
  }
  // The process may outlive the node, and its alert would never end.
  yield* Effect.addFinalizer(() => Effect.forEach(Object.values(gauges), (gauge) => Metric.update(gauge, 0)))
  return { tick, near: () => Object.values(find()).filter((each) => each !== undefined) } satisfies LimitWatch
})

const gaugeOf = (node: NodeId, limit: string) => Metric.withAttributes(nearLimit, { node, limit })

/**
 * Returns the warnings of this node, and of each member that it is connected to. Members without a connection are
 * skipped here.
 */
export const nearLimitsOfCluster = (
  { raft }: Driver,
  connections: Connections,
  own: LimitWatch
): Effect.Effect<ReadonlyArray<NearLimit>> =>
  Effect.suspend(() => {
    const ask = ([id, address]: [NodeId, string]): Effect.Effect<ReadonlyArray<NearLimit>> => {
      if (id === raft.id) return Effect.succeed(own.near())
      if (!connections.isConnected(id)) return Effect.succeed([])
      return connections.ask(address, { _tag: "NearLimits" }).pipe(
        Effect.timeout(responseMillis),
        Effect.match({
          onSuccess: (reply) => (reply._tag === "Done" ? (reply.nearLimits ?? []) : []),
          // This request needs a new connection. With an expired certificate it fails, while the old ones still work.
          onFailure: () => (connections.isConnected(id) ? [noResponse(raft.id, id)] : [])
        })
      )
    }
    const members = Object.entries(raft.configuration.configuration.addresses)
    return Effect.map(Effect.forEach(members, ask, { concurrency: "unbounded" }), (all) => all.flat())
  })

const noResponse = (asker: NodeId, id: NodeId): NearLimit => ({
  level: "warning",
  message: `Raft node "${id}" does not respond on a new connection from node "${asker}". It may be short of memory, or a certificate may have expired. Read the logs of both`
})
