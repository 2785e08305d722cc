/** Each public constructor and layer refuses an unknown option, and takes `undefined` for an optional one. */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import { expect, expectTypeOf, it } from "vitest"
import * as Backends from "@weft/backends/Backends"
import * as CephBackend from "@weft/backends/CephBackend"
import * as FileBackend from "@weft/backends/FileBackend"
import * as InprocBackend from "@weft/backends/InprocBackend"
import * as PostgresBackend from "@weft/backends/PostgresBackend"
import * as RaftBackend from "@weft/backends/RaftBackend"
import * as RedisBackend from "@weft/backends/RedisBackend"
import * as Weft from "@weft/domain"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import { checkOptions } from "@weft/domain/internal/client"
import { BackendSuite, FaultyBackend, Sim, SimCluster } from "@weft/domain/testing"
import * as RaftNode from "@weft/raft/RaftNode"
import * as Replicated from "@weft/raft/Replicated"
import * as SqliteLogStorage from "@weft/raft/SqliteLogStorage"
import * as TcpTransport from "@weft/raft/TcpTransport"
import { Linearizability } from "@weft/raft/testing"
import * as LocalTupleSpace from "@weft/tuplespace/LocalTupleSpace"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import * as Api from "../../src/Api.ts"
import * as BrowserClient from "../../src/BrowserClient.ts"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import * as Dashboard from "../../src/Dashboard.ts"
import * as Login from "../../src/Login.ts"
import * as Monitoring from "../../src/Monitoring.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"
import * as ServerWorkflow from "../../src/ServerWorkflow.ts"
import { Order } from "../support/orderApi.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { runWeft } from "../support/runWeft.ts"

const { Coordination, DJobs, DMap, Lock, Store, Tx } = Weft
const value = Schema.String
const entries = { key: value, value }
const index = { key: value, of: (text: string) => [text] }
const call = { payload: {}, success: Schema.Void, run: () => Effect.void }
const authenticate = () => Effect.undefined
const url = "ws://127.0.0.1:1"
const remote = Collections.remote({ coordination: Coordination.make() })
const wrong: any = { uniqe: true }

const constructors: Record<string, () => unknown> = {
  "DBytes.make": () => Weft.DBytes.make("a", wrong),
  "DCounter.make": () => Weft.DCounter.make("a", wrong),
  "DDoc.make": () => Weft.DDoc.make("a", wrong),
  "DList.make": () => Weft.DList.make("a", wrong),
  "DPriorityQueue.make": () => Weft.DPriorityQueue.make("a", wrong),
  "DQueue.make": () => Weft.DQueue.make("a", wrong),
  "DRef.make": () => Weft.DRef.make("a", wrong),
  "DSet.make": () => Weft.DSet.make("a", wrong),
  "DTopic.make": () => Weft.DTopic.make("a", wrong),
  "LocalLock.make": () => Weft.LocalLock.make("a", wrong),
  "DCounter.byKey": () => Weft.DCounter.byKey("a", wrong),
  "DJobs.make": () => DJobs.make("a", wrong),
  "DMap.make": () => DMap.make("a", wrong),
  "DMap.indexed": () => DMap.indexed("a", wrong),
  "Lock.make": () => Lock.make("a", wrong),
  "Coordination.mutex": () => Coordination.mutex("a", wrong),
  "Coordination.semaphore": () => Coordination.semaphore("a", wrong),
  "LocalTupleSpace.make": () => LocalTupleSpace.make("a", wrong),
  "StoreTupleSpace.make": () => StoreTupleSpace.make("a", wrong),
  "ServerFunction.make": () => ServerFunction.make("a", wrong),
  "ServerQuery.make": () => ServerQuery.make("a", wrong),
  "ServerWorkflow.make": () => ServerWorkflow.make(Order, wrong),
  "Api.workflow": () => Api.workflow(Order, wrong),
  "Api.jobs": () => Api.jobs("a", wrong),
  "Api.fn": () => Api.fn("a", wrong),
  "Tx.fn": () => Tx.fn("a", wrong),
  "Tenants.Service": () => Weft.Tenants.Service()("a", wrong),
  "Partitions.Service": () => Weft.Partitions.Service()("a", wrong),
  "Tx.transactWith": () => Tx.transactWith(Effect.void, wrong),
  "Store.layer": () => Store.layer(wrong),
  "Move.run": () => Weft.Move.run(wrong),
  "Migrations.reset": () => Weft.Migrations.reset(wrong),
  "WeftWorkflow.layer": () => WeftWorkflow.layer(wrong),
  "FileBackend.layer": () => FileBackend.layer(wrong),
  "RedisBackend.layer": () => RedisBackend.layer(wrong),
  "CephBackend.layer": () => CephBackend.layer(wrong),
  "RaftBackend.layer": () => RaftBackend.layer(wrong),
  "RaftNode.make": () => RaftNode.make(wrong),
  "Replicated.make": () => Replicated.make(wrong),
  "TcpTransport.make": () => TcpTransport.make(wrong),
  "StoreServer.layer": () => StoreServer.layer(wrong),
  "RemoteStore.layer": () => RemoteStore.layer(wrong),
  "Dashboard.routes": () => Dashboard.routes(wrong),
  "Login.make": () => Login.make(wrong),
  "Monitoring.layer": () => Monitoring.layer(wrong),
  "StoreServer.layerWith": () => StoreServer.layerWith({}, wrong),
  "StoreServer.layerRoute": () => StoreServer.layerRoute({}, wrong),
  "StoreServer.layerMount": () => StoreServer.layerMount({}, wrong),
  "Collections.layerHandlers": () => Collections.layerHandlers({}, wrong),
  "Client.layer": () => Client.layer({}, url, wrong),
  "BrowserClient.layer": () => BrowserClient.layer({}, url, wrong),
  "Sim.make": () => Sim.make(wrong),
  "SimCluster.run": () => Effect.promise(() => SimCluster.run(wrong)),
  "FaultyBackend.make": () => FaultyBackend.make(wrong),
  "BackendSuite.suite": () => BackendSuite.suite("a", wrong),
  "Linearizability.check": () => Linearizability.check({} as never, [], wrong),
  "a remote semaphore": () => remote.coordination.semaphore("a", wrong),
  "a remote latch": () => remote.coordination.latch("a", wrong),
  "a remote barrier": () => remote.coordination.barrier("a", wrong),
  "an index": () => DMap.indexed("a", { ...entries, indexes: { text: { ...index, ...wrong } } }),
  "an aggregate": () => DMap.indexed("a", { ...entries, totals: { text: { ...index, ...wrong } } }),
  "an index in an API": () => Api.map("a", { ...entries, indexes: { text: { ...index, ...wrong } } }),
  "the rate limit of jobs": () => DJobs.make("a", { value, rateLimit: wrong }),
  "the partition of a function": () => ServerFunction.make("a", { ...call, partition: wrong }),
  "the paths of a lock": () => Lock.request(wrong),
  "the permissions of a role": () => Login.make({ authenticate, permissions: { roles: { admin: wrong } } }),
  "the TLS of a server": () => StoreServer.layer({ tls: wrong }),
  "the limits of a store": () => InprocBackend.layer({ limits: wrong }),
  "the TCP of a store on Raft": () => RaftBackend.layer({ id: "a", tcp: wrong }),
  "the limits of a log": () => SqliteLogStorage.layer({ path: "none/a", limits: wrong }),
  "the store of a tenant": () => Weft.Tenants.Service()("a", { backend: InprocBackend.byName(), store: wrong }),
  "the settings of a file": () => Backends.layer({ _tag: "file", path: "none/a", ...wrong }),
  "the settings of memory": () => Backends.layer({ _tag: "inproc", ...wrong }),
  "the URL of a file": () => Backends.layer("file:none/a?uniqe=true"),
  "the URL of a server": () => Backends.layer("weft://127.0.0.1:1?uniqe=true"),
  "PostgresBackend.layer": () => PostgresBackend.layer({ url: "postgres://127.0.0.1:1/a", ...wrong })
}

it.each(Object.entries(constructors))("%s refuses an unknown option", async (_, make) => {
  const started = Effect.suspend(() => {
    const made = make()
    return (Layer.isLayer(made) ? Layer.build(made) : Effect.isEffect(made) ? made : Effect.void) as Effect.Effect<void>
  })
  const cause = await Effect.runPromise(Effect.flip(Effect.sandbox(Effect.scoped(started))))
  expect(String(Cause.squash(cause))).toMatch(/no option `[\w.]*uniqe`|\["uniqe"\]/)
})

it("the error names the option, where it is, and the valid ones", () => {
  expect(constructors["an index"]).toThrow(
    'The index "text" of map "a" has no option `uniqe`. Valid options: fields, key, of, unique, version'
  )
  expect(constructors["the rate limit of jobs"]).toThrow(
    "DJobs.make has no option `rateLimit.uniqe`. Valid options: max, per"
  )
})

it.each([
  ["file:none/a?", ["pollMillis", "limits.recentMillis"]],
  ["postgres://127.0.0.1:1/a?", ["pollMillis", "replyMillis", "patienceMillis", "limits.recentMillis"]],
  ["redis://127.0.0.1:1?", ["replyMillis", "patienceMillis", "failoverMillis"]],
  ["ceph://127.0.0.1:1/a?", ["replySeconds"]],
  [
    "raft://a=127.0.0.1:0?id=a&",
    ["failoverMillis", "openMillis", "tickMillis", "leaderWaitMillis", "founderWaitMillis"]
  ],
  ["weft://127.0.0.1:1?", ["failoverMillis"]]
])("%s rejects a setting with a unit in its name", async (start, names) => {
  for (const name of names) {
    const opened = Effect.scoped(Layer.build(Backends.layer(`${start}${name}=500`)))
    await expect(Effect.runPromise(opened)).rejects.toThrow(name.replace("limits.", ""))
  }
})

it.each(["--max-queue-millis", "--handshake-millis", "--failover-millis"])("weft serve rejects %s", async (flag) => {
  const { errors } = await runWeft({})("serve", "memory", flag, "500")
  expect(errors).toContain(`Unrecognized flag: ${flag}`)
})

it("the options of a declaration can be spread", () => {
  const storeName = "default"
  const map = Api.map("a", { ...entries, storeName, timeToLive: 5, indexes: { text: { ...index, unique: true } } })
  expect(() => [
    DMap.indexed("a", { ...map.options }),
    ServerFunction.make("a", { ...Api.fn("a", { ...call, storeName, timeout: 5 }).options }),
    Lock.make("a", Api.locks("a", { storeName }).options),
    Coordination.mutex("a", Api.mutex("a", { storeName, timeout: 5 }).options),
    Coordination.latch("a", Api.latch("a", { storeName, count: 1 }).options),
    StoreTupleSpace.make("a", Api.tupleSpace("a", { storeName, tuple: Schema.Tuple([value]) }).options)
  ]).not.toThrow()
})

it("checkOptions compiles only if its list of names matches the type of the options", () => {
  const options: { a?: number; b?: { c: number } } = {}
  checkOptions("A test", options, { a: true, b: { c: true } })
  // @ts-expect-error `a` is missing.
  checkOptions("A test", options, { b: true })
  // @ts-expect-error `b.c` is missing.
  checkOptions("A test", options, { a: true, b: {} })
  const names = { a: true, b: true, d: true }
  // @ts-expect-error `d` is not an option.
  checkOptions("A test", options, names)
})

const limits = { valueBytes: undefined }

it.each([
  ["memory", InprocBackend.layer({ limits })],
  [
    "Raft",
    RaftBackend.layer({
      id: "a",
      durability: "memory",
      limits,
      raftLimits: { electionTicks: undefined },
      members: undefined
    })
  ]
])("a setting that is undefined has its default: %s", async (_, backend) => {
  const map = DMap.indexed("a", { ...entries, indexes: { text: index }, totals: undefined })
  const body = Effect.andThen(map.set("a", "b", { timeToLive: undefined }), map.by.text.keys())
  const keys = Tx.transactWith(body, { retry: undefined, timeout: undefined, store: undefined })
  expect(await Effect.runPromise(Effect.provide(keys, Store.layer(backend)))).toEqual(["a"])
})

it("a timeout that may be undefined keeps its error in the type", () => {
  expectTypeOf<Weft.Tx.TimeoutError<{ timeout: number | undefined }>>().toEqualTypeOf<Weft.Tx.TransactionTimeout>()
  expectTypeOf<Weft.Tx.TimeoutError<{ timeout: undefined }>>().toBeNever()
})
