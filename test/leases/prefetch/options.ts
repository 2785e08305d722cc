/** Rows like those of `table.ts`, for the option `prefetch` and for all else that turns prefetching off. */
import { AsyncLocalStorage } from "node:async_hooks"
import { Effect, Exit } from "effect"
import { RpcClient } from "effect/rpc"
import { Store } from "@weft/domain"
import { LocalWork, localWork } from "../../../packages/domain/src/data/leases/LocalWork.ts"
import { SharedPermits } from "../../../packages/domain/src/work/jobs/worker/SharedPermits.ts"
import { type Body, count } from "./Backlog.ts"
import { all, notJobs, onlyItems, onlyJobs, onlyLocalJobs, type Row } from "./rows.ts"

interface Off {
  readonly collection?: object
  readonly work?: object
  readonly worker?: object
  readonly body?: Body
}

/** The other rows show that such a backlog is prefetched without these options. */
const off = ({ body, collection = {}, work, worker }: Off, differences: Row["differences"] = []): Row => ({
  options: () => collection,
  *play(backlog) {
    yield* backlog.put(50, () => work)
    let held = 0
    backlog.work((...args) => {
      held = Math.max(held, backlog.held)
      return body?.(...args)
    }, worker)
    yield* backlog.settle()
    return { held, starts: backlog.starts.length }
  },
  expected: { held: 0, starts: 50 },
  differences
})

const tenant = new AsyncLocalStorage<string>()

/** Each handler enters a context before its first wait, and another after it. */
const ownContext = (options: object): Row => ({
  *play(backlog) {
    yield* backlog.put()
    const seen = new Set<string | undefined>()
    const enter = (name: string) => Effect.sync(() => tenant.enterWith(name))
    const handler = (work: unknown) =>
      backlog.handler(() => {
        seen.add(tenant.getStore())
        return Effect.all([enter("before"), Effect.sleep(0.1), enter("after")])
      }, work)
    backlog.site.start(({ work }) =>
      Effect.andThen(Effect.delay(enter("worker"), 1), backlog.site.kind.worker(work, handler(work), options))
    )
    yield* backlog.settle()
    return { seen: [...seen], starts: backlog.starts.length }
  },
  expected: { seen: ["worker"], starts: count }
})

export const options: Record<string, Row> = {
  "a prefetched handler inherits no async context of the one before": ownContext({}),
  "nor does one that is not prefetched": ownContext({ prefetch: 0, concurrency: 3 }),

  "a distant worker gives nothing back": {
    *play(backlog) {
      yield* backlog.put()
      backlog.site.storeMillis = 30
      let [most, returns] = [0, 0]
      backlog.site.afterCommit = Effect.sync(() => {
        // Nothing is prefetched before that.
        if (backlog.starts.length < 16) return
        const taken = count - backlog.waiting
        if (taken < most) returns++
        most = Math.max(most, taken)
      })
      backlog.work()
      yield* backlog.settle(1_000)
      return { returns, runs: backlog.runs(), hasPrefetched: backlog.starts.some(({ isPrompt }) => isPrompt) }
    },
    expected: { returns: 0, runs: all, hasPrefetched: true }
  },

  "nothing is held with `prefetch: 0`": off({ worker: { prefetch: 0 } }),
  "nothing is held for handlers of 6 ms": off({ body: () => Effect.sleep(6) }),
  "nothing is held with `maxActive`": off({ collection: { maxActive: 50 } }, onlyJobs),
  "nothing is held with a priority": off({ work: { priority: 1 } }, onlyJobs),
  "nothing is held with `maxDeliveries`": off({ collection: { maxDeliveries: 36 } }, notJobs),
  "nothing is held with `redeliverAfter: 0`": off({ collection: { redeliverAfter: 0 } }, notJobs),
  "nothing is held in a priority queue": off({ collection: { first: "lowest" } }, onlyItems),
  "nothing is held in a sliding queue": off({ collection: { capacity: 500, strategy: "sliding" } }, onlyItems),
  "nothing is held with the permits of partitions": off({ worker: { permits: new SharedPermits(50) } }, onlyLocalJobs),

  "nothing is held in a tenant's store": {
    *play(backlog) {
      const { site } = backlog
      yield* backlog.put(50)
      let held = 0
      const handler = backlog.handler(() => void (held = Math.max(held, backlog.held)), site.work)
      const asTenant = Store.useSync(({ engine }) => localWork.set(engine, new LocalWork()))
      site.start(({ work }) => Effect.andThen(asTenant, site.kind.worker(work, handler)))
      yield* backlog.settle()
      return { held, starts: backlog.starts.length }
    },
    expected: { held: 0, starts: 50 },
    differences: [{ where: { side: "remote" }, because: "a client opens no tenant", gives: "does not apply" }]
  },

  "nothing is held in memory, where there is no round trip to save": {
    *play(backlog) {
      const { kind, work } = backlog.site
      yield* backlog.put(50)
      let held = 0
      const handler = backlog.handler(() => void (held = Math.max(held, backlog.held)), work)
      yield* Effect.forkChild(backlog.atOnce(kind.worker(work, handler)))
      yield* backlog.settle()
      return { held, starts: backlog.starts.length }
    },
    expected: { held: 0, starts: 50 },
    differences: [{ where: { side: "remote" }, because: "a client is never in memory", gives: "does not apply" }]
  },

  "nothing is held for a client's worker with headers of its own": {
    *play(backlog) {
      const { site } = backlog
      yield* backlog.put(50)
      site.start(({ work }) =>
        RpcClient.withHeaders(
          site.kind.worker(
            work,
            backlog.handler(() => undefined, work)
          ),
          { a: "b" }
        )
      )
      yield* backlog.settle()
      return { prompt: backlog.starts.filter(({ isPrompt }) => isPrompt), starts: backlog.starts.length }
    },
    expected: { prompt: [], starts: 50 },
    differences: [{ where: { side: "local" }, because: "only calls have headers", gives: "does not apply" }]
  },

  "nothing is held for a batch worker": {
    *play(backlog) {
      yield* backlog.put(80)
      let [handled, held] = [0, 0]
      const handler = (jobs: ReadonlyArray<unknown>) =>
        Effect.sync(() => {
          handled += jobs.length
          held = Math.max(held, backlog.held - handled)
          return jobs.map(() => Exit.void)
        })
      backlog.site.start(({ work }) => work.batchWorker(handler, { size: 2, wait: 0 }))
      yield* Effect.sleep("2 seconds")
      return { handled, isWithin: held <= 2 }
    },
    expected: { handled: 80, isWithin: true },
    differences: onlyJobs
  },

  "work that trickles in costs no more commits than with `prefetch: 0`": {
    *play(backlog) {
      let commits = 0
      backlog.site.afterCommit = Effect.sync(() => void commits++)
      const commitsWith = Effect.fnUntraced(function* (prefetch: number | undefined) {
        const { stop } = backlog.work(undefined, { prefetch })
        for (let i = 0; i < 38; i++) {
          if (i === 30) commits = 0
          yield* Effect.andThen(backlog.put(1), Effect.sleep(25))
        }
        return yield* Effect.as(stop, commits)
      })
      const without = yield* commitsWith(0)
      return { more: Math.max(0, (yield* commitsWith(undefined)) - without), runs: backlog.runs() }
    },
    expected: { more: 0, runs: "0-75" }
  },

  "a worker holds no more than `prefetch`": {
    *play(backlog) {
      yield* backlog.put(60)
      let held = 0
      backlog.work(() => void (held = Math.max(held, backlog.held)), { prefetch: 6 })
      yield* backlog.settle()
      return { isWithin: held > 1 && held <= 6, runs: backlog.runs() }
    },
    expected: { isWithin: true, runs: "0-59" }
  },

  "a worker refuses an invalid `prefetch`": {
    *play(backlog) {
      const errors: Array<unknown> = []
      for (const prefetch of [-1, 1.5, NaN, "8", true])
        errors.push(yield* backlog.work(undefined, { prefetch }).outcome())
      return { errors }
    },
    expected: { errors: Array(5).fill("InvalidInput") }
  }
}
