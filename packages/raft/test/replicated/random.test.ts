/**
 * Sends random commands to replicated objects while leaders change, and compares the results with a plain JavaScript
 * model. Prints the seed of a failure.
 */
import { assert, describe, it } from "@effect/vitest"
import { Effect, Equal, Option, Schema } from "effect"
import { nextRandom, makeRandom } from "../../src/core/Random.ts"
import { LocalNetwork } from "../../src/LocalNetwork.ts"
import * as Objects from "../../src/Objects.ts"
import type { RaftError } from "../../src/RaftError.ts"
import { startThree } from "../support/objects.ts"
import { seed } from "../support/seed.ts"
import { isFullScale } from "../support/scale.ts"

const replay = `replay: WEFT_SEED=${seed} npx vitest run packages/raft/test/replicated/random.test.ts`
const scale = isFullScale ? 50 : 1

const objects = {
  dict: Objects.dict(Schema.Number, Schema.Number),
  list: Objects.list(Schema.Number),
  queue: Objects.queue(Schema.Number, { maxSize: 3 }),
  sorted: Objects.priorityQueue(Schema.Number),
  set: Objects.set(Schema.Number)
}

const start = (transport: LocalNetwork) =>
  // Few entries per snapshot, so that nodes that were partitioned need one.
  startThree(objects, { transport, limits: { snapshotEntries: 20, keepEntries: 5, requestTicks: 10 } })

type Handles = Effect.Success<ReturnType<typeof start>>[number]["objects"]

/** The same objects without Raft, Schema and persistent structures. */
class Model {
  dict = new Map<number, number>()
  list: Array<number> = []
  queue: Array<number> = []
  sorted: Array<number> = []
  set = new Set<number>()
}

interface Step {
  readonly name: string
  readonly call: (handles: Handles) => Effect.Effect<unknown, Objects.NotFound | RaftError>
  /** `undefined` from a command that fails with `NotFound`. */
  readonly expected: (model: Model) => unknown
}

/** The first element, removed. */
const shifted = (items: Array<number>): Option.Option<number> => Option.fromUndefinedOr(items.shift())

const steps = (pick: (below: number) => number): ReadonlyArray<Step> => {
  const [key, value] = [pick(5), pick(10)]
  return [
    {
      name: `dict.set ${key} ${value}`,
      call: ({ dict }) => dict.set({ key, value }),
      expected: ({ dict }) => void dict.set(key, value)
    },
    {
      name: `dict.setdefault ${key} ${value}`,
      call: ({ dict }) => dict.setdefault({ key, value }),
      expected: ({ dict }) => dict.set(key, dict.get(key) ?? value).get(key)
    },
    {
      name: `dict.pop ${key}`,
      call: ({ dict }) => dict.pop(key),
      expected: ({ dict }) => {
        const popped = Option.fromUndefinedOr(dict.get(key))
        dict.delete(key)
        return popped
      }
    },
    {
      name: `list.insert ${key} ${value}`,
      call: ({ list }) => list.insert({ index: key, value }),
      expected: ({ list }) => void list.splice(key, 0, value)
    },
    {
      name: `list.pop ${key}`,
      call: ({ list }) => list.pop(key),
      expected: ({ list }) => list.splice(key, 1)[0]
    },
    {
      name: "list.sort",
      call: ({ list }) => list.sort({ reverse: true }),
      expected: ({ list }) => void list.sort((a, b) => b - a)
    },
    {
      name: `queue.put ${value}`,
      call: ({ queue }) => queue.put(value),
      expected: ({ queue }) => queue.length < 3 && queue.push(value) > 0
    },
    { name: "queue.get", call: ({ queue }) => queue.get(), expected: ({ queue }) => shifted(queue) },
    {
      name: `sorted.put ${value}`,
      call: ({ sorted }) => sorted.put(value),
      expected: ({ sorted }) => sorted.push(value) > 0 && sorted.sort((a, b) => a - b).length > 0
    },
    { name: "sorted.get", call: ({ sorted }) => sorted.get(), expected: ({ sorted }) => shifted(sorted) },
    { name: `set.add ${value}`, call: ({ set }) => set.add(value), expected: ({ set }) => void set.add(value) },
    {
      name: "set.pop",
      call: ({ set }) => set.pop(),
      expected: ({ set }) => {
        for (const oldest of set) {
          set.delete(oldest)
          return oldest
        }
        return undefined
      }
    }
  ]
}

const contentsOf = (handles: Handles) =>
  Effect.map(
    Effect.all([
      handles.dict.read(),
      handles.list.read(),
      handles.queue.read(),
      handles.sorted.read(),
      handles.set.read()
    ]),
    ([dict, list, queue, sorted, set]) => [[...dict], list, [...queue.values()], sorted, [...set.keys()]]
  )

describe("random commands", () => {
  it.live("return what the model returns, and leave the same state on all nodes", () =>
    Effect.gen(function* () {
      const random = makeRandom(seed)
      const pick = (below: number): number => Math.floor(nextRandom(random) * below)
      const transport = new LocalNetwork()
      const nodes = yield* start(transport)
      const model = new Model()
      for (let at = 0; at < 300 * scale; at++) {
        if (pick(30) === 0) {
          // The leader is partitioned. It returns when another one is partitioned, or at the end.
          transport.isolated.clear()
          const leader = nodes[0]!.node.driver.raft.leader
          if (leader !== undefined) transport.isolated.add(leader)
        }
        const reachable = nodes.filter(({ node }) => !transport.isolated.has(node.id))
        const possible = steps(pick)
        const { call, expected, name } = possible[pick(possible.length)]!
        const result = yield* call(reachable[pick(reachable.length)]!.objects).pipe(
          Effect.catchTag("NotFound", () => Effect.undefined)
        )
        const wanted = expected(model)
        if (!Equal.equals(result, wanted)) assert.deepStrictEqual(result, wanted, `step ${at}, ${name}. ${replay}`)
      }
      transport.isolated.clear()
      const { dict, list, queue, set, sorted } = model
      for (const { objects } of nodes) {
        assert.deepStrictEqual(yield* contentsOf(objects), [[...dict], list, queue, sorted, [...set]], replay)
      }
    })
  )

  it.live("take effect exactly once, although responses are lost when leaders are partitioned", () =>
    Effect.gen(function* () {
      const transport = new LocalNetwork()
      const nodes = yield* startThree(
        { counter: Objects.counter },
        { transport, leaderWaitTimeout: 60_000, limits: { requestTicks: 10 } }
      )
      const total = 600 * scale
      let completed = 0
      const client = ({ objects }: (typeof nodes)[number]) =>
        Effect.gen(function* () {
          const results: Array<number> = []
          for (let at = 0; at < total / nodes.length / 10; at++) {
            results.push(yield* objects.counter.inc())
            completed++
          }
          return results
        })
      const disturb = Effect.gen(function* () {
        for (let round = 1; round <= 4; round++) {
          while (completed < (total / 5) * round) yield* Effect.sleep(5)
          const leader = nodes[0]!.node.driver.raft.leader
          if (leader === undefined) continue
          transport.isolated.add(leader)
          yield* Effect.sleep(500)
          transport.isolated.clear()
        }
      })
      const clients = nodes.flatMap((node) => Array.from({ length: 10 }, () => client(node)))
      const [results] = yield* Effect.all([Effect.all(clients, { concurrency: "unbounded" }), disturb], {
        concurrency: "unbounded"
      })
      const sorted = results.flat().sort((a, b) => a - b)
      assert.deepStrictEqual(
        sorted,
        Array.from({ length: total }, (_, at) => at + 1)
      )
    })
  )
})
