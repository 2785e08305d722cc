/** Tests `overviewOf`, which computes the figures of the dashboard's overview. */
import { assert, it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import { DRef, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as Backup from "@weft/domain/Backup"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { overviewOf } from "../../src/admin/overview.ts"

const price = DRef.make("price", { value: Schema.Int, initial: 0 })

it.live("the overview counts commits, and not the versions that a new epoch skips", () =>
  Effect.gen(function* () {
    const overview = yield* overviewOf(Effect.succeed({ reads: 0, conflicts: 0, connections: 0 }))
    yield* price.set(1)
    const before = yield* overview
    yield* Effect.andThen(Backup.raiseEpoch(), overview)
    yield* Effect.forEach([2, 3], (n) => price.set(n))
    assert.include(yield* overview, { epoch: 1, commits: before.commits + 2 })
  }).pipe(Effect.provide(Layer.provideMerge(Store.layer(Layer.effect(Backend, Backend)), MemoryBackend.layer())))
)
