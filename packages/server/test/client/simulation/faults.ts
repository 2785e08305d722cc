/**
 * The lasting faults of the simulation of typed clients. Each begins, waits, and heals. `Network.ts` has the faults of
 * single messages.
 */
import * as Effect from "effect/Effect"
import type { Store } from "@weft/domain"
import { permissions } from "../../../src/auth/Permissions.ts"
import { allPermissions } from "./bank.ts"
import { type Cluster, serverNames } from "./Cluster.ts"
import type { Hold } from "./Ledger.ts"
import type { Network } from "./Network.ts"
import type { User } from "./User.ts"
import type { World } from "./World.ts"

export interface FaultContext {
  readonly world: World
  readonly network: Network
  readonly cluster: Cluster
  readonly users: ReadonlyArray<User>
  /** The users and servers that have a fault now. */
  readonly busy: Set<string>
  /** Who works under a lock or a lease now. */
  readonly running: ReadonlyMap<Hold, User>
  /** Makes a store with a short log truncate all of it. */
  readonly forgetChanges: Effect.Effect<void, unknown, Store>
}

interface Target<U> {
  readonly user: U
  /** The server to which the user has last sent something. */
  readonly server: string
  /** Waits as long as the fault lasts. */
  readonly lasts: Effect.Effect<void, unknown, Store>
}

type Fault<U = Pick<User, "host">> = (
  stage: Pick<FaultContext, "cluster" | "network" | "world">,
  target: Target<U>
) => Effect.Effect<unknown, unknown, Store>

/** Runs `begin`, and after `lasts` the function that it has returned. */
export const during = (lasts: Effect.Effect<unknown, unknown, Store>, begin: () => () => void) =>
  Effect.flatMap(Effect.sync(begin), (heal) => Effect.map(lasts, heal))

export const isolate = (name: string) => (from: string, to: string) => from === name || to === name

/**
 * Three servers that idle for hours would cost more than all the rest. So all hosts stop for that time: the timers of
 * the servers are due afterwards, and those of the others have stood still.
 */
export const hoursPass = (world: World, hours = [0.5, 0.9, 1.5, 2.5, 6]): Effect.Effect<void> =>
  Effect.callback((resume) => {
    const running = world.hosts.filter(({ isRunning }) => isRunning)
    for (const host of running) serverNames.includes(host.name) ? host.pause() : host.suspend()
    world.sim.after(world.prng.pick(hours) * 3_600_000, () => {
      for (const host of running) host.wake()
      resume(Effect.void)
    })
  })

const ofServers: Record<string, Fault> = {
  "server killed": ({ cluster }, { lasts, server }) =>
    during(lasts, () => {
      cluster.kill(server)
      return () => cluster.start(server)
    }),
  "server shut down": ({ cluster }, { lasts, server }) =>
    Effect.map(Effect.andThen(cluster.stop(server), lasts), () => cluster.start(server)),
  "server paused": ({ cluster }, { lasts, server }) => {
    const { host } = cluster.servers.get(server)!
    return during(lasts, () => {
      host.pause()
      return () => host.wake()
    })
  },
  "server partitioned": ({ network }, { lasts, server }) => during(lasts, () => network.partition(isolate(server))),
  "server without its store": ({ network, world }, { lasts, server }) => {
    const hearsOnly = world.prng.chance(0.5)
    const blocks = (from: string, to: string) =>
      (from === "store" && to === server) || (!hearsOnly && from === server && to === "store")
    return during(lasts, () => network.partition(blocks))
  }
}

const ofClients: Record<string, Fault> = {
  "client partitioned": ({ network }, { lasts, user }) =>
    during(lasts, () => network.partition(isolate(user.host.name))),
  "client hears nothing": ({ network }, { lasts, user }) =>
    during(lasts, () => network.partition((_, to) => to === user.host.name)),
  "client paused": (_, { lasts, user: { host } }) =>
    during(lasts, () => {
      host.pause()
      return () => host.wake()
    })
}

/** The faults that need only the host of a client. */
export const faultsOfHosts = { ...ofServers, ...ofClients }

const ofUsers: Record<string, Fault<User>> = {
  ...ofClients,
  "client sleeps for hours": ({ network, world }, { lasts, user: { host } }) => {
    const night = Effect.all([lasts, hoursPass(world), Effect.sleep(50)])
    return during(night, () => {
      host.suspend()
      const heal = network.partition(isolate(host.name))
      return () => {
        if (world.prng.chance(0.7)) network.cut(host)
        heal()
        host.wake()
      }
    })
  },
  "token revoked": ({ cluster }, { lasts, user }) =>
    during(lasts, () => {
      user.wasRefused = true
      cluster.setToken(user.host.name, false)
      return () => cluster.setToken(user.host.name, true)
    }),
  "rights withdrawn": Effect.fnUntraced(function* ({ world }, { lasts, user }) {
    user.wasRefused = true
    user.permissionsMillis = Number.POSITIVE_INFINITY
    yield* permissions.set(user.host.name, {})
    yield* lasts
    yield* permissions.set(user.host.name, allPermissions)
    user.permissionsMillis = world.sim.elapsedMillis
  })
}

const faults: Record<string, Fault<User>> = { ...ofServers, ...ofUsers }

export const faultNames = Object.keys(faults)

/**
 * Lets a user start some calls, and injects a fault while these are in flight. It prefers a user that holds something.
 */
export const injectFault = Effect.fnUntraced(function* (stage: FaultContext) {
  const { busy, network, users, world } = stage
  const { prng } = world
  // Few histories reach their store over the network, so these histories get store outages more often.
  const lost = "server without its store"
  const possible = stage.cluster.isStoreFar ? [...faultNames, lost, lost] : faultNames.filter((name) => name !== lost)
  const holders = [...stage.running.values()]
  const isAimed = holders.length > 0 && prng.chance(0.6)
  const name = prng.pick(isAimed ? [...Object.keys(ofUsers), "client partitioned", "client hears nothing"] : possible)
  const user = prng.pick(isAimed ? holders : users)
  if (user.host.isRunning) user.burst()
  yield* Effect.sleep(20 * prng.unit() ** 2)
  const server = network.serverOf(user.host) ?? prng.pick(serverNames)
  const victim = name in ofServers ? server : user.host.name
  if (busy.has(victim)) return
  busy.add(victim)
  // Some faults end before anybody notices them, and some outlast a lease.
  const millis = prng.chance(isAimed ? 0.7 : 0.3)
    ? prng.between(1600, 2600) + (isAimed ? 700 : 0)
    : prng.between(20, 1200)
  world.note(`fault: ${name}`, `${victim} for ${millis} ms`)
  const lasts = Effect.andThen(Effect.sleep(millis), prng.chance(0.3) ? stage.forgetChanges : Effect.void)
  yield* faults[name]!(stage, { user, server, lasts })
  world.trace(`healed: ${name}: ${victim}`)
  busy.delete(victim)
})
