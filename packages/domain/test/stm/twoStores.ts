/** Runs a test in simulated time, in memory and on a remote store. */
import { Effect, type Scope } from "effect"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import type { Store } from "../../src/index.ts"
import { openProcess, remote } from "../support/FarStore.ts"
import { Sim } from "../../testing/Sim.ts"

export const storeKinds = ["in memory", "on a remote store"] as const

/** Runs an effect in another process, and so outside the caller's transaction. */
export type Elsewhere = <A, E>(self: Effect.Effect<A, E, Store>) => Effect.Effect<A, E>

export const runOn = (
  storeKind: (typeof storeKinds)[number],
  test: (elsewhere: Elsewhere) => Generator<Effect.Effect<any, any, Store | Scope.Scope>, void, never>,
  seed = 1
): Promise<void> =>
  Effect.gen(function* () {
    const server = MemoryBackend.make()
    const open = Effect.suspend(() => openProcess(storeKind === "in memory" ? server : remote(server)))
    const [here, other, context] = [yield* open, yield* open, yield* Effect.context<never>()]
    yield* here.run(Effect.gen(() => test((self) => Effect.setContext(other.run(self), context))))
  }).pipe(Effect.scoped, (program) => new Sim({ seed }).run(program))
