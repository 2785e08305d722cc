/**
 * A process of a bank with default settings: `bankWorker.ts NAME FILE`. It ends at the first error or wrong result.
 * Each process appends a byte to `FILE` for each acknowledged transfer, so every process knows which transfers a read
 * must see.
 */
import { strict as assert } from "node:assert"
import { appendFileSync, statSync } from "node:fs"
import { Effect, Layer, Logger, Option, Schema, Stream } from "effect"
import { ClusterSchema } from "effect/cluster"
import { Activity, DurableClock, Workflow } from "effect/workflow"
import { Backends } from "@weft/backends"
import { DCounter, DJobs, DMap, DTopic, Store, Tx } from "@weft/domain"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import * as Lock from "@weft/domain/Lock"

const Numbered = Schema.Struct({ sender: Schema.String, number: Schema.Int })

export const accountCount = 5_000
export const accounts = DMap.make("accounts", { key: Schema.Int, value: Schema.Int })
export const receipts = DJobs.make("receipts", { value: Numbered })
const news = DTopic.make("news", { value: Numbered })
/**
 * Holders of the lock read and write it in separate transactions. So it falls behind the counter `holds` if two holders
 * overlap and both commit.
 */
export const guarded = DMap.make("guarded", { key: Schema.Int, value: Schema.Int })

export const counters = {
  transfers: DCounter.make("transfers"),
  jobs: DCounter.make("jobs"),
  steps: DCounter.make("steps"),
  holds: DCounter.make("holds")
}

/** What this process has done and seen. The process reports it to its parent periodically. */
const state = { transfers: 0, workflows: 0, holds: 0, reads: 0, messages: 0, live: 0, hasStopped: false }
export type State = typeof state

const [sender = "", acknowledged = ""] = process.argv.slice(2)

const transfer = Effect.gen(function* () {
  const number = state.transfers + 1
  yield* Tx.transact(
    Effect.all([
      accounts.modify((number * 7_919) % accountCount, (balance) => balance - number),
      accounts.modify(number ** 2 % accountCount, (balance) => balance + number),
      counters.transfers.add(1),
      receipts.add({ sender, number }),
      news.publish({ sender, number })
    ])
  )
  appendFileSync(acknowledged, ".")
  state.transfers++
})

const read = Effect.gen(function* () {
  const least = statSync(acknowledged).size
  assert((yield* counters.transfers.get) >= least, "A read is stale")
  state.reads++
})

const hold = Effect.gen(function* () {
  const before = Option.getOrElse(yield* guarded.get(0), () => 0)
  yield* Effect.sleep(200)
  yield* Tx.transact(Effect.andThen(guarded.set(0, before + 1), counters.holds.add(1)))
  state.holds++
}).pipe(
  (self) => Lock.write("/vault").withLock(self),
  Effect.catchReason("LockError", "LockLost", () => Effect.void)
)

const Audit = Workflow.make("Audit", { payload: { id: Schema.String }, idempotencyKey: ({ id }) => id })

const step = (name: string) =>
  Activity.make({ name, execute: Effect.orDie(counters.steps.add(1)) }).annotate(ClusterSchema.WithTransaction, true)

const audits = Audit.toLayer(() =>
  Effect.all([step("open"), DurableClock.sleep({ name: "wait", duration: 1_000 }), step("close")], {
    discard: true
  })
)

const audit = Effect.gen(function* () {
  yield* Audit.execute({ id: `${sender} ${state.workflows}` })
  state.workflows++
})

const worker = receipts.worker(
  (_, run) => Effect.delay(Tx.transact(Effect.andThen(counters.jobs.add(1), run.complete())), 200),
  { concurrency: 8 }
)

const lastHeard = new Map<string, number>()

const listen = Stream.runForEach(news.messages({ from: "start" }), ({ value }) =>
  Effect.sync(() => {
    assert.equal(value.number, (lastHeard.get(value.sender) ?? 0) + 1, "A message is missing or repeated")
    lastHeard.set(value.sender, value.number)
    state.messages++
  })
)

const watch = Stream.runForEach(Tx.live(counters.transfers.get), (count) =>
  Effect.sync(() => {
    assert(count >= state.live, "A live query has gone back")
    state.live = count
  })
)

/** On a busy machine, the test may resume a killed mover later than calls wait for it. */
const isMoverLate = (error: unknown): boolean => String(error).includes("the mover has not handed it over")

if (process.argv[1] === import.meta.filename) {
  let isStopping = false
  process.on("disconnect", () => process.exit(0)).on("message", () => (isStopping = true))
  setInterval(() => process.send!(state), 100)
  const together = { concurrency: "unbounded" } as const
  const loop = <E, R>(self: Effect.Effect<void, E, R>) =>
    Effect.delay(self, 200).pipe(Effect.retry({ while: isMoverLate }), Effect.repeat({ until: () => isStopping }))
  const loops = Effect.all([loop(transfer), loop(read), loop(hold), loop(audit)], together)
  const services = audits.pipe(
    Layer.provideMerge(WeftWorkflow.layer()),
    Layer.provideMerge(Store.layer(Backends.layerConfig()))
  )
  await Effect.all([Effect.map(loops, () => (state.hasStopped = true)), worker, listen, watch], together).pipe(
    Effect.provide(services),
    Effect.provideService(Logger.LogToStderr, true),
    Effect.runPromise
  )
}
