/**
 * Clients on three nodes use one replicated map while the leader is partitioned again and again. Their history must be
 * linearizable. With local reads it must not be, which shows that the test notices stale reads.
 */
import { assert, describe, it } from "@effect/vitest"
import { Effect, Schema } from "effect"
import { nextRandom, makeRandom } from "../../src/core/Random.ts"
import { LocalNetwork } from "../../src/LocalNetwork.ts"
import * as Objects from "../../src/Objects.ts"
import type { Consistency } from "../../src/Replicated.ts"
import { check, HistoryRecorder, map, type MapInput, type MapOutput } from "../../testing/Linearizability.ts"
import { startThree } from "../support/objects.ts"
import { seed } from "../support/seed.ts"
import { isFullScale } from "../support/scale.ts"

const replay = `replay: WEFT_SEED=${seed} npx vitest run packages/raft/test/replicated/history.test.ts`
const cuts = isFullScale ? 100 : 3
const clientsPerNode = 2

/** Runs clients whose reads rotate through these consistencies, and returns what they saw. */
const record = Effect.fnUntraced(function* (consistencies: ReadonlyArray<Consistency>) {
  const transport = new LocalNetwork()
  const nodes = yield* startThree(
    { map: Objects.dict(Schema.String, Schema.Int) },
    { transport, leaderWaitTimeout: 200, leaseDriftBound: 0.05, limits: { requestTicks: 10 } }
  )
  const recorder = new HistoryRecorder<MapInput, MapOutput>()
  const random = makeRandom(seed)
  let isOver = false
  let written = 0
  let acknowledged = 0

  const step = Effect.fnUntraced(function* (client: string, { map }: (typeof nodes)[number]["objects"]) {
    const key = "xyz".charAt(nextRandom(random) * 3)
    const value = nextRandom(random) < 0.5 ? ++written : undefined
    const id = recorder.call(client, value === undefined ? { op: "get", key } : { op: "set", key, value })
    const consistency = consistencies[id % consistencies.length]
    const result: Effect.Effect<MapOutput, unknown> =
      value === undefined
        ? Effect.map(map.read(consistency), (map) => map.get(key) ?? null)
        : Effect.map(map.set({ key, value }), () => {
            acknowledged++
            return null
          })
    yield* result.pipe(
      Effect.map((output) => recorder.ok(id, output)),
      // If a command was refused, it is treated like one without a response, which is a weaker claim.
      Effect.catch(() => Effect.sync(() => (value === undefined ? recorder.failed(id) : recorder.unknown(id))))
    )
    yield* Effect.sleep(5)
  })
  const clients = nodes.flatMap(({ node, objects }) =>
    Array.from({ length: clientsPerNode }, (_, at) =>
      Effect.gen(function* () {
        while (!isOver) yield* step(`${node.id}${at}`, objects)
      })
    )
  )
  const someWrites = Effect.suspend(() => {
    const before = acknowledged
    return Effect.repeat(Effect.sleep(5), { until: () => acknowledged >= before + 20 })
  })
  const disturb = Effect.gen(function* () {
    for (let cut = 0; cut < cuts; cut++) {
      yield* someWrites
      const leader = nodes.find(({ node }) => node.driver.raft.role === "leader")
      if (leader !== undefined) transport.isolated.add(leader.node.id)
      yield* someWrites
      // The node that was partitioned misses the last writes. Let its clients read.
      yield* Effect.sleep(200)
      transport.isolated.clear()
    }
    isOver = true
  })
  yield* Effect.all([...clients, disturb], { concurrency: "unbounded" })
  return recorder.history()
})

describe("the history of clients on three nodes", () => {
  it.live("is linearizable, with leased reads, too", () =>
    Effect.gen(function* () {
      const history = yield* record(["linearizable", "leased"])
      const verdict = check(map(), history)
      assert.strictEqual(verdict._tag, "Linearizable", `${"text" in verdict ? verdict.text : ""} ${replay}`)
    })
  )

  it.live("is not linearizable with local reads", () =>
    Effect.gen(function* () {
      assert.strictEqual(check(map(), yield* record(["local"]))._tag, "NotLinearizable", replay)
    })
  )
})
