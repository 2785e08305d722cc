/**
 * A fuzz test of permissions. The hostile user `eve` sends generated requests, well-formed and not, to the raw and the
 * typed RPCs of a server: a few for each RPC, or 100,000 in full size. That user has permissions only for names that
 * begin with `mine`. It must neither change the victims' cells, nor receive the `canary` string that marks their data
 * (`world.ts`).
 */
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Redacted from "effect/Redacted"
import * as RpcClient from "effect/rpc/RpcClient"
import * as Schema from "effect/Schema"
import { SocketServer } from "effect/socket/SocketServer"
import { expect, it, onTestFinished } from "vitest"
import * as Backends from "@weft/backends/Backends"
import { DCounter, DJobs, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as Catalog from "@weft/domain/Catalog"
import * as Coordination from "@weft/domain/Coordination"
import type { Entry } from "@weft/domain/core/commits/Commit"
import { format } from "@weft/domain/core/keys/KeyDecode"
import * as Cells from "@weft/domain/core/sessions/SessionCells"
import * as SystemKeys from "@weft/domain/core/SystemKeys"
import { endSessionWith } from "@weft/domain/internal"
import * as Lock from "@weft/domain/Lock"
import * as Prng from "@weft/domain/testing/Prng"
import { until } from "@weft/domain/test/until"
import { withoutReports } from "@weft/domain/test/withoutReports"
import * as Collections from "@weft/server/Collections"
import * as RemoteStore from "@weft/server/RemoteStore"
import { permissions } from "@weft/server/Permissions"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import * as StoreServer from "@weft/server/StoreServer"
import { isFullScale } from "@weft/domain/testing/scale"
import { hangMillis, withLongLease } from "@weft/domain/test/timeouts"
import { onRedis } from "../../packages/backends/test/services/onRedis.ts"
import { kinds } from "../../packages/server/src/collections/kinds.ts"
import { planOf } from "../../packages/server/src/collections/plan.ts"
import { toHeaders } from "../../packages/server/src/protocol/calls/callId.ts"
import { orderHeader } from "../../packages/server/src/protocol/calls/callOrder.ts"
import { run, serve } from "../../packages/server/test/support/served.ts"
import { byTcp, HostileClient, makeRequests, sharedName } from "./HostileClient.ts"
import { belongsToHostileUser, RawRequests } from "./rawRequests.ts"
import { canary, fill, makeWorld, type Members } from "./world.ts"

const perRound = 50
/** Rounds between two checks of the victims. */
const perCheck = isFullScale ? 20 : 10
const seed = Prng.chooseSeed()

const tokens = { admin: Redacted.make("administrator"), eve: Redacted.make("e"), bob: Redacted.make("b") }
const mine = ["mine*"]
const evePermissions = { read: [], write: mine, locks: [{ path: "/mine" }], coordination: mine, functions: mine }
const bobPermissions = {
  read: [],
  write: ["*"],
  locks: [{ tree: "*", path: "/" }],
  coordination: ["*"],
  functions: ["*"]
}

/** Collections that the victims use throughout the test. */
const busy = {
  done: DCounter.make(`busy ${canary}`),
  jobs: DJobs.make(`busy ${canary} jobs`, { value: Schema.String })
}

const work = Lock.write(`/busy/${canary}`).withLock(
  Effect.andThen(
    busy.jobs.add(canary),
    busy.jobs.process(() => Store.runLocked(busy.done.increment))
  )
)

/** Acquires a lease or lock of each kind, and holds them all. Fails if it loses one. */
const holdAll = (members: Members, name: string, has: Deferred.Deferred<void>) =>
  Effect.gen(function* () {
    yield* members.space.out([canary, 1])
    yield* members.space.takeLeased([canary, 1])
    yield* Lock.write(`/${name}/${canary}`).scoped
    yield* Coordination.semaphore(name, { permits: 1 }).take().scoped
    yield* Coordination.latch(name, { count: 2 }).countDown()
    const forever = Effect.andThen(Deferred.succeed(has, undefined), Effect.never)
    const leading = Coordination.mutex(name).withLock(
      name.includes(canary) ? Coordination.election(name).lead(() => forever, { owner: canary }) : forever
    )
    return yield* members.queue.process(() => members.jobs.process(() => leading))
  }).pipe(Effect.scoped)

/** The cells that nobody but the hostile user would change during the run. */
const victimCells = (cells: ReadonlyArray<Entry>): ReadonlyArray<string> =>
  cells
    .filter(
      (cell) =>
        !belongsToHostileUser(cell) && !cell.key.includes(" busy") && !cell.key.startsWith(SystemKeys.shared.priority)
    )
    .filter(
      ({ key }) =>
        !["weft.calls", "weft.pipelines"].some((name) => key.includes(`${name}\0\b`) || key.includes(`${name}\0\x02`))
    )
    // All workflows share the engine's maps, and so their Schemas and sizes. Each entry names its workflow.
    .filter(
      ({ key }) => !/mine workflow|^\((null, "schema", "workflow\/\w+"|"workflow\/\w+", null, "size")/.test(format(key))
    )
    // The server sets a reminder for the outcomes that it keeps, whoever has called.
    .filter(({ key }) => !/^\(null, "due", \d+, "weft\.(calls|pipelines)"\)$/.test(format(key)))
    .filter(({ key }) => !key.includes(" waiters\0"))
    .map(({ cell, key }) => `${format(key)} ${key.startsWith(Cells.prefixes.heartbeat) ? "" : cell.version}`)

const start = Effect.fnUntraced(function* (address: string) {
  const world = makeWorld()
  const { admin: token, ...users } = tokens
  const store = yield* Layer.build(Backends.layer(address))
  const server = yield* Effect.provideContext(
    Layer.build(
      Layer.provide(
        StoreServer.layerWith(world.served, { port: 0, token, users, rawStore: true }),
        Layer.provideMerge(WeftWorkflow.layer(), Store.layer())
      )
    ),
    store
  )
  const { address: listening } = Context.get(server, SocketServer)
  const port = "port" in listening ? listening.port : 0
  const optionsOf = (who: keyof typeof tokens) => ({ url: `weft://127.0.0.1:${port}`, token: tokens[who] })
  const open = (who: keyof typeof tokens) => Layer.build(Layer.fresh(Store.layer(RemoteStore.layer(optionsOf(who)))))
  const [admin, bob] = [yield* open("admin"), yield* open("bob")]
  const entries = [
    ["eve", evePermissions],
    ["bob", bobPermissions]
  ] as const
  const prepare = [permissions.setMany(entries), fill(world.known), fill(world.hidden)] as const
  yield* Effect.provideContext(Effect.all(prepare), admin)
  // The server keeps the result of this call, under a series name and a pipeline name that the hostile user also sends.
  const connection = yield* Layer.build(RemoteStore.layerConnection(optionsOf("bob")))
  const typed = yield* Effect.provideContext(RpcClient.make(Collections.rpcs(world.served)), connection)
  const call = (typed as unknown as Record<string, (typeof typed)["map.remove"]>)["known map.remove"]!
  const headers = { ...toHeaders({ series: sharedName, sequence: 1 }), [orderHeader]: `${sharedName}:1:0!` }
  yield* call({ key: canary }, { headers })
  const holders = yield* Effect.forEach(
    [
      [bob, world.known, "minds"],
      [admin, world.hidden, `minf ${canary}`]
    ] as const,
    Effect.fnUntraced(function* ([context, members, name]) {
      const has = yield* Deferred.make<void>()
      const fiber = yield* Effect.forkScoped(Effect.provideContext(holdAll(members, name, has), context))
      return yield* Effect.as(Effect.raceFirst(Deferred.await(has), Fiber.join(fiber)), fiber)
    })
  )
  const dump = Context.get(store, Backend).read({ keys: [], ranges: [{ start: "", end: "\xff" }] })
  return { admin, bob, dump, holders, port, world }
})

const hostileRun = Effect.fnUntraced(function* (address: string) {
  const { admin, bob, dump, holders, port, world } = yield* start(address)
  const prng = new Prng.Prng(seed)
  const raw = new RawRequests(prng)
  const transport = byTcp(port, tokens.eve)
  const { next, openSession, tags } = yield* makeRequests(world.served, prng, raw, transport)
  // About every second request goes to the next RPC in turn.
  const requests = isFullScale ? 100_000 : 2.5 * tags.length
  const eve = new HostileClient(transport, prng)
  yield* Effect.addFinalizer(() => eve.close)
  // `withLock` does not wait for its release, which would then change cells between two dumps.
  const isBusyLock = ({ key }: Entry) => format(key).startsWith('(null, "lock", "default", " busy')
  const victimsWork = Effect.andThen(
    Effect.forEach([admin, bob], (context) => Effect.provideContext(work, context), { concurrency: 2 }),
    until(Effect.map(dump, ({ ranges }) => !ranges[0]!.some(isBusyLock)))
  )
  yield* victimsWork
  let state = yield* dump
  const before = victimCells(state.ranges[0]!)
  // The server opens a session of its own when it needs one.
  const isNewSession = (cell: string) =>
    /^\(null, "session", (true|false), "[\w-]+"\)/.test(cell) && !before.includes(cell)
  let checks = 0
  for (; checks * perCheck * perRound < requests; checks++) {
    const working = yield* Effect.forkScoped(victimsWork)
    for (let round = 0; round < perCheck; round++) {
      if (round % 5 === 0) state = yield* dump
      raw.learn(state.ranges[0]!, state.version)
      const sent = [openSession, ...(yield* Effect.replicateEffect(next, perRound))]
      yield* Effect.timeoutOrElse(eve.round(sent), {
        duration: hangMillis,
        orElse: () => Effect.die(new Error(`No response to ${eve.pending.join(", ")}`))
      })
    }
    yield* Fiber.join(working)
    // An administrator's process runs all cleanup actions that the hostile user has left behind.
    const { end, start: first } = Cells.rangeOf(Cells.prefixes.cleanup, "eve")
    const actions = (yield* dump).ranges[0]!.filter(({ key }) => first <= key && key < end)
    const cleanUp = Effect.forEach(actions, ({ key }) => Effect.exit(endSessionWith(Store, key)))
    yield* Effect.provideContext(Effect.andThen(cleanUp, Catalog.list), admin)
    expect(eve.leaks).toEqual([])
    expect(victimCells((yield* dump).ranges[0]!).filter((cell) => !isNewSession(cell))).toEqual(before)
    expect(holders.map((fiber) => fiber.pollUnsafe())).toEqual([undefined, undefined])
    if (isFullScale && checks % 5 === 4) process.stderr.write(`${(checks + 1) * perCheck * perRound} requests\n`)
  }
  expect(yield* Effect.provideContext(busy.done.get, admin)).toBe(2 * checks + 2)

  // The run has reached every RPC, and the allowed ones have worked.
  expect(tags.filter((tag) => !eve.sent.has(tag)).length).toBeLessThan(tags.length / 20)
  const succeeded = [...eve.successes.keys()]
  expect(succeeded.filter((tag) => tag.startsWith("mine ")).length).toBeGreaterThan(40)
  // A call that only changes what the user itself holds needs no permission. It may succeed, but has nothing to change.
  const keepAlives = planOf(world.served).served.flatMap(([tag, { table }]) =>
    Object.entries(table).flatMap(([name, { isKeepAlive, permission }]) =>
      isKeepAlive === true || permission === "own" ? [`${tag}.${name}`] : []
    )
  )
  expect(succeeded.filter((tag) => /^(known|hidden) /.test(tag) && !keepAlives.includes(tag))).toEqual([])
  expect(eve.successes.get("Store.commit")).toBeGreaterThan(requests / 100)

  // Once the user has lost its permissions, none of its locks is left.
  yield* Effect.andThen(eve.close, Fiber.interruptAll(holders))
  const lockAll = Lock.write("/").withLock(Effect.void)
  yield* Effect.provideContext(Effect.andThen(permissions.remove("eve"), lockAll), admin)
})

const test = (name: string, address: () => string) =>
  it(
    `a hostile user learns and changes nothing of others, whose work goes on: ${name} (WEFT_SEED=${seed})`,
    () => run(withLongLease(withoutReports(hostileRun(address())))),
    isFullScale ? 7_200_000 : undefined
  )

it("the hostile run has a member of every kind", () => {
  const members = Object.values(makeWorld().served)
  expect(kinds.filter((kind) => members.every((member) => kind.memberOf(member) === undefined))).toEqual([])
})

test("in memory", () => "inproc")

test("on a file", () => {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), "weft-hostile-"))
  onTestFinished(() => fs.rmSync(directory, { recursive: true, force: true }))
  return `file:${path.join(directory, "store.weft")}`
})

onRedis("Redis", ({ address }) => {
  test("on Redis", address)

  it("a malformed read fails no read of another client, although Redis gets them in one call", () =>
    run(
      Effect.gen(function* () {
        const port = yield* serve({}, Layer.orDie(Backends.layer(address())))
        const open = Layer.build(RemoteStore.layer({ url: `weft://127.0.0.1:${port}` }))
        const [one, other] = [yield* open, yield* open]
        const fails = (client: typeof one, limit: number) =>
          Effect.isFailure(Context.get(client, Backend).read({ keys: [], ranges: [{ start: " a", end: " b", limit }] }))
        for (let i = 0; i < 20; i++)
          expect(yield* Effect.all([fails(one, 1.5), fails(other, 1)], { concurrency: 2 })).toEqual([true, false])
      })
    ))
})
