/**
 * Concurrent consumers of a queue in one process share commits (`GroupTake`), whatever their Schema, until its codec
 * turns out to be asynchronous.
 */
import * as Arr from "effect/Array"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as SchemaGetter from "effect/SchemaGetter"
import { describe, expect, it } from "vitest"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import { Sim } from "../../../testing/Sim.ts"
import { farStore } from "../../stm/verify/support/farStore.ts"
import { withDefault } from "../../support/schemas/schemaKinds.ts"

interface Mail {
  readonly n: number
  readonly plan: string
}

type Work<A> = Effect.Effect<A, unknown, Store>
type Consumer = (value: Schema.Codec<Mail, unknown>) => { add: (mail: Mail) => Work<unknown>; take: Work<Mail> }

const consumers: Readonly<Record<string, Consumer>> = {
  "queue.take": (value) => {
    const { offer, take } = DQueue.make("mails", { value })
    return { add: offer, take }
  },
  "queue.process": (value) => {
    const { offer, process } = DQueue.make("mails", { value })
    return { add: offer, take: process(Effect.succeed) }
  },
  "jobs.process": (value) => {
    const { add, process } = DJobs.make("mails", { value })
    const take = Effect.suspend(() => {
      let taken: Mail
      const handled = process((mail) => Effect.sync(() => void (taken = mail)))
      return Effect.map(handled, () => taken)
    })
    return { add, take }
  }
}

const Caller = Context.Reference("test/Caller", { defaultValue: () => "nobody" })

const [processes, fibers, rounds] = [3, 4, 5]
const numbers = Arr.makeBy(processes * fibers * rounds, (n) => n)

/** Checks that each mail is taken once. Returns who has taken which, and the number of calls of the store. */
const drain = (consumer: Consumer, value: Schema.Codec<Mail, unknown>) =>
  Effect.gen(function* () {
    const open = farStore()({
      hasCache: true,
      wrap: (backend) => ({ ...backend, capabilities: { ...backend.capabilities, reach: "network" } })
    })
    const { add } = consumer(value)
    yield* (yield* open).run(Effect.forEach(numbers, (n) => add(value.make({ n, plan: "paid" }))))
    const all = yield* Effect.replicateEffect(open, processes)
    const takers = all.flatMap(({ run }, process) => {
      const { take } = consumer(value)
      return Arr.makeBy(fibers, (fiber) => {
        const caller = `${process}.${fiber}`
        const takeOne = Effect.map(Effect.provideService(take, Caller, caller), (mail) => ({ ...mail, caller }))
        return run(Effect.replicateEffect(takeOne, rounds))
      })
    })
    // An item that is stranded returns only when its session ends.
    const taken = (yield* Effect.timeout(Effect.all(takers, { concurrency: "unbounded" }), "5 seconds")).flat()
    expect(taken.map(({ n }) => n).sort((a, b) => a - b)).toEqual(numbers)
    return { taken, calls: all.reduce((sum, { counts }) => sum + counts.calls, 0) }
  }).pipe(Effect.scoped, (program) => new Sim({ idleIterations: 1 }).run(program))

const Plain = Schema.Struct({ n: Schema.Int, plan: Schema.String })

class MailClass extends Schema.Class<MailClass>("Mail")({ n: Schema.Int, plan: withDefault }) {}

class WithJson extends Schema.Class<WithJson>("Mail")({ n: Schema.Int, plan: Schema.fromJsonString(Schema.String) }) {}

describe.for(Object.entries(consumers))("%s", ([, consumer]) => {
  it("makes as few store calls with a class, a default or JSON text as with a struct", async () => {
    const { calls } = await drain(consumer, Plain)
    for (const value of [MailClass, WithJson])
      expect((await drain(consumer, value)).calls).toBeLessThanOrEqual(1.1 * calls)
  })

  it.for([0, 2, 30])(
    "decodes with each caller's own services, if the codec is asynchronous from item %i on",
    async (first) => {
      const signed = (mail: Mail) => Effect.map(Effect.delay(Caller, 1), (plan) => ({ ...mail, plan }))
      const decode = SchemaGetter.transformEffect((mail: Mail) =>
        mail.n < first ? Effect.succeed(mail) : signed(mail)
      )
      const value = Plain.pipe(Schema.decodeTo(Plain, { decode, encode: SchemaGetter.passthrough() }))
      const { taken } = await drain(consumer, value)
      expect(taken.filter(({ caller, n, plan }) => n >= first && plan !== caller)).toEqual([])
      if (first > 0) return
      for (const own of Map.groupBy(taken, ({ caller }) => caller).values())
        expect(own).toEqual(own.toSorted((a, b) => a.n - b.n))
    }
  )
})
