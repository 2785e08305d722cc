/**
 * A slow transaction has read an entry as alive, and renews it after its expiry time. Meanwhile a writer's read skips
 * the expired entries. The renewal commits before any one of the writer's calls to the store, or after the last. Either
 * the writer sees the entry and the renewal succeeds, or both find it expired. The writer's "look" is its read of the
 * map's keys.
 *
 * `support/collections/expiryLaws.ts` has this law for each collection and store, but not for SQL transactions, or for
 * writers that remove expired entries in several commits.
 */
import { Array, Duration, Effect, Fiber, identity, Latch, Option, Schema } from "effect"
import { deepStrictEqual } from "node:assert"
import { it } from "vitest"
import type { Backend } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { prefixEnd } from "../../../src/core/keys/Key.ts"
import { encode } from "../../../src/core/keys/KeyCodec.ts"
import { DMap, Store, Tx } from "../../../src/index.ts"
import type { ExternalCommit } from "../../../src/stm/sql/ExternalCommit.ts"
import { transactExternally } from "../../../src/stm/sql/transactExternally.ts"
import { chooseSeed, Prng } from "../../../testing/Prng.ts"
import { Sim } from "../../../testing/Sim.ts"
import { farStore } from "../../stm/verify/support/farStore.ts"
import { scale } from "../../stm/verify/support/scale.ts"
import { Situations } from "../../support/Situations.ts"

const situations = new Situations([
  "the renewal comes between the writer's look and its commit",
  "the renewal comes between the writer's look and a removal in steps",
  "the renewal comes after a writer of the store",
  "the renewal comes after a writer of SQL"
])

const types = { key: Schema.Int, value: Schema.Int }
const holds = DMap.make("holds", types)
const others = DMap.make("others", types)
const requestWrites = 16

type Step = Effect.Effect<unknown, unknown, Store>

const external = { contextOfBranch: identity, contextAfterCommit: identity, isAfterCommit: () => false }

const writers = {
  "the store": (look: Step): Step => Tx.transact(Effect.andThen(look, others.set(0, 1))),
  // The engine never sees the SQL itself. The engine only hands its commit request to the owner of the SQL transaction.
  SQL: (look: Step): Step => {
    const attempt = Effect.fnUntraced(function* (commit: ExternalCommit) {
      const { backend } = commit.attempt.engine
      yield* commit.prepare(yield* look)
      yield* commit.commit((request) => Effect.map(backend.commit([request]), ([reply]) => reply!))
    })
    return transactExternally(attempt, Store, { external })
  }
}

const play = Effect.fnUntraced(function* (prng: Prng) {
  const server = MemoryBackend.make({ limits: { requestWrites } })
  const open = farStore(server)
  const start = encode(["holds", true])
  const countStored = () => server.sync!.range({ start, end: prefixEnd(start) }).length
  const count = prng.pick([1, 3, requestWrites + 2, requestWrites + 2])
  const [key, target] = [prng.below(count), prng.pick(["the store", "SQL"] as const)]
  // This process ends, and so removes nothing in the background.
  const fill = Effect.forEach(Array.range(0, count - 1), (each) => holds.set(each, 0, { timeToLive: 500 }))
  yield* Effect.scoped(Effect.flatMap(open(), ({ run }) => run(Effect.andThen(others.set(0, 0), fill))))

  const mayRenew = Latch.makeUnsafe()
  const renew = Effect.tap(holds.modify(key, identity, { timeToLive: Duration.infinity }), mayRenew.await)
  const renewing = yield* Effect.forkChild((yield* open()).run(Tx.transact(renew)))
  const commitRenewal = Effect.andThen(mayRenew.open, Effect.orDie(Fiber.join(renewing)))

  let seen: ReadonlyArray<number> | undefined
  let callsBeforeRenewal = Infinity
  const beforeCall = Effect.suspend(() => {
    if (callsBeforeRenewal-- !== 0) return Effect.void
    const where = count > requestWrites ? "a removal in steps" : "its commit"
    const isBetween = seen !== undefined && countStored() === count
    situations.note(`the renewal comes between the writer's look and ${where}`, isBetween)
    return commitRenewal
  })
  const wrap = (backend: Backend["Service"]): Backend["Service"] => ({
    ...backend,
    read: (request) => Effect.flatMap(beforeCall, () => backend.read(request)),
    commit: (requests) => Effect.flatMap(beforeCall, () => backend.commit(requests))
  })
  const writer = yield* open({ hasCache: prng.chance(0.5), wrap })
  yield* writer.run(Effect.all([others.get(0), holds.has(-1), Effect.sleep(600)]))
  callsBeforeRenewal = prng.below(6)
  yield* writer.run(writers[target](Effect.map(holds.keys(), (keys) => (seen = keys))))
  situations.note(`the renewal comes after a writer of ${target}`, callsBeforeRenewal >= 0)
  callsBeforeRenewal = Infinity

  const alive = Option.isSome(yield* commitRenewal) ? [key] : []
  deepStrictEqual([seen, yield* writer.run(holds.keys()), countStored()], [alive, alive, alive.length])
}, Effect.scoped)

it("a writer and a late renewal agree on whether an entry has expired", async () => {
  const first = chooseSeed()
  for (let seed = first; seed < first + scale(40, 5_000); seed++)
    await new Sim({ seed, idleIterations: 1 }).run(play(new Prng(seed))).catch((cause: unknown) => {
      throw new Error(`Replay: WEFT_SEED=${seed} npx vitest run lateRenewals`, { cause })
    })
  situations.assertAllReached()
})
