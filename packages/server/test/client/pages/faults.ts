/**
 * The lasting faults of the simulation of browser clients ("pages"). Each begins, waits, and heals. `Network.ts` has
 * the faults of single messages.
 */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import type { Store } from "@weft/domain"
import * as Api from "../../../src/Api.ts"
import * as BrowserClient from "../../../src/BrowserClient.ts"
import { OpenWebSocket } from "../../../src/client/transport/webSocketTransport.ts"
import type { Cluster } from "../simulation/Cluster.ts"
import { during, hoursPass, isolate } from "../simulation/faults.ts"
import { apis, type Conditions, loginOfOperator } from "./board.ts"
import { type Edit, type Release, users } from "./model.ts"
import { openWebSocket, type Page, type Surroundings } from "./Page.ts"

export interface FaultContext extends Surroundings {
  readonly cluster: Cluster
  readonly conditions: Conditions
  /** Starts a server. Default: with the release that it had. */
  start(server: string, release?: Release): void
  /** Commits a change of the operator. */
  operate(name: Edit["name"], team: string, user: string): Effect.Effect<unknown, unknown, Store>
}

interface Target {
  readonly page: Page
  /** The server of the page. */
  readonly server: string
  readonly millis: number
  /** Waits as long as the fault lasts. */
  readonly lasts: Effect.Effect<void>
  readonly choose: <A>(items: ReadonlyArray<A>) => A
}

type Fault = (stage: FaultContext, target: Target) => Effect.Effect<unknown, unknown, Store>

/** Gives a key of a map another value for a time. */
const replace = (map: Map<string, number>, key: string, value: number) => () => {
  const before = map.get(key)
  map.set(key, value)
  return () => void (before === undefined ? map.delete(key) : map.set(key, before))
}

const deafen = (network: FaultContext["network"], host: Page["host"]) => () => {
  const heal = network.partition((_, to) => to === host.name)
  return () => {
    network.cut(host)
    heal()
  }
}

const otherUser = ({ visit }: Page) => users.find((user) => user !== visit.user)!

const removeMember: Fault = (stage, { choose, lasts, page: { visit } }) =>
  Effect.all([
    stage.operate("leave", "red", visit.user),
    stage.operate("put", "red", "operator"),
    lasts,
    choose([true, true, false]) ? stage.operate("join", "red", visit.user) : Effect.void
  ])

/** A server has only one of these at a time. */
export const ofServers = {
  "server killed": (stage, { lasts, server }) =>
    during(lasts, () => {
      stage.cluster.kill(server)
      return () => stage.start(server)
    }),
  deploy: (stage, { choose, lasts, server }) =>
    Effect.map(Effect.andThen(stage.cluster.stop(server), lasts), () => stage.start(server, choose(["old", "new"]))),
  "server paused": ({ cluster }, { lasts, server }) =>
    during(lasts, () => {
      const { host } = cluster.servers.get(server)!
      host.pause()
      return () => host.wake()
    }),
  "server without its store": ({ network }, { lasts, server }) =>
    during(lasts, () => network.partition((from, to) => from === "store" && to === server))
} satisfies Record<string, Fault>

const ofLinks = {
  offline: ({ network }, { lasts, page }) =>
    during(lasts, () => {
      page.isOffline = true
      network.cut(page.host)
      return () => (page.isOffline = false)
    }),
  "connection reset": ({ network }, { page }) => Effect.sync(() => network.cut(page.host)),
  "silent connection": ({ network }, { page }) => Effect.sync(() => network.silence(page.host)),
  "page partitioned": ({ network }, { lasts, page }) => during(lasts, () => network.partition(isolate(page.host.name))),
  "responses lost": ({ network }, { lasts, page }) => during(lasts, deafen(network, page.host)),
  "laptop closed": ({ network, world }, { choose, lasts, page: { host } }) =>
    during(Effect.all([lasts, hoursPass(world, [choose([3, 23, 25, 100])]), Effect.sleep(500)]), deafen(network, host)),
  "requests late": ({ network }, { lasts, page, server }) =>
    during(lasts, () => network.partition((from, to) => from === page.host.name && to === server)),
  "slow link": ({ network }, { choose, lasts, page }) =>
    during(lasts, replace(network.latencies, page.host.name, choose([400, 700, 1200])))
} satisfies Record<string, Fault>

/** In milliseconds. A page continues without a query that takes more than a second. */
const delays = [30, 600, 1100, 2500]

const ofLoad = {
  // A write starts the slow run, so that the edits of pages overlap with it.
  "slow query": (stage, { choose, lasts, page }) =>
    during(
      Effect.andThen(stage.operate("put", "red", "operator"), lasts),
      replace(stage.conditions.delays, page.visit.screens.at(-1)!.results[0]?.view.query ?? "tasks", choose(delays))
    ),
  "slow authorization": (stage, target) =>
    during(removeMember(stage, target), replace(stage.conditions.delays, "authorize", target.choose(delays))),
  "slow function": ({ conditions }, { choose, lasts }) =>
    during(lasts, replace(conditions.delays, choose(["put", "rename", "remove"]), choose(delays))),
  "store unreachable": ({ network }, { lasts }) => during(lasts, () => network.partition(isolate("store"))),
  // A server checks its store by a commit twice a second, and catches up then. So the page moves there soon.
  "replica of the store lags": ({ cluster, network }, { lasts, page, server }) =>
    during(Effect.all([Effect.sleep(100), Effect.sync(() => network.cut(page.host)), lasts]), () =>
      cluster.lag(server === "s1" ? "s2" : "s1")
    ),
  // Another client of the same user fills a lane of the server.
  overload: ({ network, world }, { choose, millis, page, server }) => {
    const { longRead, longWrite } = Api.remote(apis.old)
    const host = world.addHost("script")
    const payload = { millis: millis + 10_000 }
    const call = choose([
      () => longRead(payload),
      () => longWrite(payload, { idempotencyKey: String(world.prng.uint32()) })
    ])
    // A lane reserves slots for connections that have few calls.
    const client = Effect.replicateEffect(Effect.suspend(call), 4, { concurrency: "unbounded" }).pipe(
      Effect.provide(BrowserClient.layer(apis.old, `ws://${server}`), { local: true }),
      Effect.provideService(OpenWebSocket, () => openWebSocket(network, host, server, page.visit.user))
    )
    const all = Effect.replicateEffect(client, 4, { concurrency: "unbounded" })
    return Fiber.await(host.start(Effect.timeoutOption(all, payload.millis + 100)))
  }
} satisfies Record<string, Fault>

const ofUsers = {
  "member removed": removeMember,
  "user disconnected": (_, { page }) => loginOfOperator.disconnect(page.visit.user),
  "change of user": (_, { page }) => Effect.sync(() => page.logIn(otherUser(page))),
  // Before its first connection, a page can't know whose edits it has.
  "login in another tab": ({ network }, { choose, lasts, page }) =>
    page.hasConnected
      ? during(lasts, () => {
          page.cookie = otherUser(page)
          page.visit.hadOtherCookie = true
          network.cut(page.host)
          return choose<() => void>([() => (page.cookie = page.visit.user), () => page.logIn(page.cookie)])
        })
      : Effect.void,
  "logins fail": ({ conditions, network }, { lasts, page }) =>
    during(lasts, () => {
      conditions.isLoginDown = true
      network.cut(page.host)
      return () => (conditions.isLoginDown = false)
    }),
  "slow logins": ({ conditions }, { choose, lasts }) =>
    during(lasts, replace(conditions.delays, "login", choose([100, 2000, 6000])))
} satisfies Record<string, Fault>

export const faults = { ...ofServers, ...ofLinks, ...ofLoad, ...ofUsers }

export type FaultName = keyof typeof faults

export const faultNames = Object.keys(faults) as ReadonlyArray<FaultName>
