/**
 * One history of leases: clients work off items through two servers, while faults come and go. Then all faults heal, and
 * each item must be acknowledged. Finally the same takers must fill their slots, and acknowledge without delay.
 *
 * The end of a session releases all its leases, and would hide a lost one. So most clients have a lease of ten minutes.
 *
 * Some histories are a *competition*. Their servers have the store over the network, and each has busy clients. Items
 * arrive as backlogs, so the exchanges of both servers conflict. Further faults are aimed at their commits (`Probe.ts`).
 */
import { Effect, Fiber, FiberSet, Latch, Layer, Option, Stream } from "effect"
import type { RequestEncoded } from "effect/rpc/RpcMessage"
import { Sessions, Store, Tx } from "@weft/domain"
import { permissions } from "../../../../src/auth/Permissions.ts"
import * as Collections from "../../../../src/Collections.ts"
import * as StoreServer from "../../../../src/StoreServer.ts"
import { Cluster, serverNames } from "../Cluster.ts"
import { layerConnection, sendAgain } from "../connection.ts"
import { faultsOfHosts } from "../faults.ts"
import { type Host, withFixedBudget } from "../Host.ts"
import { Network } from "../Network.ts"
import { playHistory } from "../play.ts"
import { leaseMillis } from "../User.ts"
import type { World } from "../World.ts"
import { api, apiOfProcess, colors, finished, type Gauge, gaugeOf, type Kind, kinds, put } from "./api.ts"
import { checkCounts, checkDeliveries, type Deliveries, type Delivery, leftovers, lostItems } from "./check.ts"
import { Consumer, type Stage } from "./Consumer.ts"
import { aimedFaults, type Moment, Probe } from "./Probe.ts"

const servers = serverNames.slice(0, 2)

/** Faults begin, and items arrive, within this time, in milliseconds. */
const stormMillis = 1200

/** Longest wait for the items after the faults, in milliseconds. An item may have a backoff of a minute. */
const drainMillis = 90_000

/**
 * After the faults, only a backoff may hide an item for longer than this, in milliseconds. The items of a dead client
 * take up to 8 seconds, because the servers watch its session at the pace of their own lease.
 */
const hiddenMillis = 12_000

/** Without faults, an acknowledgement commits within this many milliseconds. A message takes at most 3. */
const acknowledgeMillis = 200

/** A history kills or stops at most this many servers at a commit. */
const maxAimedFaults = 2

const callOfLease = /\.(lease|end|acknowledge|complete|progress)$|^finish\./

class History implements Stage {
  readonly world: World
  readonly network: Network
  readonly cluster: Cluster
  readonly used: ReadonlyArray<Kind>
  readonly isCompetition: boolean
  readonly deliveries: Deliveries = new Map()
  readonly gate = Latch.makeUnsafe(true)
  readonly version = () => this.cluster.machine.version
  private readonly consumers: ReadonlyArray<Consumer>
  private readonly gauges = new Map<Kind, Gauge>()
  /** The clients and servers that have a fault now. */
  private readonly busy = new Set<string>()
  /** The probabilities that a call of a lease loses its response, and that the network duplicates it. */
  private readonly rates: { readonly cut: number; readonly double: number }
  private readonly proxy: Host
  private readonly probe: Probe
  private readonly programs = new Map<Consumer, Fiber.Fiber<unknown, unknown>>()
  /** The faults that were aimed at a commit, and have yet to heal. */
  private readonly healing: Array<Effect.Effect<unknown>> = []
  private forkAtDirector: (work: Effect.Effect<unknown, never, Store>) => Fiber.Fiber<unknown> = Effect.runFork as never
  /** How often each moment of a transaction has come. */
  private readonly moments = new Map<string, number>()
  /** Sessions that end after this version were closed, and have not crashed. */
  private lastVersion = Infinity
  private forkAtProxy: (work: Effect.Effect<void>) => unknown = () => {}

  constructor(world: World, isCompetition: boolean) {
    const { prng } = (this.world = world)
    this.isCompetition = isCompetition
    const users = ["ada", "bob", "eve"].slice(0, prng.pick(isCompetition ? [2, 3] : [1, 2, 2, 2, 3]))
    this.rates = { cut: prng.pick([0, 0.03, 0.1]), double: prng.pick([0, 0.05, 0.2]) }
    this.network = new Network(world, { delay: prng.pick([0, 0.01]), loss: prng.pick([0, 0.01]) })
    this.cluster = new Cluster(world, this.network, {
      users,
      recentCommits: 16_384,
      faultRate: isCompetition || prng.chance(0.25) ? prng.pick([0, 0.003, 0.015]) : undefined,
      serve: (options, name) =>
        Layer.provide(
          StoreServer.layerWith(apiOfProcess(), options),
          Layer.effectDiscard(this.probe.watchServer(name, (moment) => this.aimAt(moment)))
        )
    })
    this.probe = new Probe(world, this.cluster.machine)
    this.used = prng.shuffle(kinds).slice(0, prng.chance(0.15) ? 2 : 1)
    this.consumers = [
      ...users.map((name, i) => new Consumer(this, name, i === 0 || prng.chance(0.5))),
      ...(isCompetition && prng.chance(0.3) ? [new Consumer(this, "local", true, true)] : [])
    ]
    // The first client never dies, and can take each item.
    const { takers } = this.consumers[0]!
    for (const kind of this.used)
      if (!takers.some((each) => each.kind === kind && each.slots > 0 && each.color === undefined))
        takers.push({ kind, way: "worker", slots: 2 })
    this.proxy = world.addHost("proxy")
    for (const { host, isSteady, takers } of this.consumers)
      world.trace(`${host.name}: ${JSON.stringify({ isSteady, takers })}`)
  }

  readonly play = Effect.gen({ self: this }, function* () {
    const { cluster, network, world } = this
    const { prng } = world
    yield* this.setUp
    world.isCalm = false
    cluster.faults.resume()
    for (const consumer of this.consumers) this.programs.set(consumer, this.start(consumer))
    const events = Array.from({ length: prng.between(3, 5) }, (_, i) =>
      Effect.delay(
        Effect.andThen(
          this.add(prng.pick(this.used), this.isCompetition ? prng.between(8, 20) : prng.between(1, 6)),
          i < 2 ? Effect.void : this.injectFault
        ),
        stormMillis * prng.unit()
      )
    )
    yield* Effect.all([...events, Effect.sleep(stormMillis)], { concurrency: "unbounded", discard: true })
    while (this.healing.length > 0) yield* this.healing.pop()!
    world.trace("all faults heal")
    world.isCalm = true
    cluster.faults.heal()
    for (const { host } of this.alive) network.cutIfFaulty(host)
    yield* this.expect(this.hidden, hiddenMillis)
    yield* this.expect(this.unfinished, drainMillis)
    const kind = prng.pick(this.used)
    yield* this.fillSlots(kind)
    yield* this.acknowledgeBesideWaits(kind)
    yield* this.leave
  }).pipe(Effect.ensuring(Effect.suspend(() => Effect.orDie(this.checkStore))))

  private get alive(): ReadonlyArray<Consumer> {
    return this.consumers.filter(({ isDead }) => !isDead)
  }

  private get clients(): ReadonlyArray<Consumer> {
    return this.alive.filter(({ isLocal }) => !isLocal)
  }

  private readonly setUp = Effect.gen({ self: this }, function* () {
    yield* permissions.setMany(
      this.consumers.map(({ host }) => [host.name, { write: ["*"], functions: ["*"] }] as const)
    )
    for (const kind of this.used) {
      yield* this.add(kind, this.world.prng.between(1, 4))
      this.gauges.set(kind, yield* gaugeOf(kind))
    }
    const noteProgress = Stream.runForEach(api.jobs.events({ from: this.version() }), (event) =>
      Effect.sync(() => {
        if (event._tag === "Progress")
          this.noteStored(String(event.progress), { progressVersion: event.version }, event.id)
      })
    )
    yield* Effect.forkScoped(noteProgress)
    this.forkAtDirector = yield* FiberSet.makeRuntime<Store, unknown, never>()
    for (const name of servers) this.cluster.start(name)
    const forks = Effect.map(FiberSet.makeRuntime(), (fork) => (this.forkAtProxy = fork))
    this.proxy.start(Effect.scoped(Effect.andThen(forks, Effect.never)))
    yield* Effect.sleep(30)
  })

  /** Adds items in one transaction. */
  private add(kind: Kind, count: number, color?: string) {
    return Effect.suspend(() => {
      const items = Array.from({ length: count }, (_, i) => `${kind}${this.deliveries.size + i}`)
      for (const item of items) this.deliveries.set(item, [])
      this.world.trace(`adding ${items.join(", ")}`)
      return Tx.transact(Effect.all(items.map((item) => put(kind, item, color ?? this.world.prng.pick(colors)))))
    })
  }

  private start(consumer: Consumer): Fiber.Fiber<unknown, unknown> {
    const { prng } = this.world
    const { host, isLocal, isSteady, run } = consumer
    const withLease = Effect.provideService(Sessions.Lease, isSteady ? 600_000 : leaseMillis)
    if (isLocal) {
      // The cast is right, because a local consumer calls no remote handle.
      const program = Effect.andThen(this.probe.watchLocalWorker, Effect.scoped(run) as Effect.Effect<never>)
      return host.start(withFixedBudget(withLease(Effect.provide(program, Store.layer(this.cluster.storeOf(host))))))
    }
    const inTurn = this.consumers.indexOf(consumer) % 2 === 0 ? servers : servers.toReversed()
    const order = this.isCompetition ? inTurn : prng.shuffle(servers)
    const connection = layerConnection(this.network, host, order, (call) => this.disturb(host, call))
    const client = Collections.layerRemote(api, { timeout: isSteady ? 30_000 : prng.pick([600, 30_000]) })
    return host.start(withLease(Effect.provide(Effect.scoped(run), Layer.provide(client, connection))))
  }

  /** Injects a fault right before or after a commit. Each label gets a share of these faults, however rare it is. */
  private aimAt({ label, server, when }: Moment): void {
    const { busy, cluster, network, world } = this
    const { prng } = world
    if (world.isCalm || !this.isCompetition || busy.has(server)) return
    const moment = `${when}: ${label}`
    const times = (this.moments.get(moment) ?? 0) + 1
    this.moments.set(moment, times)
    if (this.healing.length >= maxAimedFaults || world.sim.elapsedMillis > stormMillis) return
    // Few exchanges take two commits, so the moment between these gets more faults.
    const isBetween = when === "before" && label.endsWith(".collect")
    if (!prng.chance(isBetween ? 0.6 : 0.6 / (times + 3))) return
    const name = isBetween && prng.chance(0.5) ? "calls cut" : prng.pick(aimedFaults)
    const clients = this.clients.filter(({ host }) => network.serverOf(host) === server)
    const mortal = clients.find(({ host, isSteady }) => !isSteady && !busy.has(host.name))
    if (clients.length === 0 || (name === "client killed" && mortal === undefined)) return
    world.note(`${name} ${moment}`, server)
    world.note(`${name} ${when}: ${label.replace(/^\w+/, "*")}`)
    world.note(`${name} ${when} a commit`)
    if (name === "calls cut") return clients.forEach(({ host }) => network.cut(host))
    if (name === "client killed") return this.kill(mortal!)
    busy.add(server)
    if (name === "server killed") cluster.kill(server)
    const ended = name === "server killed" ? Effect.void : Effect.suspend(() => cluster.stop(server))
    const restart = Effect.map(Effect.andThen(ended, Effect.sleep(prng.between(20, 200))), () => {
      cluster.start(server)
      busy.delete(server)
    })
    this.healing.push(Fiber.join(this.forkAtDirector(restart)))
  }

  private kill(user: Consumer): void {
    user.isDead = true
    user.host.pause()
    // A machine that loses its power closes no connection.
    if (this.world.prng.chance(0.5)) this.network.kill(user.host)
  }

  /** Random faults seldom hit a call in flight. So this aims at the calls of leases. */
  private disturb(host: Host, request: RequestEncoded): void {
    const { network, world } = this
    const { prng } = world
    const match = callOfLease.exec(request.tag)
    if (world.isCalm || match === null) return
    const call = match[1] ?? "finish"
    if (prng.chance(this.rates.cut)) {
      world.note(`cut: ${call}`, host.name)
      const heal = network.partition((_, to) => to === host.name)
      world.sim.after(20 * prng.unit(), () => {
        network.cut(host)
        heal()
      })
    }
    if (prng.chance(this.rates.double)) {
      const [millis, server] = [1000 ** prng.unit() - 1, prng.pick(servers)]
      world.note(`doubled: ${call}`, `${host.name} to ${server} in ${Math.round(millis)} ms`)
      this.forkAtProxy(Effect.delay(sendAgain(network, this.proxy, host.name, server, request), millis))
    }
  }

  private readonly injectFault = Effect.gen({ self: this }, function* () {
    const { busy, network, world } = this
    const { prng } = world
    yield* Effect.sleep(30 * prng.unit() ** 2)
    const user = prng.pick(this.clients.flatMap((each) => (each.isSteady ? [each] : [each, each, each])))
    const aimed = user.isSteady ? [] : ["client killed", "client killed", "client paused", "client partitioned"]
    const name = prng.pick([...Object.keys(faultsOfHosts), "connection silent", ...aimed, ...aimed])
    const server = network.serverOf(user.host) ?? prng.pick(servers)
    const victim = name.startsWith("server") ? server : user.host.name
    if (busy.has(victim) || (name === "server without its store" && !this.cluster.isStoreFar)) return
    if (name === "connection silent") {
      // The server keeps the waiting takes of this connection, and they compete with their own retries.
      world.note(`fault: ${name}`, victim)
      network.silence(user.host)
      return yield* Effect.delay(this.add(prng.pick(this.used), 1), prng.between(1000, 2500))
    }
    busy.add(victim)
    const millis = prng.chance(user.isSteady ? 0.15 : 0.7) ? prng.between(1600, 4500) : prng.between(20, 800)
    world.note(`fault: ${name}`, `${victim} for ${millis} ms`)
    if (name === "client killed") return this.kill(user)
    yield* faultsOfHosts[name]!(this, { user, server, lasts: Effect.sleep(millis) })
    world.trace(`healed: ${name}: ${victim}`)
    busy.delete(victim)
  })

  /** Waits until `look` finds no violation, and fails with those that last. */
  private expect(look: Effect.Effect<ReadonlyArray<string>, unknown, Store>, maxMillis: number) {
    return Effect.gen(function* () {
      for (let millis = 0; ;) {
        const stepMillis = Math.min(20 + millis / 2, maxMillis - millis)
        const found = yield* Effect.delay(look, stepMillis)
        if (found.length === 0) return
        if ((millis += stepMillis) >= maxMillis) return yield* Effect.fail(found)
      }
    })
  }

  /** The first client takes any item at once. So an item that is not done, and in no backoff, is hidden from it. */
  private readonly hidden = Effect.gen({ self: this }, function* () {
    const found: Array<string> = []
    for (const [kind, gauge] of this.gauges) {
      const { delayed, left } = yield* gauge
      const undone = lostItems(new Map([...this.deliveries].filter(([item]) => item.startsWith(kind))))
      const count = Math.max(left, undone.length) - delayed
      if (count > 0) found.push(`hidden: ${count} of ${kind} are neither done nor in a backoff`)
    }
    return found
  })

  private readonly unfinished = Effect.gen({ self: this }, function* () {
    const found = lostItems(this.deliveries)
    for (const [kind, gauge] of this.gauges) {
      const { leased, left } = yield* gauge
      if (left > 0) found.push(`lost: ${kind} has ${left} items left, of which ${leased} are leased`)
    }
    if (this.alive.some(({ pending }) => pending > 0)) found.push("progress: a call or an interruption hangs")
    return found
  })

  /** With more items than slots, each slot holds exactly one. So no fault has cost a slot, and nobody takes ahead. */
  private fillSlots(kind: Kind) {
    const color = this.world.prng.pick(colors)
    const slots = this.alive
      .flatMap(({ takers }) => takers.filter((taker) => taker.kind === kind && (taker.color ?? color) === color))
      .reduce((sum, taker) => sum + taker.slots, 0)
    const look = Effect.map(this.gauges.get(kind)!, ({ leased }) =>
      leased === slots ? [] : [`slots: ${leased} of ${kind} are leased for ${slots} slots`]
    )
    return Effect.all([
      this.gate.close,
      this.add(kind, slots + 2, color),
      this.expect(look, drainMillis),
      Effect.sleep(100),
      this.expect(look, drainMillis),
      this.gate.open,
      this.expect(this.unfinished, drainMillis)
    ])
  }

  /** One handler ends while all other takers wait. */
  private acknowledgeBesideWaits(kind: Kind) {
    return Effect.gen({ self: this }, function* () {
      yield* this.gate.close
      yield* this.add(kind, 1)
      const all = [...this.deliveries.values()].at(-1)!
      yield* this.expect(
        Effect.sync(() => (all.length > 0 ? [] : ["progress: an item wakes no taker"])),
        drainMillis
      )
      yield* this.gate.open
      const look = Effect.map(this.gauges.get(kind)!, ({ left }) =>
        left === 0 ? [] : [`delay: ${all[0]!.name} is not acknowledged after ${acknowledgeMillis} ms`]
      )
      yield* this.expect(look, acknowledgeMillis)
    })
  }

  /** All clients stop. Their sessions must leave nothing in the store. */
  private readonly leave = Effect.gen({ self: this }, function* () {
    this.world.trace("all clients stop")
    this.lastVersion = this.version()
    yield* Fiber.interruptAll(this.alive.map((consumer) => this.programs.get(consumer)!))
    yield* this.expect(
      Effect.sync(() => leftovers(this.cluster.machine)),
      hiddenMillis
    )
  })

  /** Records that the store has something which the delivery `by` has sent for `item`. */
  private noteStored(by: string, facts: Partial<Delivery>, item = by.split("/")[0]!): void {
    const delivery = this.deliveries.get(item)?.find(({ name }) => name === by)
    if (delivery === undefined) this.world.violate(`stale: the store has "${by}" for ${item}`)
    else Object.assign(delivery, facts)
  }

  private readonly checkStore = Effect.gen({ self: this }, function* () {
    for (const by of yield* finished.values()) this.noteStored(by, { isConfirmed: true })
    for (const { id, result } of yield* api.jobs.list("completed", { limit: 1000 }))
      this.noteStored(Option.getOrThrow(result), { isConfirmed: true }, id)
    const crashes = this.probe.sessionEnds.flatMap(({ user, version }) => {
      const { isSteady, slotsFor } = this.consumers.find(({ host }) => host.name === user)!
      return isSteady || version > this.lastVersion ? [] : [{ version, slotsFor }]
    })
    for (const violation of [...checkCounts(this.deliveries, crashes), ...checkDeliveries(this.deliveries)])
      this.world.violate(violation)
  })
}

/** Two of five histories are a competition. */
export const play = (seed: number): Promise<World> => playHistory(seed, (world) => new History(world, seed % 5 < 2))
