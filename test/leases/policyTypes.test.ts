/** The types of a worker's `retry` and `onDead`, for each kind of work, local and remote. */
// @effect-diagnostics missingEffectError:off
import { Context, Data, Effect, Exit, Schedule, Schema } from "effect"
import { expectTypeOf, it } from "vitest"
import { DJobs, DQueue, DTopic, type Store, Tx } from "@weft/domain"
import { Collections } from "@weft/server"
import { LocalTupleSpace, StoreTupleSpace } from "@weft/tuplespace"
import { any } from "@weft/tuplespace/TupleSpace"
import type { Remote } from "../../packages/server/src/client/Remote.ts"

class Http extends Data.TaggedError("Http")<{ readonly status: number }> {}
class Policy extends Context.Service<Policy, Schedule.Schedule<unknown, Http>>()("Policy") {}
class Limits extends Context.Service<Limits, boolean>()("Limits") {}
class Alerts extends Context.Service<Alerts, (text: string) => Effect.Effect<void>>()("Alerts") {}

const tuple = Schema.Tuple([Schema.String])
const jobs = DJobs.make("jobs", { value: Schema.String })
const items = DQueue.make("items", { value: Schema.String })
const space = StoreTupleSpace.make("space", { tuple })
const news = DTopic.make("news", { value: Schema.String })
const remote = Collections.remote({ jobs, items, space, news })

const send = (_: unknown): Effect.Effect<void, Http> => Effect.void
const servicesOf = <R>(_: Effect.Effect<unknown, unknown, R>) => expectTypeOf<[R]>()
const limited = Schedule.while(Schedule.forever, () => Effect.service(Limits))
const all = {
  retry: () => Effect.map(Policy, (policy) => Schedule.max([policy, limited])),
  onDead: () => Alerts.use((alert) => alert("dead"))
}
type All = Policy | Limits | Alerts

it("a worker needs the services of its options, and no others", () => {
  servicesOf(jobs.worker(send, all)).toEqualTypeOf<[Store | All]>()
  servicesOf(jobs.batchWorker(() => Effect.as(send(0), []), { size: 1, retry: limited })).toEqualTypeOf<
    [Store | Limits]
  >()
  servicesOf(items.worker(send, all)).toEqualTypeOf<[Store | All]>()
  servicesOf(space.worker([any], send, all)).toEqualTypeOf<[Store | All]>()
  servicesOf(LocalTupleSpace.make("space", { tuple }).worker([any], send, all)).toEqualTypeOf<[All]>()
  servicesOf(Effect.flatMap(news.subscribe("a"), ({ worker }) => worker(send, all))).toEqualTypeOf<[Store | All]>()
  servicesOf(remote.jobs.worker(send, all)).toEqualTypeOf<[Remote | All]>()
  servicesOf(remote.items.worker(send, all)).toEqualTypeOf<[Remote | All]>()
  servicesOf(remote.space.worker([any], send, all)).toEqualTypeOf<[Remote | All]>()
  servicesOf(Effect.flatMap(remote.news.subscribe("a"), (it) => it.worker(send, all))).toEqualTypeOf<[Remote | All]>()
  servicesOf(Effect.all([jobs.worker(send), items.worker(send, { grace: 0 })])).toEqualTypeOf<[Store]>()
  servicesOf(jobs.worker(send, { onDead: () => Tx.onCommit(Effect.void) })).toEqualTypeOf<[Store]>()
})

it("the Schedule gets the handler's error, and the functions get the value", () => {
  const isHttp = (input: Http) => input.status >= 500
  const workers = [
    jobs.worker((url) => send(url), {
      retry: (url, { $, id }) =>
        $(Schedule.recurs(url.length + id.length)).pipe(Schedule.while(({ input }) => isHttp(input))),
      onDead: (url, { attempts, failure }) => items.offer(`${url.trim()} ${attempts} ${failure}`)
    }),
    remote.items.worker((url) => send(url), {
      retry: (_, { $ }) => Effect.map(Limits, () => Schedule.while($(Schedule.forever), ({ input }) => isHttp(input)))
    }),
    jobs.batchWorker((batch) => Effect.succeed(batch.map(() => Exit.fail(new Http({ status: 500 })))), {
      size: 2,
      retry: (_, { $ }) => Schedule.while($(Schedule.forever), ({ input }) => isHttp(input))
    }),
    items.worker((url) => send(url), { retry: Schedule.setInputType<Http>()(Schedule.forever) }),
    space.worker([any], send, {
      retry: ([text]) => Schedule.recurs(text.length),
      onDead: ([text]) => items.offer(text)
    }),
    jobs.worker((url) => Effect.log(url), { retry: () => Policy }),
    jobs.worker((url) => send(url), { retry: () => Policy }),
    jobs.worker((url) => send(url), { retry: Schedule.recurs(3) }),
    jobs.batchWorker((batch) => Effect.forEach(batch, (job) => Effect.exit(send(job))), {
      size: 2,
      retry: () => Policy
    }),
    jobs.batchWorker((batch) => Effect.as(send(batch), []), { size: 2, retry: () => Policy }),
    // @ts-expect-error The Schedule does not take all errors of the handler.
    jobs.worker((url) => Effect.andThen(send(url), Effect.fail("another")), { retry: () => Policy }),
    jobs.batchWorker((batch) => Effect.succeed(batch.map(() => Exit.fail("another"))), {
      size: 2,
      // @ts-expect-error The same for the error of one job.
      retry: () => Policy
    }),
    // @ts-expect-error The handler's error is no string.
    items.worker(send, { retry: Schedule.while(Schedule.forever, ({ input }: { input: string }) => input === "") })
  ]
  expectTypeOf(workers).toBeArray()
})
