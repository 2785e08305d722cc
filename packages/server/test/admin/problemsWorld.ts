/** A store in simulated time, processes that use it and end, and the problems that an operator then sees. */
import { Clock, type Duration, Effect, Logger, Schema } from "effect"
import { DJobs, DQueue, DTopic, Sessions } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as Catalog from "@weft/domain/Catalog"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { openProcess, remote } from "@weft/domain/test/FarStore"
import { Sim } from "@weft/domain/testing/Sim"
import { statusOf } from "../../src/admin/status.ts"
import { administrator } from "../../src/admin/Viewer.ts"

export type Any = Effect.Effect<unknown, unknown, any>

export const simulate = (program: Any) =>
  new Sim({ seed: 1, idleIterations: 1 }).run(
    // The cast is right, because each process provides its store.
    Effect.scoped(program).pipe(
      Effect.provideService(Backend, MemoryBackend.make()),
      Effect.provideService(Sessions.Lease, "4 hours"),
      Effect.provide(Logger.layer([]))
    ) as Effect.Effect<void, unknown>
  )

export const inProcess = <A, E>(self: Effect.Effect<A, E, any>) =>
  Effect.scoped(
    Effect.flatMap(
      Effect.flatMap(Backend, (server) => openProcess(remote(server))),
      ({ run }) => run(self)
    )
  )

const noneLost = Effect.succeed({ queues: new Set<string>(), isDecided: true })
export const problems = inProcess(
  Effect.flatMap(Catalog.list, (all) => statusOf(administrator, all, [], noneLost))
).pipe(Effect.map((status) => status.problems))

export const nextNight = Effect.flatMap(Clock.currentTimeMillis, (now) =>
  Effect.sleep(86_400_000 - (now % 86_400_000) + 1_000)
)

const Mail = Schema.Union([Schema.TaggedStruct("Digest", {}), Schema.TaggedStruct("Welcome", {})])
export const mails = DJobs.make("mails", { value: Mail })
export const backups = DJobs.make("backups", { value: Schema.String })
export const uploads = DQueue.make("uploads", { value: Schema.Int })
export const news = DTopic.make("news", { value: Schema.Int })

export const runThenWait = (self: Any, time: Duration.Input = "9 hours") =>
  Effect.andThen(inProcess(Effect.exit(self)), Effect.sleep(time))
export const nights = (count: number, self: Any) =>
  Effect.replicateEffect(Effect.andThen(nextNight, inProcess(self)), count)
export const digests = (count: number) => Effect.replicateEffect(mails.add({ _tag: "Digest" }), count)
