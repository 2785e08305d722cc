/** The session of a runner in Effect's cluster, while its store is unavailable. */
import { assert, it } from "@effect/vitest"
import { Effect, Scope } from "effect"
import * as ShardingConfig from "effect/cluster/ShardingConfig"
import { RunnerSessions } from "../../src/effect/internal/RunnerSessions.ts"
import { Store } from "../../src/stm/store/Store.ts"

it.effect("failed attempts to open a runner's session leak no finalizers into its scope", () =>
  Effect.gen(function* () {
    const scope = yield* Scope.make()
    const sessions = new RunnerSessions(scope)
    const config = { ...ShardingConfig.defaults, shardLockExpiration: 0 }
    const open = Effect.provideService(sessions.open("runner"), ShardingConfig.ShardingConfig, config)
    for (let i = 0; i < 3; i++) yield* Effect.flip(open)
    assert.strictEqual(scope.state._tag, "Empty")
  }).pipe(Effect.provide(Store.layerMemory))
)
