/**
 * Processes take a lock or a permit so rarely that their sessions close in between. Their requests and their deaths fall
 * near the moment of that close. No two processes may hold the lock at the same time, no living process loses its lock,
 * and nothing is left behind.
 */
import { Effect, Fiber, Latch, References } from "effect"
import { expect, it } from "vitest"
import { unavailable } from "../../../src/backend/errors.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { prefixEnd } from "../../../src/core/keys/Key.ts"
import { prefixes } from "../../../src/core/sessions/SessionCells.ts"
import { shared } from "../../../src/core/SystemKeys.ts"
import { onCall } from "../../../src/data/sessions/SessionWatch.ts"
import { Coordination, Lock, Store } from "../../../src/index.ts"
import { chooseSeed, Prng } from "../../../testing/Prng.ts"
import { Sim } from "../../../testing/Sim.ts"
import * as FarStore from "../../support/FarStore.ts"
import { Situations } from "../../support/Situations.ts"
import { scale } from "../../stm/verify/support/scale.ts"

const situations = new Situations([
  "a request comes while the session closes",
  "a request comes after the session has closed",
  "a process dies while its session closes",
  "a process dies while it opens a session",
  "a process dies with the lock"
])

const play = Effect.fnUntraced(function* (prng: Prng) {
  const server = MemoryBackend.make()
  const lock: Lock.AnyLock<Store> = prng.pick([Lock.write("/a"), Coordination.semaphore("a", { permits: 1 }).take()])
  const holders = new Set<object>()
  const runProcess = Effect.gen(function* () {
    const self = { isDead: false, isClosing: false }
    const closes = Latch.makeUnsafe()
    const there = Effect.suspend(() => (self.isDead ? unavailable("Dead.") : Effect.sleep(prng.between(1, 5))))
    const far = FarStore.remote(server, { there })
    const commit: typeof far.commit = (requests) => {
      const writes = requests.flatMap((request) => request.writes)
      if (!writes.some((write) => write._tag === "Delete" && write.key.startsWith(prefixes.exists)))
        return far.commit(requests)
      self.isClosing = true
      closes.openUnsafe()
      return Effect.ensuring(
        far.commit(requests),
        Effect.sync(() => (self.isClosing = false))
      )
    }
    const { run } = yield* FarStore.openProcess({ ...far, commit })
    const die = (situation: Parameters<typeof situations.note>[0], isMet: boolean) => {
      situations.note(situation, isMet)
      self.isDead = true
      holders.delete(self)
    }
    const hold = Effect.gen(function* () {
      if (self.isDead) return
      expect(holders.size).toBe(0)
      holders.add(self)
      yield* Effect.sleep(prng.pick([1, 1, 3_000, 25_000]))
      if (prng.chance(0.1)) die("a process dies with the lock", true)
      holders.delete(self)
    })
    for (let round = 0; round < 5 && !self.isDead; round++) {
      const request = yield* Effect.forkChild(run(lock.withLock(hold)))
      if (round > 0 && prng.chance(0.1)) {
        yield* Effect.sleep(prng.between(1, 12))
        die("a process dies while it opens a session", true)
      } else yield* Effect.catchIf(Fiber.join(request), () => self.isDead, Effect.succeed)
      if (self.isDead) return yield* Fiber.interrupt(request)
      yield* Effect.andThen(closes.close, closes.await)
      yield* Effect.sleep(prng.pick([0, prng.between(1, 8), prng.between(1, 20_000)]))
      if (prng.chance(0.1)) die("a process dies while its session closes", self.isClosing)
      else
        situations.note(
          `a request comes ${self.isClosing ? "while the session closes" : "after the session has closed"}`
        )
    }
  }).pipe(Effect.scoped)
  const { run } = yield* FarStore.openProcess(FarStore.remote(server))
  yield* Effect.forkScoped(run(onCall(Store)))
  yield* Effect.replicateEffect(runProcess, 4, { concurrency: "unbounded" })
  yield* Effect.sleep("1 minute")
  for (const start of [...Object.values(prefixes), shared.modeLocks])
    expect(server.sync!.range({ start, end: prefixEnd(start) })).toEqual([])
  yield* run(lock.withLock(Effect.void))
}, Effect.scoped)

it("locks stay exclusive while idle sessions close and reopen", async () => {
  const first = chooseSeed()
  for (let seed = first; seed < first + scale(10, 500); seed++) {
    const played = Effect.provideService(play(new Prng(seed)), References.MinimumLogLevel, "None")
    await new Sim({ seed, idleIterations: 1 }).run(Effect.timeout(played, "1 hour")).catch((cause: unknown) => {
      throw new Error(`Replay: WEFT_SEED=${seed} npx vitest run locks/idleSessions`, { cause })
    })
  }
  situations.assertAllReached()
})
