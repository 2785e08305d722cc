/** The columns of the table in `everywhere.test.ts`: each call site, or place where an application's code runs. */
import * as path from "node:path"
import { Context, Effect, Layer, Option, Queue, Schedule, Schema, Stream } from "effect"
import { ClusterSchema } from "effect/cluster"
import { HttpApi, HttpApiBuilder, HttpApiEndpoint, HttpApiGroup } from "effect/http-api"
import { Rpc, RpcClient, RpcGroup, RpcServer } from "effect/rpc"
import { SocketServer } from "effect/socket"
import { Activity, DurableClock } from "effect/workflow"
import { DJobs, Store, Tx } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { until } from "@weft/domain/test/until"
import { Client, Collections } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"
import * as Tcp from "@weft/server/Tcp"
import { StoreTupleSpace, Worker, Workers } from "@weft/tuplespace"
import { serveHere } from "../../packages/server/test/support/serveHere.ts"
import { type Step, workflow } from "./features.ts"
import { http, portOf } from "./ports.ts"
import { act, actTwice, api, built, services } from "./served.ts"

/** Calls the feature with this name from the call site. */
type Caller = (name: string) => Step

export interface CallSite {
  readonly name: string
  /**
   * A `function` and a `query` are transactions, and the application can run no code around them. A `workflow` runs
   * again from its start.
   */
  readonly kind: "plain" | "transaction" | "function" | "query" | "workflow"
  /** Starts the application and the call site. */
  readonly open: Step<{ readonly call: Caller; readonly context: Context.Context<any> }>
}

const callSite = (name: string, kind: CallSite["kind"], open: Step<Caller>): CallSite => ({
  name,
  kind,
  open: Effect.gen(function* () {
    const context = yield* Layer.build(Layer.provideMerge(services, Store.layer(MemoryBackend.layer())))
    return { call: yield* Effect.provideContext(open, context), context }
  })
})

const remote = Collections.remote(api)
const payload = { name: Schema.String }

const via = (url: string, call: Caller): Step<Caller> =>
  Effect.map(Layer.build(Client.layer(api, url)), (client) => (name) => Effect.provideContext(call(name), client))

const served = (options: StoreServer.Options = {}) =>
  Effect.map(
    Layer.build(StoreServer.layerWith(api, { port: 0, ...options })),
    (context) => `weft://${Context.get(context, SocketServer.SocketServer).address}`
  )

const viaServer = (call: Caller, options?: StoreServer.Options) =>
  Effect.flatMap(served(options), (url) => via(url, call))

const callFunction: Caller = (name) => remote.call({ name })

/** Runs a workflow with this body. Ends as the execution does, or fails when that has stopped as failed. */
const inWorkflow = (body: (name: string) => Effect.Effect<void, never, any>): Step<Caller> => {
  const flow = workflow("Place")
  const call = Effect.fnUntraced(function* (id: string) {
    const executionId = yield* flow.execute({ id }, { discard: true })
    const result = yield* until(
      Effect.map(flow.poll(executionId), Option.getOrUndefined),
      (found) => found !== undefined && (found._tag === "Complete" || found.cause !== undefined)
    )
    return yield* result!._tag === "Complete" ? result!.exit : Effect.failCause(result!.cause!)
  })
  return Effect.as(Layer.build(flow.toLayer(({ id }) => body(id))), call)
}

const tasks = DJobs.make("tasks", { value: Schema.String, result: Schema.Void, retry: Schedule.recurs(0) })
const throughJobs =
  (jobs: typeof tasks): Caller =>
  (name) =>
    Effect.flatMap(jobs.add(name), (id) => jobs.awaitResult(id))
const workerOptions = { concurrency: 64, grace: 0 }

const Own = RpcGroup.make(Rpc.make("act", { payload }))
const Api = HttpApi.make("api").add(
  HttpApiGroup.make("all").add(HttpApiEndpoint.get("act", "/act", { query: payload }))
)

export const callSites: ReadonlyArray<CallSite> = [
  callSite("a program", "plain", Effect.succeed(act)),
  callSite(
    "a transaction",
    "transaction",
    Effect.succeed((name) => Tx.transact(actTwice(name)))
  ),
  callSite(
    "Tx.onCommit",
    "plain",
    Effect.succeed((name) => Tx.transact(Tx.onCommit(act(name))))
  ),
  callSite("a function of layerWith", "function", viaServer(callFunction)),
  callSite("a function with an audit log", "function", viaServer(callFunction, { audit: true })),
  callSite(
    "a function of layerRoute",
    "function",
    Effect.flatMap(http(StoreServer.layerRoute(api, { path: "/weft", allowAnyone: true })), (host) =>
      via(`ws://${host}/weft`, callFunction)
    )
  ),
  {
    name: "a function of weft serve",
    kind: "function",
    open: Effect.gen(function* () {
      const { url } = yield* serveHere({}, "--module", path.join(import.meta.dirname, "served.ts"))
      return { call: yield* via(url, callFunction), context: yield* Queue.take(built) }
    })
  },
  callSite(
    "Tx.onCommit of a function",
    "plain",
    viaServer((name) => remote.after({ name }))
  ),
  callSite(
    "a live query",
    "query",
    viaServer((name) => Stream.runHead(remote.query.live({ name })))
  ),
  callSite("a job", "plain", Effect.as(Effect.forkScoped(tasks.worker(act, workerOptions)), throughJobs(tasks))),
  callSite(
    "a job in a client",
    "plain",
    Effect.gen(function* () {
      const [client, own] = [yield* Layer.build(Client.layer(api, yield* served())), yield* Effect.context<any>()]
      const worker = remote.tasks.worker((name) => Effect.provideContext(act(name), own), workerOptions)
      yield* Effect.forkScoped(Effect.provideContext(worker, client))
      return throughJobs(api.tasks)
    })
  ),
  callSite(
    "the function of a workflow",
    "workflow",
    inWorkflow((name) => Effect.andThen(act(name), DurableClock.sleep({ name: "replay", duration: 2 })))
  ),
  callSite(
    "a step",
    "plain",
    inWorkflow((name) => Activity.make({ name: "act", execute: act(name) }))
  ),
  callSite(
    "a transactional step",
    "transaction",
    inWorkflow((name) =>
      Activity.make({ name: "act", execute: Effect.orDie(actTwice(name)) }).annotate(
        ClusterSchema.WithTransaction,
        true
      )
    )
  ),
  callSite(
    "a worker of a tuple space",
    "plain",
    Effect.gen(function* () {
      const worker = Worker.make("act", { input: Schema.String, errors: [], run: act })
      const failed = StoreTupleSpace.make("failed", { tuple: Worker.failures([]) })
      const workers = yield* Workers.make(failed, { workers: [worker], failed: Worker.toTuple })
      return (name) => Effect.flatMap(workers.start(worker, name), ({ ended }) => ended)
    })
  ),
  callSite(
    "a handler of HttpApi",
    "plain",
    Effect.gen(function* () {
      const handlers = HttpApiBuilder.group(Api, "all", (group) => group.handle("act", ({ query }) => act(query.name)))
      const host = yield* http(Layer.provide(HttpApiBuilder.layer(Api), handlers))
      return (name) =>
        Effect.promise((signal) => fetch(`http://${host}/act?${new URLSearchParams({ name })}`, { signal }))
    })
  ),
  callSite(
    "an RPC of one's own",
    "plain",
    Effect.gen(function* () {
      const handlers = Own.toLayer({ act: ({ name }) => act(name) })
      const server = RpcServer.layer(Own).pipe(
        Layer.provide(handlers),
        Layer.provideMerge(Tcp.layerServer({ port: 0 }))
      )
      const port = portOf(Context.get(yield* Layer.build(server), SocketServer.SocketServer))
      const client = yield* Effect.provideContext(RpcClient.make(Own), yield* Layer.build(Tcp.layerClient({ port })))
      return (name) => client.act({ name })
    })
  )
]
