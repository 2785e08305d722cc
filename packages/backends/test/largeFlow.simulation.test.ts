/** The guide allows a parent 10,000 children. Such a flow must fit into one commit, under the default limits of every store. */
import { Effect, Schema } from "effect"
import { expect, it } from "vitest"
import { DJobs, Store, Tx } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { defaultLimits as ceph } from "../src/internal/ceph/defaultLimits.ts"
import { defaultLimits as postgres } from "../src/internal/postgres/defaultLimits.ts"
import { defaultLimits as raft } from "../src/internal/raft/defaultLimits.ts"
import { defaultLimits as redis } from "../src/internal/redis/defaultLimits.ts"

const jobs = DJobs.make("jobs", { value: Schema.Int })
const all = [ceph, postgres, raft, redis]
const lowest = Object.fromEntries(
  all
    .flatMap((limits) => Object.entries(limits))
    // Of two entries with the same name, the later one counts.
    .toSorted(([, a], [, b]) => b - a)
)

it("10,000 children with ids and groups are added with their parent, which can be removed", () =>
  Effect.gen(function* () {
    const given = Array.from({ length: 10_000 }, (_, value) => ({ value, id: `child ${value}`, group: `${value}` }))
    const addFlow = Effect.flatMap(jobs.addMany(given), (added) =>
      jobs.add(0, { children: added.map(({ id }) => jobs.ref(id)) })
    )
    const parent = yield* Tx.transact(addFlow)
    expect(yield* jobs.childrenOf(jobs.ref(parent))).toHaveLength(10_000)
    expect(yield* jobs.remove(parent)).toBe(true)
  }).pipe(Effect.provide(Store.layer(MemoryBackend.layer({ limits: lowest }))), Effect.runPromise))
