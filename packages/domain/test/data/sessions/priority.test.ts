/** Sessions while a transaction of another process has priority over all writers. */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { DRef, Store } from "../../../src/index.ts"
import * as Sessions from "../../../src/data/sessions/Sessions.ts"
import * as FarStore from "../../support/FarStore.ts"
import { Sim } from "../../../testing/Sim.ts"

const flag = DRef.make("flag", { value: Schema.Int, initial: 0 })

it("a process keeps its session while another one blocks all writers for longer than a lease", () =>
  Effect.gen(function* () {
    const server = MemoryBackend.make()
    const open = Effect.suspend(() => FarStore.openProcess(FarStore.remote(server)))
    const [holder, other] = [yield* open, yield* open]
    const session = yield* holder.run(Sessions.current(Store))
    yield* other.run(Store.runLocked(Effect.andThen(flag.set(1), Effect.sleep(2_000))))
    expect(session.isLost()).toBe(false)
  }).pipe(Effect.provideService(Sessions.Lease, 600), Effect.scoped, (self) => new Sim({ seed: 1 }).run(self)))
