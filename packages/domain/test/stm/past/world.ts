/**
 * One process that reads, its connection to a `ModelStore`, and a writer. Their limits, delays and faults are chosen at
 * random from a seed.
 */
import { Effect, Stream } from "effect"
import type { Backend } from "../../../src/backend/Backend.ts"
import { denied, unavailable } from "../../../src/backend/errors.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import type { ChangesRequest, CommitRecord } from "../../../src/core/commits/Commit.ts"
import type { Version } from "../../../src/core/commits/Version.ts"
import { gapFor } from "../../../src/core/machine/MachineReads.ts"
import * as FarStore from "../../support/FarStore.ts"
import type { Prng } from "../../../testing/Prng.ts"
import { farStore } from "../verify/support/farStore.ts"
import { withoutHistory } from "../verify/support/withoutHistory.ts"
import { ModelStore, readAt, spans } from "./ModelStore.ts"

type Service = Backend["Service"]

export const connections = ["in memory", "distant", "read cache", "replica", "lagging member"] as const

/** What may end a snapshot. */
export type Fault = "small undo log" | "short store log" | "large commits" | "new epochs" | "failing streams"

/** The engine resumes a broken stream, but not a refused one. */
const brokenStream = unavailable("The stream of changes has failed")
const refusedStream = denied("This user may not follow changes")

export const faultOf = (error: StoreError): Exclude<Fault, "large commits"> | undefined => {
  if (error === refusedStream) return "failing streams"
  if (error.reason._tag === "LimitExceeded" && error.reason.limit === "maxSnapshotBytes") return "small undo log"
  if (error.reason._tag !== "Unavailable" || error.reason.code !== "SnapshotLost") return undefined
  if (error.message.includes("new epoch")) return "new epochs"
  return error.message.includes("discarded commits") ? "short store log" : undefined
}

const connect = (
  connection: (typeof connections)[number],
  server: Service,
  model: ModelStore,
  prng: Prng,
  maxSnapshotBytes: number
) => {
  const { machine } = model
  const options = { maxSnapshotBytes, reportInterval: 0 }
  const maxMillis = prng.pick([2, 12])
  const millis = () => prng.between(1, maxMillis)
  const travel = Effect.suspend(() => Effect.sleep(millis()))
  const distant = (store: Service) => FarStore.uncached(store, { there: travel, back: travel })
  switch (connection) {
    case "in memory":
      return FarStore.openProcess(server, options)
    case "distant":
      return FarStore.openProcess(distant(server), options)
    case "read cache":
      return farStore(server)({ hasCache: true, millis, options })
    case "replica": {
      // The replica may apply a commit only after a reply has shown it.
      const lag = prng.pick([0, 3])
      const applied = () => model.states.at(-1 - lag) ?? model.states[0]!
      const readCache: Service["readCache"] = {
        version: () => applied().version,
        cell: (key) => readAt(applied(), { keys: [key], ranges: [] }).cells[0],
        range: (range) => readAt(applied(), { keys: [], ranges: [range] }).ranges[0],
        recentKeys: (from, to) => machine.recentKeys(from, to)
      }
      return FarStore.openProcess({ ...distant(server), readCache }, options)
    }
    case "lagging member": {
      const read: Service["read"] = (request) =>
        request.at === undefined ? Effect.sync(() => readAt(model.drawState(prng, 4), request)) : server.read(request)
      const capabilities = { ...server.capabilities, reads: "local" } as const
      return FarStore.openProcess(distant({ ...server, capabilities, read }), options)
    }
  }
}

export const makeWorld = Effect.fnUntraced(function* (prng: Prng, connection: (typeof connections)[number]) {
  const possible: ReadonlyArray<Fault> = [
    "small undo log",
    "short store log",
    "large commits",
    "new epochs",
    "failing streams"
  ]
  const faults = new Set(possible.filter(() => prng.chance(0.25)))
  const model = new ModelStore(faults.has("short store log") ? prng.between(6, 16) : 10_000)
  const memory = MemoryBackend.of(model.machine)
  // `withoutHistory` knows of no epochs.
  const server =
    faults.has("new epochs") || prng.chance(0.5) ? memory : { ...memory, read: withoutHistory(memory, prng.seed).read }
  model.change(prng, 40)

  /** The open streams of snapshots, each with the last version that it has delivered. */
  const streams = new Map<ChangesRequest, Version>()
  const maxStreamMillis = prng.pick([0, 3, 40])
  const changes: Service["changes"] = (request) => {
    if (request.onlyReadable !== true) return server.changes(request)
    // As on Raft, the stream lacks the values of some commits.
    const isLarge = ({ version }: CommitRecord) => faults.has("large commits") && version % 7 === 0
    return server.changes(request).pipe(
      Stream.map((change) => (change._tag === "Commit" && isLarge(change) ? gapFor(change) : change)),
      Stream.mapArrayEffect(
        Effect.fnUntraced(function* (all) {
          yield* Effect.sleep(prng.between(0, maxStreamMillis))
          if (faults.has("failing streams") && prng.chance(0.15)) return yield* prng.pick([brokenStream, refusedStream])
          for (const change of all) if (change._tag !== "Gap") streams.set(request, change.version)
          return all
        })
      ),
      Stream.onStart(
        Effect.sync(() => {
          if (streams.set(request, request.from).size > 1) throw new Error("The process has two streams of changes")
        })
      ),
      Stream.ensuring(Effect.sync(() => streams.delete(request)))
    )
  }
  const maxSnapshotBytes = faults.has("small undo log") ? prng.between(2_000, 8_000) : 1_000_000
  const { engine, run } = yield* connect(connection, { ...server, changes }, model, prng, maxSnapshotBytes)

  const maxWriteMillis = prng.pick([6, 25])
  let floods = prng.pick([0, 0, 12])
  const write = Effect.gen(function* () {
    yield* Effect.sleep(prng.between(1, maxWriteMillis))
    model.change(prng, prng.between(1, 3))
    if (streams.size > 0 && prng.chance(0.5) && floods-- > 0) model.flood(prng.pick(spans))
    if (faults.has("new epochs") && prng.chance(0.04)) {
      yield* server.raiseEpoch!(model.machine.version)
      model.noteState()
    }
  })
  return { connection, engine, faults, model, prng, run, streams, write }
})

export type World = Effect.Success<ReturnType<typeof makeWorld>>
