/** Helpers for the benchmarks over TCP: a server in a process of its own, and clients of it. */
import { fork } from "node:child_process"
import { join } from "node:path"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Client from "@weft/server/Client"
import * as Collections from "@weft/server/Collections"
import { warmUp } from "../lib.ts"
import { cpuMicrosOf, ownCpuMicros } from "../support/counts.ts"
import { collections } from "./remoteChild.ts"

/** Seconds of CPU time that a server has used. */
export type ServerCpu = () => Promise<number>

/** Runs a program beside a server. */
export const besideServer = async <A>(
  server: "bare" | "collections",
  use: (port: number, cpu: ServerCpu) => Promise<A>
): Promise<A> => {
  const child = fork(join(import.meta.dirname, "remoteChild.ts"), [server], { execArgv: ["--no-warnings"] })
  try {
    const port = new Promise<number>((done, fail) => {
      child.once("message", (message) => done(Number(message)))
      child.once("exit", (code) => fail(new Error(`the server ended with ${code}`)))
    })
    return await use(await port, async () => cpuMicrosOf(child.pid!) / 1e6)
  } finally {
    child.kill("SIGKILL")
  }
}

/**
 * Runs per second of CPU time of this process and the server together, after a warm-up. So other processes on the machine
 * hardly count. Each of `fibers` fibers repeats its body.
 */
export const rateOfBoth = <E, R>(
  body: (fiber: number) => (i: number) => Effect.Effect<unknown, E, R>,
  fibers: number,
  seconds: number,
  serverCpu: ServerCpu
): Effect.Effect<number, E, R> => {
  const own = () => ownCpuMicros() / 1e6
  /** Works until this process has used `cpuSeconds`. */
  const work = (cpuSeconds: number) =>
    Effect.suspend(() => {
      const until = own() + cpuSeconds
      let count = 0
      let isOver = false
      const loops = Array.from({ length: fibers }, (_, fiber) => {
        const one = body(fiber)
        let i = 0
        return Effect.whileLoop({
          while: () => !isOver,
          body: () => one(i++),
          step: () => {
            if (++count % 64 === 0) isOver = own() >= until
          }
        })
      })
      return Effect.map(Effect.all(loops, { concurrency: "unbounded", discard: true }), () => count)
    })
  return Effect.gen(function* () {
    yield* work(warmUp(seconds))
    const from = own() + (yield* Effect.promise(serverCpu))
    const count = yield* work(seconds)
    return count / (own() + (yield* Effect.promise(serverCpu)) - from)
  })
}

/** A connection for remote handles. */
export const remoteConnection = (port: number) => Layer.orDie(Client.layer(collections, `weft://127.0.0.1:${port}`))

export const remote = Collections.remote(collections)

/** Runs a program with remote handles beside their server. */
export const onServer = <A, E>(program: (cpu: ServerCpu) => Effect.Effect<A, E, Collections.Remote>): Promise<A> =>
  besideServer("collections", (port, cpu) => Effect.runPromise(Effect.provide(program(cpu), remoteConnection(port))))
