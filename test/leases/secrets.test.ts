/** The secrets in a library's error reach neither the store, nor a logger, nor a tracer, wherever the handler runs. */
import { inspect } from "node:util"
import { Effect, Logger, Schedule, Schema, Tracer } from "effect"
import { describe, expect, it } from "vitest"
import { DJobs, DTopic, Store, Tx } from "@weft/domain"
import * as Sim from "@weft/domain/testing/Sim"
import { columns, Site } from "./Site.ts"

const secret = "made-up-5c1e07"
const thrown = { status: 503, config: { headers: { "X-Shop": secret } } }
const call = Effect.tryPromise(() => Promise.reject(thrown))

class Declined extends Schema.TaggedError<Declined>()("Declined", { invoice: Schema.String, cause: Schema.Defect() }) {}

/** Collects each cause that a logger or a tracer gets. */
const observer = () => {
  const seen: Array<unknown> = []
  const tracer = Tracer.make({
    span: (options) => {
      const span = new Tracer.NativeSpan(options)
      if (/^(process|batch) /.test(options.name)) seen.push(span)
      return span
    }
  })
  const logger = Logger.layer([Logger.make(({ cause, message }) => void seen.push(message, cause))])
  return {
    observed: <A, E, R>(self: Effect.Effect<A, E, R>) => Effect.provide(Effect.withTracer(self, tracer), logger),
    texts: () => seen.map((it) => inspect(it instanceof Tracer.NativeSpan ? it.status : it, { depth: 12 })).join()
  }
}

const expectNoSecret = (text: string) => {
  expect(text).not.toContain(secret)
  expect(text).toContain("503")
}

describe.each(columns.filter(({ way }) => way === "process"))("$kind, $side", (column) => {
  it("keeps the secret out of dead letters, logs and spans", async () => {
    const site = new Site(column, { maxDeliveries: 1 })
    const { observed, texts } = observer()
    const stored = await site.play(
      Effect.gen(function* () {
        yield* site.put("a")
        site.start(({ work }) => observed(site.kind.worker(work, () => Effect.die(thrown))))
        yield* Effect.sleep("1 second")
        return yield* site.run(site.kind.deadLetters(site.work))
      })
    )
    expectNoSecret(stored.join())
    expectNoSecret(texts())
  })
})

it.each(["local", "remote"] as const)("keeps the secret out of the typed error of a job, %s", async (side) => {
  const jobs = DJobs.make("work", { value: Schema.String, error: Declined, retry: Schedule.recurs(0) })
  const site = new Site({ kind: "jobs", way: "process", side }, {}, jobs)
  const [failure] = await site.play(
    Effect.gen(function* () {
      yield* site.run(jobs.add("a", { id: "a" }))
      yield* site.start(({ handle }) => handle(() => new Declined({ invoice: "i-47", cause: thrown }))).outcome()
      return yield* site.run(jobs.failures("a"))
    })
  )
  expectNoSecret(inspect(failure, { depth: null }))
  expect(failure!.error).toMatchObject({ value: { invoice: "i-47", cause: { status: 503 } } })
})

const value = Schema.Int
const batched = DJobs.make("batched", { value })
const hooked = DJobs.make("hooked", { value, onDead: () => Effect.die(thrown) })
const badRetry = DJobs.make("badRetry", { value, retry: Schedule.while(Schedule.forever, () => Effect.die(thrown)) })
const topic = DTopic.make("topic", { value })

const places: Record<string, Effect.Effect<unknown, unknown, Store>> = {
  "a batch": Effect.andThen(
    batched.add(1),
    batched.batchWorker(() => call, { size: 1 })
  ),
  onDead: Effect.andThen(
    hooked.add(1, { maxAttempts: 1 }),
    hooked.worker(() => Effect.fail("no"))
  ),
  "a retry schedule": Effect.andThen(
    badRetry.add(1),
    badRetry.worker(() => Effect.fail("no"))
  ),
  "a subscription": Effect.flatMap(topic.subscribe("s"), (subscription) =>
    Effect.andThen(
      topic.publish(1),
      subscription.worker(() => call)
    )
  ),
  "the retry schedule of a subscription": Effect.flatMap(topic.subscribe("s"), ({ worker }) =>
    Effect.andThen(
      topic.publish(1),
      worker(() => Effect.fail("no"), { retry: Schedule.while(Schedule.forever, () => Effect.die(thrown)) })
    )
  ),
  "a dead letter of a subscription": Effect.gen(function* () {
    const { deadLetters, worker } = yield* Effect.tap(topic.subscribe("s"), topic.publish(1))
    yield* Effect.timeoutOption(
      worker(() => call, { retry: Schedule.recurs(0) }),
      500
    )
    const [letter] = yield* deadLetters()
    expectNoSecret(letter!.failure!)
  }),
  onCommit: Tx.transact(Tx.onCommit(Effect.die(thrown)))
}

it.each(Object.entries(places))("keeps the secret out of the logs and spans of %s", async (_, program) => {
  const { observed, texts } = observer()
  await Sim.make().run(observed(Effect.provide(Effect.timeoutOption(program, "1 second"), Store.layerMemory)))
  expectNoSecret(texts())
})
