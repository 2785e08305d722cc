/** Who may do what with a workflow, what they learn, and other releases. `test/servers/workflowLaws.ts` has the laws. */
import { createServer } from "node:http"
import { inspect } from "node:util"
import { Cause, Effect, Exit, Fiber, Layer, Option, Redacted, Schema, type Scope } from "effect"
import { DurableDeferred, Workflow, type WorkflowEngine } from "effect/workflow"
import { expect, expectTypeOf, it } from "vitest"
import { DSet, Migrations, Store, StoreError } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import { unavailable } from "@weft/domain/internal/errors"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Api from "../src/Api.ts"
import * as Collections from "../src/Collections.ts"
import * as Login from "../src/Login.ts"
import * as Permissions from "../src/Permissions.ts"
import * as ServerWorkflow from "../src/ServerWorkflow.ts"
import * as StoreServer from "../src/StoreServer.ts"
import { Decided, Order, type Refused, signals } from "./support/orderApi.ts"
import { engineOn, orderWorker } from "./support/orders.ts"
import { everyone, onSite, type Site } from "./support/simulatedSite.ts"

type Step<A = unknown> = Effect.Effect<A, unknown, any>

const loginWith = (...functions: Array<string>) =>
  Login.make({ authenticate: ({ token }) => everyone(token!), permissions: { default: { functions } } })

interface Stage extends Site {
  /** Starts a worker in a process of its own. Returns what runs effects there. */
  readonly work: (
    layer: Layer.Layer<never, never, any>,
    options?: WeftWorkflow.Options
  ) => Step<<A>(step: Step<A>) => Step<A>>
}

/** Runs a test against a server without a worker. By default, its end users may do everything. */
const withServer = (
  api: object,
  test: (stage: Stage) => Effect.fn.Return<void, unknown, any>,
  options: StoreServer.OptionsWithCollections = {}
) =>
  onSite(
    everyone,
    function* (site) {
      yield* site.serve("one", { login: loginWith("*"), ...options }, engineOn(site.store))
      const work: Stage["work"] = (layer, ofEngine) =>
        Effect.map(Layer.build(Layer.provideMerge(layer, engineOn(site.store, ofEngine))), (context) =>
          Effect.provideContext(context)
        )
      yield* Effect.gen(() => test({ ...site, work })) as Effect.Effect<void, unknown, Scope.Scope>
    },
    api
  )

/** Returns how a call ends: `ok`, `waits`, or the tag of its error. */
const endOf = (call: Step) =>
  Effect.match(Effect.timeoutOption(call, 100), {
    onSuccess: (result) => (Option.isSome(result) ? "ok" : "waits"),
    onFailure: (error: any) => (StoreError.is(error) ? error.reason._tag : error._tag)
  })

/** A permission covers all executions. */
const allows = () => Effect.succeed(true)
const Noted = DurableDeferred.make("noted")
const plain = { order: ServerWorkflow.make(Order, { signals: { ...signals, noted: Noted }, allows }) }
const { order } = Collections.remote(plain)
const payload = { key: "a", cents: 5n }

it("has the types of its workflow and its signals", () => {
  type Call<A, E = never> = Effect.Effect<A, E | StoreError, Collections.Remote>
  expectTypeOf(order.start(payload)).toEqualTypeOf<Call<string>>()
  expectTypeOf(order.awaitResult("")).toEqualTypeOf<
    Call<{ readonly cents: bigint; readonly decision: string }, Refused | ServerWorkflow.NoWorkflowResult>
  >()
  expectTypeOf(order.signal("", "noted")).toEqualTypeOf<Call<void, ServerWorkflow.NoWorkflowResult>>()
  expectTypeOf<Collections.Services<typeof plain>>().toEqualTypeOf<Store | WorkflowEngine.WorkflowEngine>()
  // @ts-expect-error The value is a string.
  void order.signal("", "decided", true)
  // @ts-expect-error The value is missing.
  void order.signal("", "decided")
  // @ts-expect-error The server lacks a signal of the declaration.
  Api.implement({ order: Api.workflow(Order, { signals }) }, { order: ServerWorkflow.make(Order) })
})

it("refuses what is no workflow, no signal or no function", () => {
  expect(() => Collections.rpcs({ Order } as {})).toThrow("ServerWorkflow.make")
  expect(() => Api.workflow("Order" as never)).toThrow("Workflow.make")
  expect(() => Api.workflow(Order, { signals: { decided: Schema.String as never } })).toThrow("DurableDeferred.make")
  expect(() => ServerWorkflow.make(Order, { allows: Effect.succeed(true) as never })).toThrow("`allows`")
})

it("no server with a login takes a workflow without `allows`, even before its Layer is built", () => {
  const [api, login] = [{ ...plain, open: ServerWorkflow.make(Order) }, loginWith("*")]
  const servers = (options: { readonly login?: typeof login }) => [
    () => StoreServer.layerWith(api, options),
    () => StoreServer.layerRoute(api, { ...options, path: "/" }),
    () => StoreServer.layerMount(api, { ...options, path: "/", server: createServer() }),
    () => Collections.layerHandlers(api, options)
  ]
  for (const make of servers({ login })) expect(make).toThrow('its workflow "Order" lacks `allows`')
  for (const make of servers({})) expect(make).not.toThrow()
})

it("a client's other payload is accepted if the server's workflow lets the first one win", () => {
  const api = { order: ServerWorkflow.make(WeftWorkflow.withOptions(Order, { onOtherPayload: "ignore" }), { allows }) }
  const remote = Collections.remote(api).order
  return withServer(api, function* ({ page }) {
    const { use } = yield* page("ada")
    expect(yield* use(remote.start(payload))).toBe(yield* use(remote.start({ ...payload, cents: 6n })))
  })
})

const callsOf = (remote: typeof order, id: string, given = payload) => ({
  start: remote.start(given),
  get: remote.get(id),
  awaitResult: remote.awaitResult(id),
  "signal.decided": remote.signal(id, "decided", "yes"),
  "signal.noted": remote.signal(id, "noted"),
  interrupt: remote.interrupt(id)
})
const operations = Object.keys(callsOf(order, ""))

const permittedOf = (calls: Record<string, Step>) =>
  Effect.filter(Object.keys(calls), (name) => Effect.map(endOf(calls[name]!), (end) => end !== "Denied"))

it.each(operations)("the permission Order.%s allows that operation, and no other", (operation) =>
  withServer(
    plain,
    function* ({ page, work }) {
      const id = yield* (yield* work(Layer.empty))(Order.execute(payload, { discard: true }))
      expect(yield* (yield* page("ada")).use(permittedOf(callsOf(order, id)))).toEqual([operation])
    },
    { login: loginWith(`Order.${operation}`, "Order") }
  )
)

it("a wait ends when its permission is revoked, and the audit log names who has started and signalled", () =>
  withServer(
    plain,
    function* ({ locally, page }) {
      yield* locally(Permissions.permissions.set("login:ada", { functions: ["Order.*"] }))
      const { use } = yield* page("ada")
      const id = yield* use(order.start(payload))
      yield* use(order.signal(id, "noted"))
      const waiting = yield* Effect.forkChild(use(order.awaitResult(id)))
      expect(yield* endOf(Fiber.join(waiting))).toBe("waits")
      yield* locally(Permissions.permissions.remove("login:ada"))
      expect(yield* endOf(Fiber.join(waiting))).toBe("Denied")
      const records = yield* locally(Permissions.audit.values({ limit: 100 }))
      const ofAda = records.filter(({ user }) => user === "login:ada").map(({ collections }) => collections)
      expect(ofAda).toEqual([expect.arrayContaining(["workflow/journal"]), expect.arrayContaining(["workflow/inbox"])])
    },
    { login: loginWith(), audit: true }
  ))

it("`allows` keeps users from each other's executions, by the stored payload", () => {
  const banned = DSet.make("banned", { value: Schema.String })
  const Owned = Workflow.make("Order", {
    payload: { ...Order.payloadSchema.fields, owner: Schema.String },
    idempotencyKey: ({ key }) => key
  })
  const asked = new Set<string>()
  const api = {
    order: ServerWorkflow.make(Owned, {
      signals: { ...signals, noted: Noted },
      allows: Effect.fnUntraced(function* ({ owner }, operation) {
        asked.add(operation)
        return owner === (yield* Permissions.User) && !(yield* banned.has(owner))
      })
    })
  }
  const remote = Collections.remote(api).order
  return withServer(api, function* ({ locally, page, work }) {
    const [ada, eve, inWorker] = [yield* page("ada"), yield* page("eve"), yield* work(Layer.empty)]
    const [ofAda, ofEve] = [
      { ...payload, owner: "login:ada" },
      { ...payload, owner: "login:eve" }
    ]
    const id = yield* inWorker(Owned.executionId(ofAda))
    expect(yield* endOf(eve.use(remote.start(ofAda)))).toBe("Denied")
    expect(yield* inWorker(WeftWorkflow.get(Owned, id))).toEqual(Option.none())
    yield* ada.use(remote.start(ofAda))
    expect(yield* eve.use(permittedOf(callsOf(remote as never, id, ofEve)))).toEqual([])
    const { reason } = yield* Effect.flip(ada.use(remote.start({ ...ofAda, cents: 6n })))
    expect(reason).toMatchObject({ _tag: "InvalidInput", code: "IdempotencyKeyReused" })
    expect(yield* ada.use(permittedOf(callsOf(remote as never, id, ofAda)))).toEqual(operations)
    expect([...asked]).toEqual(operations)
    const waiting = yield* Effect.forkChild(ada.use(remote.awaitResult(id)))
    yield* Effect.delay(locally(banned.add("login:ada")), 100)
    expect(yield* endOf(Fiber.join(waiting))).toBe("Denied")
  })
})

it("an end user sees no defect, and no details of a StoreError that the workflow has failed with", () => {
  const Failing = Workflow.make("Failing", { payload: {}, idempotencyKey: () => "", error: StoreError })
  const api = { ...plain, failing: ServerWorkflow.make(Failing, { allows }) }
  const { failing } = Collections.remote(api)
  return withServer(api, function* ({ page, work }) {
    // An outage would stall the execution, unless it is the value of a signal.
    const Failed = DurableDeferred.make("failed", { error: StoreError })
    const inWorker = yield* work(
      Layer.merge(
        orderWorker,
        Failing.toLayer(() => DurableDeferred.await(Failed))
      )
    )
    const { use } = yield* page("ada")
    const [id, executionId] = yield* use(Effect.all([order.start(payload), failing.start({})]))
    const token = DurableDeferred.tokenFromExecutionId(Failed, { workflow: Failing, executionId })
    yield* inWorker(DurableDeferred.fail(Failed, { token, error: unavailable("hunter2 is down") }))
    yield* use(order.signal(id, "decided", "bug"))
    const seen = yield* use(
      Effect.all([Effect.flip(order.awaitResult(id)), order.get(id), Effect.flip(failing.awaitResult(executionId))])
    )
    expect(seen).toMatchObject([
      { state: "defect" },
      { value: { outcome: "defect" } },
      { reason: { _tag: "Unavailable" } }
    ])
    expect(inspect(seen, { depth: 9 })).not.toContain("hunter2")
  })
})

it("a failed execution keeps a wait open until it is resumed, and `get` shows neither its failure nor its payload", () => {
  const Flaky = Workflow.make("Flaky", {
    payload: { password: Schema.Redacted(Schema.String) },
    idempotencyKey: () => "",
    success: Schema.Int
  }).annotate(Workflow.SuspendOnFailure, true)
  const api = { flaky: ServerWorkflow.make(Flaky, { allows }) }
  const { flaky } = Collections.remote(api)
  return withServer(api, function* ({ page, work }) {
    let runs = 0
    const inWorker = yield* work(
      Flaky.toLayer(({ password }) => (runs++ === 0 ? Effect.die(Redacted.value(password)) : Effect.succeed(runs)))
    )
    const { use } = yield* page("ada")
    const id = yield* use(flaky.start({ password: Redacted.make("hunter2") }))
    const waiting = yield* Effect.forkChild(use(flaky.awaitResult(id)))
    yield* Effect.sleep("1 second")
    const status = Option.getOrThrow(yield* use(flaky.get(id)))
    expect(status).toEqual({ id, state: "failed", startedMillis: expect.any(Number), waitsFor: [] })
    yield* inWorker(WeftWorkflow.resume(Flaky, id))
    expect(yield* Fiber.join(waiting)).toBe(2)
  })
})

it("a wait outlasts the client's timeout, even if it begins while no server is up", () =>
  withServer(plain, function* ({ page, serve, store, work }) {
    yield* work(orderWorker)
    const ada = yield* page("ada")
    const id = yield* ada.use(Effect.tap(order.start(payload), (started) => order.signal(started, "decided", "yes")))
    const { use } = yield* page("bob", { servers: ["two"], timeout: "1 second", isService: true })
    const waiting = yield* Effect.forkChild(use(order.awaitResult(id)))
    yield* Effect.delay(serve("two", { login: loginWith("*") }, engineOn(store)), "10 seconds")
    expect(yield* Fiber.join(waiting)).toEqual({ cents: 5n, decision: "yes" })
  }))

it("a payload or a signal that is too deep to store fails with a typed error", () => {
  const Any = Workflow.make("Any", { payload: { value: Schema.Unknown }, idempotencyKey: () => "" })
  const api = {
    any: ServerWorkflow.make(Any, {
      signals: { any: DurableDeferred.make("any", { success: Schema.Unknown }) },
      allows
    })
  }
  const { any } = Collections.remote(api)
  const deep = JSON.parse("[".repeat(300) + "]".repeat(300))
  return withServer(api, function* ({ page }) {
    const { use } = yield* page("ada")
    expect(yield* endOf(use(any.start({ value: deep })))).toBe("LimitExceeded")
    const id = yield* use(any.start({ value: [] }))
    expect(yield* endOf(use(any.signal(id, "any", deep)))).toBe("InvalidInput")
  })
})

it("an execution that has expired is gone", () =>
  withServer(plain, function* ({ page, work }) {
    yield* work(orderWorker, { keep: "1 second" })
    const { use } = yield* page("ada")
    const id = yield* use(order.start(payload))
    yield* use(Effect.andThen(order.signal(id, "decided", "yes"), order.awaitResult(id)))
    yield* Effect.sleep("1 minute")
    expect(yield* use(Effect.flip(order.awaitResult(id)))).toMatchObject({ _tag: "NoWorkflowResult", state: "gone" })
  }))

it("the server's scheduling applies, which the client does not know", () => {
  const Urgent = WeftWorkflow.withScheduling(Order, ({ cents }) => ({ priority: -Number(cents) }))
  const declared = { order: Api.workflow(Order) }
  const remote = Api.remote(declared).order
  return withServer(
    Api.implement(declared, { order: ServerWorkflow.make(Urgent, { allows }) }),
    function* ({ page, work }) {
      const { use } = yield* page("ada")
      for (const cents of [1n, 3n, 2n]) yield* use(remote.start({ key: `${cents}`, cents }))
      const invalid = yield* Effect.exit(use(remote.start({ key: "invalid", cents: 5000n })))
      expect(Exit.isFailure(invalid) && Cause.squash(invalid.cause)).toBeInstanceOf(Collections.ServerDefect)
      const keys: Array<string> = []
      const worker = Order.toLayer(({ cents, key }) => Effect.sync(() => ({ cents, decision: `${keys.push(key)}` })))
      yield* Effect.andThen(work(worker, { concurrency: 1 }), Effect.sleep("1 second"))
      expect(keys).toEqual(["3", "2", "1"])
    }
  )
})

it("the server's limit of open executions applies, and `allows` gets the payload of one that waits for its key", () => {
  const OneAtATime = WeftWorkflow.withScheduling(Order, ({ cents }) => ({
    open: { key: "all", onFull: cents === 0n ? "skip" : cents < 0n ? "interrupt" : "wait" }
  }))
  const unlessForbidden = ({ key }: typeof payload) => Effect.succeed(key !== "forbidden")
  const api = { order: ServerWorkflow.make(OneAtATime, { signals, allows: unlessForbidden }) }
  const remote = Collections.remote(api).order
  return withServer(api, function* ({ page, work }) {
    yield* work(orderWorker)
    const { use } = yield* page("ada")
    const start = (key: string, cents: bigint) => use(remote.start({ key, cents }))
    const [first, second, skipped] = [yield* start("a", 1n), yield* start("b", 2n), yield* start("c", 0n)]
    expect(yield* endOf(start("forbidden", -1n))).toBe("Denied")
    expect(yield* use(Effect.flip(remote.awaitResult(skipped)))).toMatchObject({
      state: "interrupted",
      isSkipped: true,
      message: expect.stringContaining("was skipped")
    })
    yield* use(remote.signal(second, "decided", "yes"))
    expect(yield* endOf(use(remote.awaitResult(second)))).toBe("waits")
    expect(yield* use(remote.get(second))).toMatchObject({ value: { waitsFor: [{ kind: "key", name: "all" }] } })
    yield* use(remote.signal(first, "decided", "yes"))
    const results = yield* use(Effect.forEach([first, second], remote.awaitResult))
    expect(results.map(({ cents }) => cents)).toEqual([1n, 2n])
  })
})

it("an error of the store is no defect, and an engine on another store is refused", () =>
  withServer(plain, function* ({ locally, page, serve, store }) {
    const ada = yield* page("ada")
    const id = yield* ada.use(order.start(payload))
    yield* locally(Migrations.drop("workflow/runs/Order"))
    for (const call of [order.start({ ...payload, key: "b" }), order.interrupt(id)])
      expect(yield* endOf(ada.use(call))).toBe("SchemaMismatch")
    const other = MemoryBackend.make()
    const elsewhere = Layer.provide(WeftWorkflow.layer(), Store.layer(Layer.succeed(Backend, other)))
    yield* serve("two", { login: loginWith("*") }, Layer.merge(elsewhere, Store.layer(Layer.succeed(Backend, store))))
    const { use } = yield* page("bob", { servers: ["two"] })
    for (const call of Object.values(callsOf(order, "a"))) expect(yield* endOf(use(call))).toBe("InvalidInput")
  }))

const { cents, key } = Order.payloadSchema.fields
const release = (schemas: object, own: object = signals) =>
  Api.workflow(
    Workflow.make("Order", {
      payload: { cents, key },
      idempotencyKey: () => "",
      success: Order.successSchema,
      error: Order.errorSchema,
      ...schemas
    }),
    { signals: own as typeof signals }
  )
const withNote = { payload: { cents, key, note: Schema.optionalKey(Schema.String) } }
const resultWith = (decision: Schema.Top) => ({ success: Schema.Struct({ cents, decision }) })
const [no, refusedAll] = ["SchemaMismatch", "SchemaMismatch SchemaMismatch SchemaMismatch"]

it.each([
  ["a new optional field that it leaves out", release(withNote), {}, "ok ok ok"],
  ["a new optional field that it sends", release(withNote), { note: "" }, `${no} NoWorkflowResult NoWorkflowResult`],
  [
    "another type in the payload",
    release({ payload: { cents: Schema.Date, key } }),
    { cents: new Date(5) },
    refusedAll
  ],
  ["fewer fields in the result", release({ success: Schema.Struct({ cents }) }), {}, "ok ok ok"],
  ["a narrower result that fits", release(resultWith(Schema.Literal("yes"))), {}, "ok ok ok"],
  ["a narrower result that does not fit", release(resultWith(Schema.Literal("maybe"))), {}, `ok ok ${no}`],
  ["another type in the result", release(resultWith(Schema.Int)), {}, refusedAll],
  ["a new signal", release({}, { ...signals, paid: Decided }), {}, "ok ok ok"],
  [
    "another type in a signal",
    release({}, { decided: DurableDeferred.make("decision", { success: Schema.BigInt }) }),
    {},
    refusedAll.replace(` ${no}`, " InvalidInput")
  ]
])("a client with %s", (_, declared, fields, expected) =>
  withServer(plain, function* ({ page, work }) {
    const id = yield* (yield* work(orderWorker))(Order.executionId(payload))
    const own = { order: declared }
    const [remote, { use }] = [Api.remote(own).order, yield* page("ada", { api: own })]
    const calls = [
      remote.start({ ...payload, ...(fields as {}) }),
      remote.signal(id, "decided", "yes"),
      remote.awaitResult(id)
    ]
    expect((yield* use(Effect.forEach(calls, endOf))).join(" ")).toBe(expected)
  })
)

it("a client can't send a signal that the server does not list", () =>
  withServer({ order: ServerWorkflow.make(Order, { allows }) }, function* ({ page, work }) {
    yield* work(orderWorker)
    const { use } = yield* page("ada", { api: plain })
    const id = yield* use(order.start(payload))
    expect(yield* endOf(use(order.signal(id, "decided", "yes")))).toBe("SchemaMismatch")
    expect(yield* endOf(use(order.signal(id, "decision" as "decided", "yes")))).toBe("InvalidInput")
    expect(yield* endOf(use(order.awaitResult(id)))).toBe("waits")
  }))

it("a server that can't read a result says so", () => {
  const Old = Workflow.make("Order", {
    payload: { cents, key },
    idempotencyKey: Order.idempotencyKey,
    success: Schema.Int
  })
  const api = { order: ServerWorkflow.make(Old, { signals, allows }) }
  const remote = Collections.remote(api).order
  return withServer(api, function* ({ page, work }) {
    yield* work(orderWorker)
    const { use } = yield* page("ada")
    const id = yield* use(Effect.tap(remote.start(payload), (started) => remote.signal(started, "decided", "yes")))
    expect(yield* endOf(use(remote.awaitResult(id)))).toBe("Undecodable")
  })
})

it("refuses a payload that is too deep", () => {
  const Deep = Workflow.make("Deep", { payload: { tree: Schema.Json }, idempotencyKey: () => "one" })
  const api = { deep: ServerWorkflow.make(Deep, { allows }) }
  return withServer(api, function* ({ page }) {
    const tree = JSON.parse("[".repeat(300) + "]".repeat(300))
    const { reason } = yield* Effect.flip((yield* page("ada")).use(Collections.remote(api).deep.start({ tree })))
    expect(reason).toMatchObject({ _tag: "LimitExceeded", limit: "maxValueDepth" })
  })
})
