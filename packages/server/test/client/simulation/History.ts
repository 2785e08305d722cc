/**
 * One history: three users work while faults come and go. Then all faults heal, and the users must make progress.
 * Finally their tokens are revoked, and their streams must end. The seed decides all of it.
 */
import * as Effect from "effect/Effect"
import * as FiberSet from "effect/FiberSet"
import * as Headers from "effect/http/Headers"
import * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import * as Option from "effect/Option"
import type { RequestEncoded } from "effect/rpc/RpcMessage"
import * as Stream from "effect/Stream"
import { DCounter, type Store } from "@weft/domain"
import type { Change } from "@weft/domain/Changes"
import * as Sessions from "@weft/domain/Sessions"
import { permissions } from "../../../src/auth/Permissions.ts"
import * as Collections from "../../../src/Collections.ts"
import { batchTag } from "../../../src/collections/batches/batches.ts"
import { type CallId, fromHeaders } from "../../../src/protocol/calls/callId.ts"
import { account, allPermissions, bank, type Entry } from "./bank.ts"
import { checkCalls, checkStreams } from "./check.ts"
import { Cluster, serverNames } from "./Cluster.ts"
import { layerConnection, sendAgain } from "./connection.ts"
import { type FaultContext, injectFault } from "./faults.ts"
import type { Host } from "./Host.ts"
import { type Cell, type Hold, Ledger } from "./Ledger.ts"
import { Network } from "./Network.ts"
import { playHistory } from "./play.ts"
import { type Activity, leaseMillis, User } from "./User.ts"
import type { World } from "./World.ts"

/** Faults begin within this time, in milliseconds. */
const stormMillis = 1500

/** Longest wait for something that must happen after all faults have healed, in milliseconds. */
const timeoutMillis = 40_000

/** Some stores keep only this many commits for streams. */
const shortLog = 32

const unrelated = DCounter.make("unrelated")

const commitUnrelated = (count: number) =>
  Effect.replicateEffect(Effect.andThen(unrelated.add(1), Effect.yieldNow), count, { discard: true })

class History implements FaultContext {
  readonly world: World
  readonly network: Network
  readonly cluster: Cluster
  readonly users: ReadonlyArray<User>
  readonly busy = new Set<string>()
  readonly running = new Map<Hold, User>()
  private readonly ledger = new Ledger()
  private readonly recentCommits: number
  private readonly doubleRate: number
  /** The host that duplicates messages, and what starts its work. */
  private readonly proxy: Host
  private forkAtProxy: (work: Effect.Effect<void>) => unknown = () => {}
  private doubling = 0
  /** The ids of the batches that clients have sent. */
  private readonly batches = new Set<string>()
  /** The last copy of each payment, by its id. */
  private readonly payments = new Map<string, RequestEncoded>()

  /** Each history has only some kinds of work and of faults, so that these interact more often. */
  constructor(world: World) {
    const { prng } = (this.world = world)
    this.recentCommits = prng.pick([shortLog, 16_384, 16_384])
    this.doubleRate = prng.pick([0, 0.03, 0.1])
    this.network = new Network(world, { delay: prng.pick([0, 0.01, 0.03]), loss: prng.pick([0, 0.01, 0.03]) })
    // The order of a pipeline is most at risk if the store fails while calls of that pipeline run, and more of them follow.
    const isOfOrder = prng.chance(1 / 16)
    // A history whose store is reached over the network costs about twice as much.
    const faultRates: ReadonlyArray<number | undefined> = isOfOrder
      ? [0.015, 0.05]
      : prng.chance(0.25)
        ? [0, 0.003, 0.015]
        : [undefined]
    const faultRate = prng.pick(faultRates)
    const userNames = ["ada", "bob", "eve"].slice(0, prng.pick([2, 2, 3]))
    this.cluster = new Cluster(world, this.network, { users: userNames, recentCommits: this.recentCommits, faultRate })
    const activities: Array<Activity> = [isOfOrder ? "pay" : prng.pick(["note", "pay", "pay"] as const)]
    if (!isOfOrder && prng.chance(0.6)) activities.push(prng.pick(["lock", "lock", "queue"] as const))
    if (!isOfOrder && prng.chance(0.3)) activities.push(prng.pick(["note", "pay", "queue"] as const))
    if (world.meanYieldBudget !== undefined && prng.chance(0.6)) activities.push("rows")
    const version = () => this.cluster.machine.version
    const burstMillis = isOfOrder ? 300 : 4000
    const shared = { ledger: this.ledger, version, activities, burstMillis, running: this.running }
    this.users = userNames.map((name) => new User(world, world.addHost(name), shared))
    this.proxy = world.addHost("proxy")
    world.trace(`${activities.join(", ")}; the store keeps ${this.recentCommits} commits`)
  }

  /** Runs an effect directly on the store, without network or faults. */
  readonly play = Effect.gen({ self: this }, function* () {
    const { cluster, users, world } = this
    yield* this.setUp
    world.isCalm = false
    cluster.faults.resume()
    for (const user of users) user.begin()
    const faults = Array.from({ length: world.prng.between(2, 4) }, () =>
      Effect.delay(injectFault(this), world.prng.between(1, stormMillis))
    )
    // Sometimes two users write the same keys at the same moment, usually at different servers.
    const writers = world.prng.shuffle(users).slice(0, world.prng.pick([1, 1, 2]))
    const crowds = Effect.sync(() => writers.forEach((user) => user.host.isRunning && user.crowd()))
    const work = Effect.delay(crowds, world.prng.between(1, stormMillis - 1))
    yield* Effect.all([...faults, work, Effect.sleep(stormMillis)], { concurrency: "unbounded", discard: true })
    world.trace("all faults heal")
    world.isCalm = true
    cluster.faults.heal()
    for (const user of users) user.isActive = false
    const isIdle = () => this.doubling === 0 && users.every(({ pending }) => pending === 0)
    yield* this.expect(() => (isIdle() ? [] : ["progress: a call, a lock or a handler has not ended"]))
    yield* this.proceed
    if (this.recentCommits === shortLog) yield* this.reconnectInBusyStore
    if (world.prng.chance(0.2)) yield* this.revokeAll
    // An item may still be leased to a session that has ended. Servers check for such sessions at an interval that
    // follows from their own, longer lease.
    yield* this.expect(() => checkCalls(this.ledger), timeoutMillis, this.readQueue)
  })

  private readonly revokeAll = Effect.gen({ self: this }, function* () {
    const { cluster, users } = this
    for (const user of users) {
      user.wasRefused = true
      user.followsAgain = false
      cluster.setToken(user.host.name, false)
    }
    const isOpen = () => users.some(({ following }) => following > 0)
    yield* this.expect(() => (isOpen() ? ["stream: one is still open without a token"] : []), 5000)
  })

  private readonly setUp = Effect.gen({ self: this }, function* () {
    const { cluster, world } = this
    yield* permissions.setMany(this.users.map(({ host }) => [host.name, allPermissions] as const))
    for (const [cell, ref] of Object.entries({ note: bank.note, guarded: bank.guarded, account, cells: bank.cells })) {
      const changes: Stream.Stream<Change<unknown, Entry>, unknown, Store> = ref.changes({
        from: cluster.machine.version
      })
      const record = Stream.runForEach(changes, (change) => {
        if (change._tag === "Deleted" && cell === "cells") {
          this.ledger.removed.push({ op: change.oldValue.op, version: change.version })
          return Effect.sync(() => world.note("store: removed a row", change.oldValue.op))
        }
        if (!("value" in change)) return Effect.sync(() => world.violate(`the store has reported ${change._tag}`))
        const { value, version } = change
        this.ledger.writes[cell as Cell].push({
          ...value,
          version,
          key: change.key,
          after: "oldValue" in change ? change.oldValue.op : ""
        })
        return Effect.sync(() => world.trace(`the store has ${value.op} at version ${version}`))
      })
      yield* Effect.forkScoped(record)
    }
    for (const name of serverNames) cluster.start(name)
    this.proxy.start(
      Effect.scoped(
        Effect.flatMap(FiberSet.makeRuntime(), (fork) => {
          this.forkAtProxy = fork
          return Effect.never
        })
      )
    )
    yield* Effect.sleep(30)
    for (const user of this.users) this.connect(user)
    yield* Effect.sleep(200)
  })

  private connect({ host, run }: User): void {
    const { prng } = this.world
    if (prng.chance(0.15)) {
      host.aheadMillis = prng.pick([-180, -30, 5, 180]) * 60_000
      this.world.note("fault: wrong clock", `${host.name} is ${host.aheadMillis} ms ahead`)
    }
    const servers = prng.shuffle(serverNames)
    const connection = layerConnection(this.network, host, servers, (request) => this.mayDouble(host.name, request))
    const client = Collections.layerRemote(bank, { timeout: prng.pick([600, 1500, 30_000, 30_000]) })
    const warnings = Logger.make(({ message }) => {
      if (!String(message).includes("requeue is not confirmed")) return
      this.ledger.unconfirmedRequeues++
      this.world.note("call: requeue not confirmed", host.name)
    })
    host.start(
      Effect.scoped(run).pipe(
        Effect.provide(Layer.provide(client, [connection, Logger.layer([warnings])])),
        Effect.provideService(Sessions.Lease, leaseMillis)
      )
    )
  }

  /** Random faults seldom hit a batch in flight, so sending a batch sometimes triggers a connection fault. */
  private noteBatch(user: string, { headers }: RequestEncoded): void {
    const { network, world } = this
    const id = headers.find(([name]) => name === "weft-call")![1]
    if (this.batches.size === 0) world.note("batch: history with one")
    world.note(this.batches.has(id) ? "batch: sent again" : "batch: sent", user)
    this.batches.add(id)
    if (world.isCalm || !world.prng.chance(0.25)) return
    const { host } = this.users.find((each) => each.host.name === user)!
    world.sim.after(3 * world.prng.unit(), () => world.isCalm || network.cut(host))
  }

  private mayDouble(user: string, request: RequestEncoded): void {
    const { world } = this
    if (request.tag === batchTag) this.noteBatch(user, request)
    const withdrawn = request.tag.startsWith("pay.call") ? this.withdrawnBy(request) : undefined
    if (world.isCalm) return
    // The next call of a series also stops late copies. So a copy tests the withdrawal only if it follows closely.
    if (withdrawn !== undefined && world.prng.chance(0.5)) this.double(user, withdrawn, 100)
    if (world.prng.chance(this.doubleRate)) this.double(user, request, 2000)
  }

  /** Remembers the copy of a payment. For a withdrawal, returns the last copy of its call. */
  private withdrawnBy(request: RequestEncoded): RequestEncoded | undefined {
    const { isWithdrawal, sequence, series } = fromHeaders(Headers.fromInput(request.headers), true) as CallId
    if (isWithdrawal === true) return this.payments.get(`${series}:${sequence}`)
    return void this.payments.set(`${series}:${sequence}`, request)
  }

  private double(user: string, request: RequestEncoded, maxMillis: number): void {
    const { network, world } = this
    const { payload, tag } = request
    const text = payload instanceof Uint8Array ? Buffer.from(payload).toString() : JSON.stringify(payload)
    const ops = text.match(/[a-z]+\.[a-z]+\d+;/g) ?? []
    // A take or a removal has no name in its payload.
    const kind = { "inbox.pollUpTo": "poll", "cells.removeFirst": "removal" }[tag]
    const open = this.ledger.calls.filter((call) => call.op.startsWith(`${user}.${kind}`) && call.outcome === undefined)
    for (const each of kind === undefined ? ops : open.map((call) => call.op)) this.ledger.doubled.add(each)
    const [millis, server] = [maxMillis ** world.prng.unit(), world.prng.pick(serverNames)]
    world.note("fault: doubled request", `${tag} ${ops[0] ?? user}, to ${server} in ${Math.round(millis)} ms`)
    this.doubling++
    const sent = Effect.delay(sendAgain(network, this.proxy, user, server, request), millis)
    this.forkAtProxy(Effect.map(sent, () => void this.doubling--))
  }

  /** Waits until `look` finds no violation, and reports those that last. */
  private expect(
    look: () => ReadonlyArray<string>,
    maxMillis = timeoutMillis,
    prepare: Effect.Effect<unknown, unknown, Store> = Effect.void
  ) {
    return Effect.gen({ self: this }, function* () {
      for (let millis = 0; ; millis += 100) {
        yield* prepare
        const found = look()
        if (found.length === 0) return
        if (millis >= maxMillis) return yield* Effect.fail(found)
        yield* Effect.sleep(100)
      }
    })
  }

  private readonly readQueue = Effect.map(
    Effect.all([bank.inbox.values(), bank.inbox.delayed()]),
    ([ready, delayed]) => {
      this.ledger.left = [...ready, ...delayed.flatMap(({ value }) => Option.toArray(value))]
    }
  )

  /** Each user writes once more, and each stream gets a last change. */
  private readonly proceed = Effect.gen({ self: this }, function* () {
    // A connection may have fallen silent in the last moment of the faults.
    const { network } = this
    for (const user of this.users) user.probe(network.cutIfFaulty(user.host) || network.isResending)
    yield* this.expect(() => (this.users.some(({ pending }) => pending > 0) ? ["progress: a write hangs"] : []))
    yield* this.deliverChange
  })

  private readonly deliverChange = Effect.gen({ self: this }, function* () {
    for (const ref of [bank.note, bank.guarded])
      yield* ref.set({ op: `end${this.cluster.machine.version}`, balance: 0 })
    yield* Effect.sleep(10)
    yield* this.expect(() => checkStreams(this.ledger, this.recentCommits))
  })

  /** The store truncates the last change of each stream, while all are connected. They have missed nothing. */
  private readonly reconnectInBusyStore = Effect.gen({ self: this }, function* () {
    const { streams } = this.ledger
    if (streams.length === 0) return
    const lengths = streams.map(({ seen }) => seen.length)
    for (let i = 0; i < 9; i++) yield* Effect.delay(commitUnrelated(this.recentCommits / 8), 20)
    yield* Effect.sleep(20)
    for (const { host } of this.users) this.network.cut(host)
    this.world.note("fault: reconnect in a busy store", "all users")
    yield* this.deliverChange
    for (const [i, { cell, client, seen }] of streams.entries())
      if (seen.slice(lengths[i]).some((element) => "to" in element))
        this.world.violate(`stream: the changes of ${cell} at ${client} have a gap, but have missed nothing`)
  })

  readonly forgetChanges = Effect.suspend(() => commitUnrelated(this.recentCommits === shortLog ? shortLog + 1 : 0))
}

export const play = (seed: number): Promise<World> => playHistory(seed, (world) => new History(world))
