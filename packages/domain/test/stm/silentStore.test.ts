/** A program can end while its store does not answer, even if it holds locks and handles items. */
import * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as References from "effect/References"
import * as Schema from "effect/Schema"
import * as Scope from "effect/Scope"
import { expect, it } from "vitest"
import { Backend } from "../../src/backend/Backend.ts"
import { storeError } from "../../src/backend/errors.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { Closed, type StoreError } from "../../src/backend/StoreError.ts"
import * as DQueue from "../../src/data/collections/queue/DQueue.ts"
import * as DJobs from "../../src/work/jobs/DJobs.ts"
import * as Lock from "../../src/data/locks/Lock.ts"
import * as Sessions from "../../src/data/sessions/Sessions.ts"
import { Store } from "../../src/stm/store/Store.ts"
import { Sim } from "../../testing/Sim.ts"
import { later } from "./support.ts"

const queue = DQueue.make("items", { value: Schema.Int })

it("a program that holds a lock and an item ends soon after its store has gone silent", () =>
  new Sim().run(
    Effect.gen(function* () {
      const backend = later(MemoryBackend.make())
      let isSilent = false
      const orSilence = <A, E>(self: Effect.Effect<A, E>) => Effect.suspend(() => (isSilent ? Effect.never : self))
      const silent: Backend["Service"] = {
        ...backend,
        read: (request) => orSilence(backend.read(request)),
        commit: (requests) => orSilence(backend.commit(requests))
      }
      const scope = yield* Scope.make()
      const layer = Store.layer(Layer.succeed(Backend, silent), { commitGracePeriod: 20 })
      const store = Context.get(yield* Layer.buildWithScope(layer, scope), Store)
      yield* Effect.provideService(queue.offer(1), Store, store)
      let started = 0
      const work = Effect.andThen(
        Effect.sync(() => void started++),
        Effect.never
      )
      const fibers = yield* Effect.forEach([Lock.write("/a").withLock(work), queue.process(() => work)], (self) =>
        Effect.forkDetach(Effect.provideService(self, Store, store))
      )
      while (started < 2) yield* Effect.sleep(1)
      isSilent = true
      yield* Fiber.interruptAll(fibers)
      // Without a limit of its own, this would wait for a lease.
      const ended = yield* Effect.timeoutOption(Scope.close(scope, Exit.void), "2 minutes")
      expect(ended._tag).toBe("Some")
    }).pipe(Effect.provideService(Sessions.Lease, "1 hour"), Effect.provideService(References.MinimumLogLevel, "None"))
  ))

it("a worker ends with an error when its store has stopped permanently", () =>
  new Sim().run(
    Effect.gen(function* () {
      const backend = later(MemoryBackend.make())
      const started = yield* Deferred.make<void>()
      const stopped = storeError(new Closed({ message: "its file was removed" }))
      const orStopped = <A>(self: Effect.Effect<A, StoreError>): Effect.Effect<A, StoreError> =>
        Effect.suspend(() => (Deferred.isDoneUnsafe(started) ? Effect.fail(stopped) : self))
      const stopping: Backend["Service"] = {
        ...backend,
        read: (request) => orStopped(backend.read(request)),
        commit: (requests) => orStopped(backend.commit(requests))
      }
      const jobs = DJobs.make("jobs", { value: Schema.Int })
      const work = Effect.andThen(
        jobs.add(1),
        jobs.worker(() => Deferred.succeed(started, undefined), { grace: 0 })
      )
      const error = yield* Effect.flip(Effect.provide(work, Store.layer(Layer.succeed(Backend, stopping))))
      expect(error.message).toContain("its file was removed")
    }).pipe(Effect.provideService(References.MinimumLogLevel, "None"))
  ))
