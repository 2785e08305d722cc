/**
 * A tuple space on a store in the memory of a server, used over TCP, beside Rinda over DRb. Rates are per second of CPU time
 * of the server and its clients together.
 */
import { spawnSync } from "node:child_process"
import { join } from "node:path"
import * as Effect from "effect/Effect"
import { any } from "@weft/tuplespace/TupleSpace"
import type { Measure, Subject, Workload } from "../lib.ts"
import { FIBERS, must } from "../support/peers.ts"
import { besideServer, onServer, rateOfBoth, remote, remoteConnection } from "./remote.ts"

const { space } = remote

const pairs = (fibers: number): Subject => ({
  name: `out + take of a remote tuple space, ${fibers} fibers`,
  run: (seconds) => {
    const pair = (fiber: number) => (i: number) =>
      Effect.andThen(
        space.out(["job", `of ${fiber}`, i]),
        Effect.map(space.take(["job", `of ${fiber}`, any]), (taken) =>
          must(taken[2] === i, "a tuple came out of order")
        )
      )
    return onServer((cpu) => Effect.map(rateOfBoth(pair, fibers, seconds, cpu), (value) => ({ value })))
  }
})

/** Two clients wake each other. Each waits for the tuple of the other one. */
const pingPong: Subject = {
  name: "out, and take of the response by another client",
  run: (seconds) =>
    besideServer("collections", (port, cpu) => {
      const responses = Effect.forever(Effect.andThen(space.take(["ping", any, any]), space.out(["pong", "", 1])))
      const ping = Effect.andThen(space.out(["ping", "", 1]), space.take(["pong", any, any]))
      const program = Effect.gen(function* () {
        yield* Effect.forkScoped(Effect.provide(responses, remoteConnection(port)))
        return { value: yield* rateOfBoth(() => () => ping, 1, seconds, cpu) }
      })
      return Effect.runPromise(Effect.scoped(Effect.provide(program, remoteConnection(port))))
    })
}

/** Rinda with as many client processes, or with two that wake each other. */
const rinda = (clients: number): Subject => ({
  name: clients === 0 ? "Rinda over DRb, two clients" : `Rinda over DRb, write + take, ${clients} clients`,
  run: async (seconds) => {
    const program = join(import.meta.dirname, "remoteRinda.rb")
    const { status, stderr, stdout } = spawnSync("ruby", [program, `${clients}`, `${seconds}`], { encoding: "utf8" })
    must(status === 0, `Rinda ended with exit code ${status}: ${stderr}`)
    return JSON.parse(stdout) as Measure
  }
})

export const workloads: ReadonlyArray<Workload> = [
  { name: "one fiber, beside one client of Rinda", unit: "perSecond", ours: pairs(1), peer: rinda(1) },
  { name: `${FIBERS} fibers, beside four clients of Rinda`, unit: "perSecond", ours: pairs(FIBERS), peer: rinda(4) },
  { name: "two clients wake each other", unit: "perSecond", ours: pingPong, peer: rinda(0) }
]
