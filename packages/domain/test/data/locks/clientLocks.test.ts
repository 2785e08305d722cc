/** What a server does for the lock of a client, on a store that is 1 ms away, in simulated time. */
import { Effect } from "effect"
import { expect, it } from "vitest"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as ClientLocks from "../../../src/data/coordination/internal/ClientLocks.ts"
import * as ClientSessions from "../../../src/data/sessions/ClientSessions.ts"
import type { SessionEnd } from "../../../src/data/sessions/SessionEnd.ts"
import { Lock, Store } from "../../../src/index.ts"
import { Sim } from "../../../testing/Sim.ts"
import * as FarStore from "../../support/FarStore.ts"

const lock = Lock.make("files").write("/reports/2026")
const idOf = (sequence: number) => ({ series: "a", sequence })
const release = (sequence: number) => ClientLocks.release(Store, [{ kind: "lock", id: idOf(sequence) }])
const request = <A>(sequence: number, work: Effect.Effect<A>) =>
  ClientLocks.request(Store, "files", { id: idOf(sequence), holding: [], isOnlyGrant: true }, lock.withLock(work))
const requestAll = (series: string) =>
  ClientLocks.requestAll(Store, "files", [
    { id: { series, sequence: 1 }, holding: [], claims: { read: [], write: ["/reports"] }, owner: "", ifFree: false }
  ])

type Counts = Array<{ reads: number; ranges: number; writes: number }>

const withClient = (test: (commits: Counts) => Effect.Effect<void, unknown, Store>, far = FarStore.remote) =>
  Effect.gen(function* () {
    const [store, commits] = [MemoryBackend.make(), [] as Counts]
    const commit: typeof store.commit = (requests) => {
      for (const { ranges, reads, writes } of requests)
        commits.push({ reads: reads.length, ranges: ranges.length, writes: writes.length })
      return store.commit(requests)
    }
    const server = yield* FarStore.openProcess(far({ ...store, commit }))
    yield* server.run(ClientSessions.open(Store, "client", undefined, Effect.void))
    yield* server.run(Effect.provideContext(test(commits), ClientSessions.contextOf(Store, "client")))
  }).pipe(Effect.scoped, (program) => new Sim().run(program))

it("a free lock is two commits, which check each range once, and its grant needs no further fiber", () =>
  withClient(
    Effect.fnUntraced(function* (commits) {
      yield* Effect.andThen(request(1, Effect.void), release(1))
      commits.length = 0
      expect(yield* request(2, Effect.fiberId)).toBe(yield* Effect.fiberId)
      yield* release(2)
      expect(commits).toEqual([
        { reads: 1, ranges: 4, writes: 6 },
        { reads: 1, ranges: 1, writes: 4 }
      ])
    })
  ))

it("no grant is reported under a session that has ended meanwhile", () =>
  withClient(
    Effect.fnUntraced(function* () {
      // The session of a client is a `SessionEnd`.
      const session = (yield* ClientSessions.current(Store)) as unknown as SessionEnd
      const end = Effect.sync(() => session.end("its client closed it"))
      const [error] = yield* Effect.all([Effect.flip(request(1, ClientLocks.grant)), Effect.delay(end, 3)], {
        concurrency: 2
      })
      expect(error.reason._tag).toBe("LockLost")
    })
  ))

it("nor is one of several requests that share their commit", () =>
  withClient(
    Effect.fnUntraced(function* () {
      // The session of a client is a `SessionEnd`.
      const session = (yield* ClientSessions.current(Store)) as unknown as SessionEnd
      yield* Effect.forkChild(
        Effect.delay(
          Effect.sync(() => session.end("its client closed it")),
          3
        )
      )
      expect(yield* requestAll("b")).toEqual([undefined])
    })
  ))

it("requests that share their commit don't overtake the release before them", () =>
  withClient(
    Effect.fnUntraced(function* () {
      yield* request(1, Effect.void)
      const [, [grant]] = yield* Effect.all([release(1), requestAll("b")], { concurrency: 2 })
      expect(grant).toBeDefined()
    }),
    FarStore.uncached
  ))
