/**
 * Tests how the command line, the dashboard and the metrics show and change workflow executions. `openShop` (`shop.ts`)
 * starts workers, and orders that reach the given states. The results of `json` begin with the exit code: 1 is an
 * error, 2 is "not found", and 3 means that there are problems.
 */
import * as path from "node:path"
import { Clock, Effect, Layer, Metric, Redacted } from "effect"
import { expect, it } from "vitest"
import * as FileBackend from "@weft/backends/FileBackend"
import { Backend } from "@weft/domain/Backend"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { executions } from "@weft/domain/test/workflows/support"
import { permissions } from "../../src/auth/Permissions.ts"
import { jobGauges } from "../../src/admin/jobGauges.ts"
import { runWeft } from "../support/runWeft.ts"
import { run, serve } from "../support/served.ts"
import { directory } from "../support/serveProcess.ts"
import { loggedIn, served } from "./servedDashboard.ts"
import { approve, openShop, Order, reaches, Refill, Return, stock } from "./shop.ts"

const queue = "workflow/runs/Order"
const token = Redacted.make("root")
const users = { ada: Redacted.make("ada") }

const orderStates = {
  small: "ended",
  large: "suspended",
  rare: "suspended",
  declined: "failed",
  outage: "stalled"
} as const

const weftAt = (environment: Readonly<Record<string, string>>) => {
  const text = (line: string) => Effect.promise(() => runWeft(environment)(...line.split(" ")))
  const json = (line: string) =>
    Effect.map(text(`${line} --json`), ({ exitCode, printed }) => [
      exitCode,
      ...printed.split("\n").flatMap((each) => (each ? [JSON.parse(each)] : []))
    ])
  return { text, json }
}

const inMemory = () => Layer.succeed(Backend, MemoryBackend.make())

const onFile = Effect.map(directory, (folder) => {
  const file = path.join(folder, "shop.weft")
  return { file, backend: FileBackend.layer({ path: file }), ...weftAt({ WEFT_STORE: `file:${file}` }) }
})

it("the command line lists executions by state, and shows their steps and why they have stopped", () =>
  run(
    Effect.gen(function* () {
      const { backend, json, text } = yield* onFile
      const { call, clock } = yield* openShop(backend, orderStates)
      expect(yield* json("workflow list")).toEqual([
        0,
        { name: "Order", ready: 0, running: 0, suspended: 2, stalled: 1, failed: 1, errors: { count: 0, among: 1 } },
        { name: "Shipment", ready: 0, running: 0, suspended: 0, stalled: 0, failed: 0, errors: { count: 0, among: 1 } }
      ])
      const [declined, outage] = [
        'The step "charge" has failed, caused by The card of declined was declined',
        expect.stringContaining("The ledger does not answer")
      ]
      expect(yield* json("workflow list Order")).toMatchObject([
        0,
        { state: "failed", payload: { order: "declined" }, failure: declined },
        { state: "stalled", payload: { order: "outage" }, failure: outage },
        {
          state: "suspended",
          waitsFor: [
            { kind: "signal", name: "approval" },
            { kind: "sleep", name: "limit" }
          ]
        },
        { state: "suspended", waitsFor: [{ kind: "data", name: "reserve" }] }
      ])
      // The table truncates a long failure, so the cause comes first.
      expect((yield* text("workflow list Order")).printed).toContain('was declined. The step "charge" has failed')
      expect((yield* text("workflow list Shipment")).errors).toContain("add --state ended")
      expect(yield* json("workflow list Order --state suspended --state ended --limit 1")).toHaveLength(2)
      expect(yield* json("problems")).toMatchObject([
        3,
        {
          list: "failed",
          level: "error",
          collection: queue,
          message: "1 failed execution",
          cause: "The card of declined was declined"
        },
        { list: "stalled", level: "warning", message: "1 stalled execution", cause: outage }
      ])
      expect((yield* text("workflow show Order declined")).printed).toMatch(
        /state +failed\n.*step +reserve +success\n.*charge +failure +The card.*charge \(attempt 2\) +failure.*The last run failed/s
      )
      const events = (order: string) =>
        Effect.map(json(`workflow show Order ${order}`), ([, { timeline }]) =>
          timeline.map(({ kind, name, outcome }: Record<string, string>) => `${kind} ${name}: ${outcome}`)
        )
      const paid = ["step reserve: success", "step charge: success"]
      expect(yield* events("rare")).toEqual(["data reserve: waiting"])
      expect(yield* events("large")).toEqual([...paid, "sleep limit: waiting", "signal approval: waiting"])
      yield* call(
        Effect.andThen(Effect.provideService(approve("large"), Clock.Clock, clock), reaches("large", "ended"))
      )
      // All of this has happened within one millisecond.
      const approved = ["sleep limit: none", "signal approval: success", "race decision: success"]
      const id = yield* Order.executionId({ order: "large" })
      expect(yield* events(id)).toEqual([...paid, ...approved, "child Shipment: success"])
      expect(yield* json("workflow list Order --state ended")).toContainEqual(
        expect.objectContaining({ id, outcome: "success", payload: { order: "large" } })
      )
      expect(yield* json("workflow show Shipment large")).toMatchObject([0, { parents: [{ workflow: "Order", id }] }])
      expect(yield* json("workflow show Order missing")).toEqual([2])
      expect((yield* text("workflow list Orders")).errors).toContain("Use one of Order, Shipment")
    })
  ))

it("through a server, interrupt and resume need the write permission, and resume --failed respects maxActive", () =>
  run(
    Effect.gen(function* () {
      const backend = inMemory()
      const declined = Array.from({ length: 12 }, (_, i) => `declined-${i}`)
      const orders = { ...orderStates, ...Object.fromEntries(declined.map((order) => [order, "failed" as const])) }
      const { bank, call, steps, stop } = yield* openShop(backend, orders, { maxActive: 2 })
      const { json, text } = weftAt({
        WEFT_STORE: `weft://127.0.0.1:${yield* serve({ token, users }, backend)}`,
        WEFT_TOKEN: "ada"
      })
      expect(yield* json("workflow show Order large")).toEqual([1])
      yield* call(permissions.set("ada", { read: ["workflow/*"] }))
      expect(yield* json("workflow show Order large")).toMatchObject([0, { state: "suspended" }])
      for (const line of [
        "interrupt Order large",
        "interrupt Order large --force",
        "resume Order outage",
        "resume Order --failed"
      ])
        expect((yield* text(`workflow ${line}`)).errors).toMatchSnapshot(line)

      yield* call(permissions.set("ada", { write: ["workflow/*"] }))
      expect(yield* json("workflow interrupt Order declined small")).toEqual([
        2,
        yield* Order.executionId({ order: "declined" })
      ])
      yield* call(reaches("declined", "ended"))
      expect(yield* steps("declined")).toEqual(["release 1", "reserve 1"])

      Object.assign(bank, { isFixed: true, peak: 0 })
      expect(yield* json("workflow resume Order")).toEqual([1])
      expect(yield* json("workflow resume Order --failed --error declined-7")).toEqual([0, 1])
      expect(yield* json("workflow resume Order --failed")).toEqual([0, 11])
      expect(yield* json("workflow resume Order outage")).toHaveLength(2)
      for (const order of [...declined, "outage"]) {
        yield* call(reaches(order, "ended"))
        expect(yield* steps(order)).toEqual(["reserve 1", "ship 1"])
      }
      expect(bank.peak).toBeLessThanOrEqual(2)
      expect(yield* json("problems")).toEqual([0])

      // An execution whose job an operator has removed is still there, and `--force` needs no worker.
      yield* stop
      yield* json(`job remove ${queue} ${yield* Order.executionId({ order: "large" })}`)
      expect(yield* json("workflow show Order large")).toMatchObject([0, { state: "failed" }])
      expect(yield* json("workflow interrupt Order large rare --force")).toMatchObject([
        0,
        { owed: expect.arrayContaining(['the step "reserve"']) },
        { owed: [] }
      ])
      const [, ended] = yield* json("workflow show Order large")
      expect([ended.outcome, ended.timeline.map(({ name }: { name: string }) => name)]).toEqual([
        "interrupted",
        ["reserve", "charge", "limit"]
      ])
      expect(yield* json("workflow list Order")).toEqual([0])
    })
  ))

it("resume of an execution that has not failed exits with 1, and says why", () =>
  run(
    Effect.gen(function* () {
      const { backend, text } = yield* onFile
      yield* openShop(backend, { large: "suspended" })
      expect(yield* text("workflow resume Order large")).toMatchObject({
        exitCode: 1,
        printed: "",
        errors: expect.stringContaining("was not resumed, because it has not failed")
      })
    })
  ))

it("resume --step accepts only the name of a step that has failed", () =>
  run(
    Effect.gen(function* () {
      const { backend, json, text } = yield* onFile
      const { bank, call } = yield* openShop(backend, { declined: "failed" })
      expect(yield* text("workflow resume Order declined --step reserve")).toMatchObject({ exitCode: 1 })
      expect(yield* json("workflow list Order")).toMatchObject([0, { state: "failed" }])
      bank.isFixed = true
      expect(yield* json("workflow resume Order declined --step charge")).toEqual([0, expect.any(String)])
      yield* call(reaches("declined", "ended"))
    })
  ))

it("resume --skip-backoff retries a step now", () =>
  run(
    Effect.gen(function* () {
      const { backend, json } = yield* onFile
      const { bank, call } = yield* openShop(backend, { "declined-hourly": "suspended" })
      const backoffs = [{ step: "charge", attempt: 1, error: "The card of declined-hourly was declined" }]
      expect(yield* json("workflow show Order declined-hourly")).toMatchObject([0, { backoffs }])
      bank.isFixed = true
      expect(yield* json("workflow resume Order --failed --skip-backoff")).toEqual([1])
      expect(yield* json("workflow resume Order declined-hourly --skip-backoff")).toEqual([0, expect.any(String)])
      yield* call(reaches("declined-hourly", "ended"))
    })
  ))

it("resume --keep-payload uses a child's stored payload if the replay computes a different payload", () =>
  run(
    Effect.gen(function* () {
      const { backend, json } = yield* onFile
      const { bank, call } = yield* openShop(backend, {})
      const orders = ["declined-1", "declined-2"]
      const allReach = (state: "failed" | "ended") =>
        Effect.forEach(orders, (order) => call(reaches(order, state, Refill)))
      for (const order of orders) yield* call(Refill.execute({ order }, { discard: true }))
      yield* allReach("failed")
      bank.isFixed = true
      yield* Effect.andThen(json("workflow resume Refill --failed"), allReach("failed"))
      expect(yield* json("workflow show Refill declined-1")).toMatchObject([0, { canKeepPayload: true }])
      expect(yield* json("workflow resume Refill declined-1 --keep-payload")).toEqual([0, expect.any(String)])
      expect(yield* json("workflow resume Refill --failed --keep-payload")).toEqual([0, 1])
      yield* allReach("ended")
    })
  ))

it("a resume without effect suggests a working command, and remove deletes only an ended execution", () =>
  run(
    Effect.gen(function* () {
      const { backend, file, json, text } = yield* onFile
      const { bank, call } = yield* openShop(backend, { "declined-alert": "failed" })
      bank.isFixed = true
      expect(yield* json("workflow resume Order --failed")).toEqual([1, 0])
      expect(yield* json("workflow remove Order declined-alert")).toEqual([1])
      const { errors } = yield* text("workflow resume Order declined-alert")
      const named = yield* weftAt({}).text(`workflow resume Order declined-alert --store file:${file}`)
      expect([errors, named.errors].map((it) => it.includes("Add the same --store"))).toEqual([false, true])
      expect(yield* text(/^ +weft (.*)$/m.exec(errors)![1]!)).toMatchObject({ exitCode: 0 })
      yield* call(reaches("declined-alert", "ended"))
      expect(yield* json("workflow remove Order declined-alert")).toEqual([0, expect.any(String)])
      expect(yield* json("workflow show Order declined-alert")).toEqual([2])
    })
  ))

it("problems reports a failed compensation, and after a resume reports the original defect", () =>
  run(
    Effect.gen(function* () {
      const { backend, json } = yield* onFile
      const { bank, call } = yield* openShop(backend, {})
      yield* call(Effect.andThen(Return.execute({ order: "A17" }, { discard: true }), reaches("A17", "failed", Return)))
      const detail = 'A compensation is not done. The step "refund" has failed'
      expect(yield* json("problems")).toMatchObject([
        3,
        { list: "failed", level: "error", cause: "The bank is closed", detail }
      ])
      bank.isFixed = true
      expect(yield* json("workflow resume Return --failed")).toEqual([0, 1])
      yield* call(reaches("A17", "ended", Return))
      expect(yield* json("workflow list Return --state ended")).toMatchObject([0, { outcome: "defect" }])
      expect((yield* json("problems")).slice(1)).toMatchObject([
        { message: "1 execution of the last 1 ended with a defect", cause: expect.stringContaining("no label") }
      ])
    })
  ))

it("the dashboard and the metrics show workflows apart from job queues, with paging and permissions", () =>
  run(
    Effect.gen(function* () {
      const backend = inMemory()
      const many = Object.fromEntries(Array.from({ length: 51 }, (_, i) => [`large-${i}`, "suspended" as const]))
      const { call } = yield* openShop(backend, { ...many, outage: "stalled", declined: "failed" })
      const page = yield* Layer.build(served({ token, users }, backend))
      const ada = yield* Effect.provideContext(loggedIn("ada"), page)
      const whyNot = <A, E>(call: Effect.Effect<A, E>) => Effect.map(Effect.flip(call), String)
      const show = ada["Admin.execution"]({ queue, id: "declined" })
      expect(yield* ada["Admin.status"]()).toMatchObject({ workflows: [], problems: [] })
      yield* call(permissions.set("ada", { read: [queue] }))
      expect(yield* whyNot(show)).toMatch(/Denied.*workflow\/(journal|results)/)
      yield* call(permissions.set("ada", { read: ["workflow/*"] }))
      expect(yield* ada["Admin.status"]()).toMatchObject({
        queues: [],
        workflows: [{ name: "Order", queue: { mayWrite: false }, counts: { suspended: 51, stalled: 1, failed: 1 } }]
      })
      expect((yield* ada["Admin.status"]()).collections).toEqual([])
      expect((yield* show)!.failure).toMatch(/^The card of declined was declined\n/)
      const first = yield* ada["Admin.executions"]({ queue, state: "suspended" })
      const second = yield* ada["Admin.executions"]({ queue, state: "suspended", cursor: first.next })
      expect([first.rows.length, second.rows.length, second.next]).toEqual([50, 1, undefined])
      expect(new Set([...first.rows, ...second.rows].map(({ id }) => id)).size).toBe(51)
      const { id } = (yield* show)!
      expect(yield* whyNot(ada["Admin.changeExecution"]({ queue, id, action: "abort" }))).toContain("may not write")
      expect(yield* whyNot(ada["Admin.resumeFailed"]({ queue }))).toContain("may not write")

      const gauges = yield* Effect.andThen(Effect.flatten(Effect.provide(jobGauges(), backend)), Metric.snapshot).pipe(
        Effect.provideService(Metric.MetricRegistry, new Map())
      )
      expect(
        gauges.filter(({ id }) => id === "weft_workflows").map(({ attributes, state }) => [attributes, state])
      ).toContainEqual([{ workflow: "Order", state: "stalled" }, { value: 1 }])
    })
  ))

it("the dashboard pages through the executions that wait for their group", () =>
  run(
    Effect.gen(function* () {
      const backend = inMemory()
      const { call } = yield* openShop(backend, {})
      const Grouped = WeftWorkflow.withScheduling(Order, () => ({ group: { key: "ada" } }))
      for (let i = 0; i < 60; i++) yield* call(Grouped.execute({ order: `slow-${i}` }, { discard: true }))
      yield* call(reaches("slow-0", "running"))
      const admin = yield* Effect.provideContext(loggedIn("root"), yield* Layer.build(served({ token }, backend)))
      const first = yield* admin["Admin.executions"]({ queue, state: "ready" })
      const second = yield* admin["Admin.executions"]({ queue, state: "ready", cursor: first.next })
      expect([...first.rows, ...second.rows].map(({ payload }) => payload)).toEqual(
        Array.from({ length: 59 }, (_, i) => ({ order: `slow-${i + 1}` }))
      )
    })
  ))

const OneByOne = WeftWorkflow.withScheduling(Order, () => ({ open: { key: "ada" } }))
const startForAda = (...orders: Array<string>) =>
  Effect.forEach(orders, (order) => OneByOne.execute({ order }, { discard: true }))

it("the command line shows a blocked key, also after a restore, and lists and interrupts by key", () =>
  run(
    Effect.gen(function* () {
      const [old, { backend, json, text }] = [yield* onFile, yield* onFile]
      const { call } = yield* openShop(old.backend, {})
      const ids = yield* call(startForAda("declined", "small", "large"))
      yield* call(reaches("declined", "failed"))
      yield* Effect.andThen(old.text(`backup ${old.file}.bak`), text(`restore ${old.file}.bak`))
      const { printed } = yield* text("problems")
      expect(printed).toContain('1 blocked key, such as "ada"')
      expect(printed).toContain(`execution ${ids[0]} has failed`)
      const waits = { state: "suspended", key: "ada", waitsForKey: true }
      expect(yield* json("workflow list Order --key ada")).toMatchObject([
        0,
        { state: "failed", key: "ada" },
        { ...waits, payload: { order: "small" } },
        { ...waits, payload: { order: "large" } }
      ])
      expect(yield* json("workflow list Order --key ada --state suspended --limit 1")).toMatchObject([
        0,
        { id: ids[1] }
      ])
      expect((yield* text("workflow show Order small")).printed).toContain("waitsFor  key ada")
      const wrong = [
        "list --key ada",
        "interrupt Order",
        "interrupt Order small --key ada",
        "interrupt Order --key bob"
      ]
      expect(yield* Effect.forEach(wrong, (line) => json(`workflow ${line}`))).toEqual([[1], [1], [1], [2]])
      expect(yield* old.json("workflow interrupt Order --key ada")).toEqual([0, ...ids])
      expect(yield* json("workflow interrupt Order --key ada --force")).toEqual([
        0,
        ...ids.map((id, i) => ({ id, owed: i === 0 ? ['the step "reserve"'] : [] }))
      ])
      const shop = yield* openShop(backend, { "small-2": "ended" })
      expect(yield* json("workflow list Order --key ada")).toEqual([0])
      expect(yield* json("workflow list Order --key ada --state ended")).toHaveLength(1 + 3)
      expect(yield* shop.steps("small")).toEqual([])
    })
  ))

it("a key whose execution has lost its job is blocked, and the dashboard pages through it and interrupts it", () =>
  run(
    Effect.gen(function* () {
      const backend = inMemory()
      const { call } = yield* openShop(backend, {})
      const [id] = yield* call(startForAda(...Array.from({ length: 52 }, (_, i) => `large-${i}`)))
      yield* call(reaches("large-0", "suspended"))
      yield* call(executions.queue("Order").remove(id!))
      const admin = yield* Effect.provideContext(loggedIn("root"), yield* Layer.build(served({ token }, backend)))
      expect((yield* admin["Admin.status"]()).problems).toMatchObject([
        { level: "error", message: expect.stringContaining("1 blocked key") }
      ])
      const first = yield* admin["Admin.executions"]({ queue, state: "ready", key: "ada" })
      const second = yield* admin["Admin.executions"]({ queue, state: "ready", key: "ada", cursor: first.next })
      expect([first.rows[0]!.id, first.rows.length, second.rows.length]).toEqual([id, 50, 2])
      expect(yield* admin["Admin.interruptKey"]({ queue, key: "ada" })).toBe(52)
      yield* call(reaches("large-0", "ended"))
    })
  ))

it("executions in every state continue after a backup and a restore, and no step counts twice", () =>
  run(
    Effect.gen(function* () {
      const [old, fresh] = [yield* onFile, yield* onFile]
      const orders = { ...orderStates, slow: "running" } as const
      yield* openShop(old.backend, orders)
      expect(yield* old.text(`backup ${old.file}.bak`)).toMatchObject({ exitCode: 0 })
      expect(yield* fresh.text(`restore ${old.file}.bak`)).toMatchObject({ exitCode: 0 })
      const list = "workflow list Order --state failed --state suspended --state ended"
      expect(yield* fresh.json(list)).toEqual(yield* old.json(list))

      const { call, steps } = yield* openShop(fresh.backend, {}, { isFixed: true })
      yield* call(Effect.all([approve("large"), stock.add(1)]))
      yield* fresh.json("workflow resume Order --failed")
      yield* fresh.json("workflow resume Order outage")
      for (const order of Object.keys(orders)) {
        yield* call(reaches(order, "ended"))
        expect([order, yield* steps(order)]).toEqual([order, ["reserve 1", "ship 1"]])
      }
    })
  ))
