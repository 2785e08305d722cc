/**
 * Calls of a collection over TCP, beside calls of Effect's RPC without Weft. Rates are per second of CPU time of
 * the server and its client together.
 */
import * as Effect from "effect/Effect"
import * as RpcClient from "effect/rpc/RpcClient"
import { createClient } from "redis"
import { protocol } from "../../packages/server/test/support/connection.ts"
import type { Subject, Workload } from "../lib.ts"
import { FIBERS } from "../support/peers.ts"
import { onServer as onRedis } from "./redis.ts"
import { Bare, keyOf, KEYS, text } from "./remoteChild.ts"
import { besideServer, onServer, rateOfBoth, remote } from "./remote.ts"

const entries = Array.from({ length: KEYS }, (_, i) => [keyOf(i), text] as const)

const ours = (call: "get" | "set", fibers: number): Subject => ({
  name: `${call} of a remote DMap, ${fibers} fibers`,
  run: (seconds) => {
    const one = (i: number) => (call === "get" ? remote.users.get(keyOf(i)) : remote.users.set(keyOf(i), text))
    return onServer((cpu) => {
      const rate = rateOfBoth((fiber) => (i) => one(fiber + i), fibers, seconds, cpu)
      return Effect.map(Effect.andThen(remote.users.setMany(entries), rate), (value) => ({ value }))
    })
  }
})

const bare = (call: "get" | "set", fibers: number): Subject => ({
  name: `${call} by Effect RPC alone, ${fibers} fibers`,
  run: (seconds) =>
    besideServer("bare", (port, cpu) => {
      const program = Effect.gen(function* () {
        const client = yield* RpcClient.make(Bare, { disableTracing: true })
        for (const [key, value] of entries) yield* client.set({ key, value })
        const one = (i: number) =>
          call === "get" ? client.get({ key: keyOf(i) }) : client.set({ key: keyOf(i), value: text })
        return { value: yield* rateOfBoth((fiber) => (i) => one(fiber + i), fibers, seconds, cpu) }
      })
      return Effect.runPromise(Effect.scoped(Effect.provide(program, protocol(port, "binary"))))
    })
})

const besideBare = (call: "get" | "set", fibers: number): Workload => ({
  name: `${call}, ${fibers} in flight, beside Effect RPC alone`,
  unit: "perSecond",
  ours: ours(call, fibers),
  peer: bare(call, fibers)
})

const batches: Subject = {
  name: `setMany of ${KEYS} entries, 4 fibers`,
  run: (seconds) =>
    onServer((cpu) => {
      const rate = rateOfBoth(() => () => remote.users.setMany(entries), 4, seconds, cpu)
      return Effect.map(rate, (calls) => ({ value: calls * KEYS }))
    })
}

const redis: Subject = {
  name: `SET with the npm client, ${KEYS} at once by 4 fibers`,
  run: (seconds) =>
    onRedis({}, async (server) => {
      const client = createClient({ url: server.url })
      await client.connect()
      const cpu = async () => {
        const info = await server.ask("INFO", "cpu")
        return Number(/used_cpu_sys:([\d.]+)/.exec(info)![1]) + Number(/used_cpu_user:([\d.]+)/.exec(info)![1])
      }
      // The same commands in one step of a fiber, which costs little beside them.
      const sets = Effect.promise(() => Promise.all(entries.map(([key, value]) => client.set(key, value))))
      const value = KEYS * (await Effect.runPromise(rateOfBoth(() => () => sets, 4, seconds, cpu)))
      client.destroy()
      return { value }
    })
}

export const workloads: ReadonlyArray<Workload> = [
  besideBare("get", 1),
  besideBare("get", FIBERS),
  besideBare("set", 1),
  besideBare("set", FIBERS),
  {
    name: `${KEYS} sets in a call, beside SET on a Redis server`,
    unit: "perSecond",
    ours: batches,
    peer: redis
  }
]
