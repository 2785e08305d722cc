/**
 * Processes with workers around one store, in simulated time. For the tests of parked workers and of brief active
 * periods.
 */
import { Clock, Effect, Latch, Logger, Schema, type Scope, Stream } from "effect"
import { it } from "vitest"
import type { Backend } from "../../../src/backend/Backend.ts"
import { unavailable } from "../../../src/backend/errors.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import type { CommitRequest, ReadReply } from "../../../src/core/commits/Commit.ts"
import * as InboxCells from "../../../src/core/InboxCells.ts"
import { prefixEnd } from "../../../src/core/keys/Key.ts"
import { encodePart } from "../../../src/core/keys/KeyCodec.ts"
import { prefixes } from "../../../src/core/sessions/SessionCells.ts"
import { DJobs, Store } from "../../../src/index.ts"
import { Operation } from "../../../src/unstable.ts"
import { JobStates } from "../../../src/work/jobs/stored/states/JobStates.ts"
import { Sim } from "../../../testing/Sim.ts"
import * as FarStore from "../../support/FarStore.ts"

export type Commit = ReturnType<Backend["Service"]["commit"]>

export const [second, minute, hour, day] = [1_000, 60_000, 3_600_000, 86_400_000]
export const roundTripMillis = 10
/** How long a worker with one running job delays its take. */
export const takeDelayMillis = 16
export const cells = new JobStates("mails")
export const value = Schema.String
export const mails = DJobs.make("mails", { value })

/** Adds a row to the inbox of `mails`, as a restore does. */
export const addRow = (value: unknown) =>
  Operation.make(Store, "addRow", (tx) => {
    const row = InboxCells.rowValue(JSON.stringify({ id: "row", addedMillis: 0, options: {}, value }))
    tx.set(InboxCells.rowKey("mails", "waiting", encodePart(1)), row)
  })

/** Returns whether a request removes an active job of a queue. */
export const endsRunIn = (name: string) => {
  const { active } = new JobStates(name).lists
  return ({ writes }: CommitRequest) => writes.some((it) => it._tag === "Delete" && it.key.startsWith(active))
}

const makeWorld = Effect.fnUntraced(function* () {
  const server = MemoryBackend.make()
  const counts = { reads: 0, commits: 0 }
  const starts = new Map<string, number>()
  const isOver = Latch.makeUnsafe()
  /** Starts a process whose calls take this many milliseconds to reach the store. */
  const openAt = (oneWayMillis: number) => {
    /** A deaf process receives no change notifications. */
    const state = {
      isKilled: false,
      isDeaf: false,
      isRefused: false,
      refuses: (_: CommitRequest): boolean => false,
      inboxWatches: 0,
      /** The size of the ranges that the process has read. */
      rangeBytes: 0,
      followed: new Set<string>(),
      aroundCommit: (commit: Commit) => commit
    }
    const unlessKilled = Effect.suspend(() => (state.isKilled ? isOver.await : Effect.void))
    const oneWay = Effect.andThen(Effect.sleep(oneWayMillis), unlessKilled)
    const count = (kind: keyof typeof counts) => Effect.sync(() => (counts[kind] += Number(!state.isKilled)))
    const there = Effect.flatMap(oneWay, () => (state.isRefused ? Effect.fail(unavailable("no")) : Effect.void))
    const far = FarStore.remote(server, { there, back: oneWay })
    const countBytes = ({ ranges }: ReadReply) =>
      Effect.sync(() => ranges.flat().forEach(({ cell, key }) => (state.rangeBytes += key.length + cell.value.size)))
    const backend: Backend["Service"] = {
      ...far,
      read: (request) => Effect.andThen(count("reads"), Effect.tap(far.read(request), countBytes)),
      commit: (requests) =>
        requests.some(state.refuses)
          ? Effect.fail(unavailable("no"))
          : Effect.andThen(count("commits"), state.aroundCommit(far.commit(requests))),
      changes: (request) =>
        far.changes(request).pipe(
          Stream.onStart(Effect.sync(() => request.ranges?.forEach(({ start }) => state.followed.add(start)))),
          Stream.chunks,
          Stream.tap(() => (state.isDeaf ? isOver.await : oneWay)),
          Stream.flattenIterable
        ),
      inbox: {
        call: () => ({ strings: [], values: [] }),
        watch: () =>
          Effect.asVoid(
            Effect.acquireRelease(
              Effect.sync(() => state.inboxWatches++),
              () => Effect.sync(() => state.inboxWatches--)
            )
          )
      }
    }
    return Effect.map(FarStore.openProcess(backend, { reportInterval: 0 }), ({ run }) => ({ run, state }))
  }
  const open = Effect.suspend(() => openAt(roundTripMillis / 2))
  const { run } = yield* open
  const has = (key: string) => Effect.map(server.read({ keys: [key], ranges: [] }), ({ cells }) => !!cells[0])
  return {
    open,
    openAt,
    server,
    run,
    isOver,
    starts,
    /** How many cells all sessions and their cleanup actions have. */
    sessionCells: Effect.sync(
      () => Object.values(prefixes).flatMap((start) => server.sync!.range({ start, end: prefixEnd(start) })).length
    ),
    hasScheduler: has(cells.scheduler),
    /** Changes whenever a worker becomes the scheduler. */
    roleVersion: Effect.map(server.read({ keys: [cells.scheduler], ranges: [] }), ({ cells }) => cells[0]?.version),
    idleKeys: Effect.sync(() => {
      const { list } = cells.idleWorkers
      return server.sync!.range({ start: list, end: prefixEnd(list) }).map(({ key }) => key)
    }),
    note: (name: string) => Effect.map(Clock.currentTimeMillis, (now) => void starts.set(name, now)),
    /** Runs a worker in a process of its own. */
    start: <E>(worker: Effect.Effect<never, E, Store>) =>
      Effect.flatMap(open, ({ run }) => Effect.tap(Effect.forkScoped(run(worker)), Effect.sleep(second))),
    /** Returns the calls of all processes during an effect. */
    callsIn: Effect.fnUntraced(function* <E, R>(self: Effect.Effect<unknown, E, R>) {
      const { commits, reads } = counts
      yield* self
      return { reads: counts.reads - reads, commits: counts.commits - commits }
    }),
    /** Runs a change, and returns after how many milliseconds `name` was noted. */
    millisUntil: Effect.fnUntraced(function* <E>(name: string, change: Effect.Effect<unknown, E, Store>, max = second) {
      const since = yield* Clock.currentTimeMillis
      yield* Effect.andThen(run(change), Effect.sleep(max))
      return (starts.get(name) ?? Infinity) - since
    })
  }
})

export type World = Effect.Success<ReturnType<typeof makeWorld>>

export type Process = Effect.Success<World["open"]>

type Body = (world: World) => Effect.fn.Return<void, unknown, Scope.Scope>

export const simulate = (body: Body, options?: ConstructorParameters<typeof Sim>[0]) =>
  Effect.flatMap(makeWorld(), (world) =>
    Effect.ensuring(
      Effect.gen(() => body(world)),
      world.isOver.open
    )
  ).pipe(Effect.scoped, Effect.provide(Logger.layer([])), (self) =>
    new Sim({ seed: 1, taskDuration: 0.001, ...options }).run(self)
  )

export const test = (name: string, body: Body) => it(name, () => simulate(body))

/** The first two adds of a process also read the Schema. After four jobs in quick succession, a worker stays awake. */
export const warmUp = Effect.replicateEffect(Effect.andThen(mails.add("first"), Effect.sleep(second)), 4)
/** Long enough for all workers to park. */
export const untilIdle = Effect.sleep(2 * minute)
export const anHour = Effect.sleep(hour)
/** What `callsIn` returns if no process has called the store. */
export const none = { reads: 0, commits: 0 }
export const inRoundTrips = (millis: number) => Math.round(millis / roundTripMillis)
