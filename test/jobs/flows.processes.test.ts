/**
 * Job groups and flows (parents with child jobs) survive workers that are killed: each result is recorded once, in the
 * order of its group, and each parent sees all its children. The short form runs 400 jobs with 3 kills,
 * `WEFT_SCALE=full` 100,000 jobs in 1,000 groups and 1,000 flows with 40 kills.
 */
import { type ChildProcess, fork } from "node:child_process"
import * as path from "node:path"
import { assert, it } from "@effect/vitest"
import { Effect, Schedule } from "effect"
import { Tx } from "@weft/domain"
import { chooseSeed, Prng } from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import { memoryDirectory } from "../../packages/backends/test/file/support.ts"
import { serverOf } from "../../packages/backends/test/redis/support.ts"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { withoutRedis } from "../../packages/backends/test/services/redis.ts"
import { faults, parts, storeAt, sums, totals, positions } from "./flowWorker.ts"

const seed = chooseSeed()
const [groups, flows, children, kills] = isFullScale ? [1_000, 1_000, 100, 40] : [40, 40, 10, 3]
const replay = `replay: WEFT_SEED=${seed}${isFullScale ? " WEFT_SCALE=full" : ""} npx vitest run test/jobs/flows.processes.test.ts`

const upTo = (length: number) => Array.from({ length }, (_, i) => i)

const partsOf = (flow: number) =>
  upTo(children).map((i) => ({
    group: (flow * children + i) % groups,
    position: Math.floor((flow * children + i) / groups)
  }))

const addFlow = Tx.fn("addFlow")(function* (flow: number) {
  const added = yield* parts.addMany(partsOf(flow).map((value) => ({ value, group: `g${value.group}` })))
  yield* sums.add(flow, { children: added.map(({ id }) => parts.ref(id)) })
})

const untilSummed = (least: number) =>
  Effect.repeat(totals.size, { schedule: Schedule.spaced(20), until: (size) => size >= least })

const scenario = (address: string) =>
  Effect.gen(function* () {
    const random = new Prng(seed)
    const start = () =>
      fork(path.join(import.meta.dirname, "flowWorker.ts"), [address], {
        stdio: ["ignore", "ignore", "inherit", "ipc"]
      })
    const running: Array<ChildProcess> = []
    yield* Effect.addFinalizer(() => Effect.sync(() => running.forEach((child) => child.kill("SIGKILL"))))
    yield* Effect.forEach(upTo(flows / 2), (flow) => addFlow(flow))
    running.push(...upTo(4).map(start))
    // The second half is added while the groups are already running.
    yield* Effect.forkScoped(Effect.forEach(upTo(flows / 2), (flow) => addFlow(flows / 2 + flow)))
    for (let kill = 1; kill <= kills; kill++) {
      yield* untilSummed(Math.ceil((flows * kill) / (kills + 2)))
      const one = random.below(running.length)
      running[one]!.kill("SIGKILL")
      running[one] = start()
    }
    yield* untilSummed(flows)
    assert.deepStrictEqual(yield* faults.entries({ limit: 10 }), [], replay)
    assert.deepStrictEqual(yield* positions.values(), Array(groups).fill((flows * children) / groups), replay)
    const expected = upTo(flows).map((flow) => [
      partsOf(flow).reduce((sum, { group, position }) => sum + group + position, 0)
    ])
    assert.deepStrictEqual(yield* totals.values(), expected, replay)
    const left = [yield* parts.counts, yield* sums.counts].flatMap((counts) => Object.values(counts))
    assert.deepStrictEqual(left.filter(Boolean), [], replay)
  }).pipe(Effect.scoped, Effect.provide(storeAt(address)))

const title = `${flows * children} jobs in ${groups} groups and ${flows} flows commit once despite ${kills} kills`
const timeout = isFullScale ? 3_600_000 : 300_000

it.live(
  `on a file: ${title}`,
  () => Effect.scoped(Effect.flatMap(memoryDirectory, (folder) => scenario(`file:${path.join(folder, "jobs.weft")}`))),
  timeout
)

describeUnless(withoutRedis(), "on Redis", () => {
  it.live(title, () => Effect.scoped(Effect.flatMap(serverOf(), ({ url }) => scenario(url))), timeout)
})
