/**
 * One tuple goes round among takers that wait for it on Redis, beside an item of a list and `BLPOP`. A proxy delays each
 * way. `idleTrips` is the median time from the end of one holder to the start of the next, in round trips of the proxy.
 */
import { setTimeout as sleep } from "node:timers/promises"
import * as ManagedRuntime from "effect/ManagedRuntime"
import * as Schema from "effect/Schema"
import { createClient } from "redis"
import * as RedisBackend from "@weft/backends/RedisBackend"
import { Store } from "@weft/domain/Store"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { any } from "@weft/tuplespace/TupleSpace"
import { type Measure, median, type Subject, warmUp, type Workload } from "../lib.ts"
import { must } from "../support/peers.ts"
import { type Proxy, withProxy } from "../support/proxy.ts"
import { onServer } from "./redis.ts"

const delayMillis = 5
const holdMillis = 10
const takers = 8

/** The connection of one taker. */
interface Taker {
  readonly take: () => Promise<unknown>
  readonly put: () => Promise<unknown>
  readonly close: () => Promise<unknown>
}

const measure = async (all: ReadonlyArray<Taker>, { counts }: Proxy, seconds: number): Promise<Measure> => {
  const idle: Array<number> = []
  const state = { isHeld: false, isOver: false, freeSince: 0 }
  const goRound = async ({ put, take }: Taker) => {
    while (!state.isOver) {
      await take()
      must(!state.isHeld, "two takers have the tuple")
      state.isHeld = true
      idle.push(performance.now() - state.freeSince)
      await sleep(holdMillis)
      Object.assign(state, { isHeld: false, freeSince: performance.now() })
      await put()
    }
  }
  await all[0]!.put()
  const rounds = Promise.all(all.map(goRound))
  await sleep(1000 + warmUp(seconds) * 1000)
  const before = { count: idle.length, millis: performance.now(), calls: counts.roundTrips }
  await sleep(seconds * 1000)
  const measured = idle.slice(before.count)
  const result = {
    value: (measured.length * 1000) / (performance.now() - before.millis),
    details: {
      idleTrips: median(measured) / (2 * delayMillis),
      calls: (counts.roundTrips - before.calls) / measured.length
    }
  }
  state.isOver = true
  await rounds
  return result
}

const subject = (name: string, connect: (url: string) => Promise<Taker>): Subject => ({
  name,
  run: (seconds) =>
    onServer({}, (server) =>
      withProxy(server.port, delayMillis, async (proxy) => {
        const all = await Promise.all(Array.from({ length: takers }, () => connect(`redis://127.0.0.1:${proxy.port}`)))
        return measure(all, proxy, seconds).finally(() => Promise.all(all.map(({ close }) => close())))
      })
    )
})

const space = StoreTupleSpace.make("tokens", { tuple: Schema.Tuple([Schema.String, Schema.Int]) })

const ours = subject("take and out", async (url) => {
  const runtime = ManagedRuntime.make(Store.layer(RedisBackend.layer({ url })))
  return {
    take: () => runtime.runPromise(space.take(["token", any])),
    put: () => runtime.runPromise(space.out(["token", 0])),
    close: () => runtime.dispose()
  }
})

const peer = subject("BLPOP and RPUSH", async (url) => {
  const client = await createClient({ url }).connect()
  return { take: () => client.blPop("tokens", 0), put: () => client.rPush("tokens", "0"), close: () => client.close() }
})

export const workloads: ReadonlyArray<Workload> = [
  { name: `${takers} takers wait for one tuple, ${delayMillis} ms each way`, unit: "perSecond", ours, peer, goal: 0.6 }
]
