/**
 * Tests that a tenant refuses `declareSchedules`, and tests the recipe that docs/guide/tenants.md gives instead: one
 * schedule in the shared store adds a job for each tenant.
 */
import { Deferred, Effect, Layer, Schema, Scope, Stream } from "effect"
import { Activity, Workflow } from "effect/workflow"
import { expect, it } from "vitest"
import { isNoSuchTenant } from "../../src/backend/errors.ts"
import { DJobs, DList, DSet, Tx } from "../../src/index.ts"
import * as WeftWorkflow from "../../src/work/workflows/WeftWorkflow.ts"
import { mails } from "../support/tenantSuite.ts"
import { type Process, Shared, simulate } from "./Fleet.ts"

const declare = (...ids: Array<string>) => {
  const schedules = ids.map((id) => ({ id, times: "1 day" as const, value: "" }))
  return Effect.scoped(mails.declareSchedules(schedules, { name: "shop" }))
}

it("in a tenant, `declareSchedules` accepts only an empty list, which ends the earlier schedules immediately", () =>
  simulate(
    Effect.fnUntraced(function* (fleet) {
      const { run, Orgs, use } = yield* fleet.start()
      // Outside a tenant, the empty list would now count as a rollback, and take effect only after a wait.
      yield* fleet.directly("a")(Effect.all([declare(), declare("daily")]))
      yield* run(Orgs.adopt("a"))
      for (const refused of [use("a", declare("daily")), fleet.directly("a")(declare("new"))])
        expect(String(yield* Effect.exit(refused))).toContain("Declare one schedule in the shared store")
      yield* use("a", Effect.all([mails.repeat("own", "1 day", ""), declare()]))
      expect(yield* use("a", mails.schedules())).toMatchObject([{ id: "own" }])
    })
  ))

it("`declareSchedules([])` logs nothing if its scope outlives the tenant", () =>
  simulate(
    Effect.fnUntraced(function* (fleet) {
      const { create, use } = yield* fleet.start()
      yield* create("a")
      yield* use("a", Scope.provide(mails.declareSchedules([], { name: "shop" }), yield* Effect.scope))
      yield* Effect.sleep("10 minutes")
      expect(fleet.logs).toEqual([])
    })
  ))

it("a tenant whose queue is paused wakes when its schedule is due, if the last job has expired by then", () =>
  simulate(
    Effect.fnUntraced(function* (fleet) {
      const { create, use } = yield* fleet.start({
        layer: () => Layer.effectDiscard(Effect.forkScoped(mails.worker(() => Effect.void)))
      })
      yield* create("a")
      yield* use("a", Effect.all([mails.pause, mails.repeat("own", "1 minute", "", { startWithin: "30 seconds" })]))
      yield* Effect.sleep("190 seconds")
      expect(yield* fleet.directly("a")(mails.counts)).toMatchObject({ dead: 2, waiting: 1 })
    })
  ))

const periods = DJobs.make("periods", { value: Schema.Null, store: Shared })
const bills = DJobs.make("bills", {
  value: Schema.Struct({ name: Schema.String, period: Schema.Finite }),
  store: Shared
})
const billed = DSet.make("billed", { value: Schema.Finite })
const invoices = DList.make("invoices", { value: Schema.Finite })

const Dunning = Workflow.make("Dunning", {
  payload: { period: Schema.Finite },
  idempotencyKey: ({ period }) => `${period}`
})

/** The recipe of docs/guide/tenants.md. It calls `reach` between its steps, where a test can kill the process. */
const billing = (
  { Orgs }: Process,
  reach: (point: string) => Effect.Effect<unknown>,
  work: (period: number) => Effect.Effect<unknown, unknown, any> = (period) => invoices.append(period)
) => {
  const addBills = periods.worker((_, run) =>
    Stream.runForEach(Orgs.names, (name) => {
      const period = run.scheduledMillis!
      return Effect.andThen(bills.add({ name, period }, { id: `${name}/${period}` }), reach(`added ${name}`))
    })
  )
  const bill = bills.worker(({ name, period }) =>
    reach(`began ${name}`).pipe(
      Effect.andThen(Tx.transact(Effect.when(work(period), billed.add(period)))),
      Effect.provide(Layer.provideMerge(WeftWorkflow.layer(), Orgs.store(name))),
      Effect.andThen(reach(`committed ${name}`)),
      Effect.andThen(Orgs.wake(name)),
      Effect.catchIf(isNoSuchTenant, () => Effect.void),
      Effect.andThen(reach(`billed ${name}`))
    )
  )
  const schedule = periods.declareSchedules([{ id: "bill", times: "1 minute", value: null }], { name: "shop" })
  return Effect.scoped(Effect.all([schedule, addBills, bill], { concurrency: "unbounded" }))
}

it.each(["added b", "began b", "billed b"])("the recipe bills each period once, despite a kill at: %s", (killAt) =>
  simulate(
    Effect.fnUntraced(function* (fleet) {
      const [first, second] = [yield* fleet.start(), yield* fleet.start({ layer: () => Layer.empty, maxWoken: 0 })]
      yield* first.create("a", "b", "leaves")
      const reached = yield* Deferred.make<void>()
      const hang = Effect.andThen(Deferred.succeed(reached, undefined), Effect.never)
      yield* Effect.forkDetach(first.run(billing(first, (point) => (point === killAt ? hang : Effect.void))))
      yield* Effect.all([Deferred.await(reached), Effect.sleep("1 second"), first.kill])
      const remove = Effect.orDie(second.run(second.Orgs.remove("leaves")))
      yield* Effect.forkScoped(
        second.run(billing(second, (point) => (point === "began leaves" ? remove : Effect.void)))
      )
      yield* Effect.all([Effect.sleep("50 seconds"), second.create("new"), Effect.sleep("20 seconds")])
      const found = yield* Effect.forEach(["a", "b", "new"], (name) => fleet.directly(name)(invoices.values()))
      expect(found.map((all) => all.map((period) => new Date(period).getUTCMinutes()))).toEqual([[1, 2], [1, 2], [2]])
      expect(yield* second.run(bills.counts)).toMatchObject({ waiting: 0, active: 0, delayed: 0, dead: 0 })
      expect(second.seen.openings).toEqual([])
    })
  )
)

it.each([
  ["jobs", () => mails.add("")],
  ["workflows", (period: number) => Dunning.execute({ period }, { discard: true })]
])("the %s that the recipe starts obey maxBusy, and run despite a kill before `wake`", (_, work) =>
  simulate((fleet) =>
    Effect.gen(function* () {
      const runs = { active: 0, most: 0, done: 0 }
      const run = Effect.gen(function* () {
        runs.most = Math.max(runs.most, ++runs.active)
        yield* Effect.sleep("8 seconds")
        runs.active--
        runs.done++
      })
      const dunning = Dunning.toLayer(() => Activity.make({ name: "remind", execute: run }))
      const application = Layer.merge(Layer.effectDiscard(Effect.forkScoped(mails.worker(() => run))), dunning)
      const layer = () => Layer.provide(application, WeftWorkflow.layer())
      const [first, second] = [yield* fleet.start(), yield* fleet.start({ layer, maxBusy: 2 })]
      yield* first.create(..."abcde")
      const reached = yield* Deferred.make<void>()
      const hang = Effect.andThen(Deferred.succeed(reached, undefined), Effect.never)
      yield* Effect.forkDetach(
        first.run(billing(first, (point) => (point === "committed a" ? hang : Effect.void), work))
      )
      yield* Effect.all([Deferred.await(reached), Effect.sleep("1 second"), first.kill])
      yield* Effect.forkScoped(second.run(billing(second, () => Effect.void, work)))
      yield* Effect.sleep("55 seconds")
      expect(runs).toEqual({ active: 0, most: 2, done: 5 })
    })
  )
)
