/**
 * A real server with thousands of browser clients, some of them greedy. Runs only with `WEFT_SCALE=full`.
 * `clientMemory.test.ts` and `loginQueue.test.ts` are the short forms.
 */
import { fork } from "node:child_process"
import { join } from "node:path"
import { Duration, Effect } from "effect"
import { describe, expect, it } from "vitest"
import { isFullScale } from "@weft/domain/testing/scale"
import { until } from "@weft/domain/test/until"
import { blogPage } from "../support/blogPage.ts"
import type { Figures } from "../support/blogServer.ts"
import { freePort } from "../support/freePort.ts"
import { greeds } from "../support/greedy.ts"
import { run } from "../support/served.ts"
import { directory } from "../support/serveProcess.ts"

const start = Effect.fnUntraced(function* <A>(file: string, args: ReadonlyArray<unknown>, execArgv: Array<string>) {
  const child = fork(join(import.meta.dirname, "../support", file), args.map(String), { execArgv })
  const kill = Effect.sync(() => child.kill("SIGKILL"))
  yield* Effect.addFinalizer(() => kill)
  const ended = new Promise((resolve) => child.once("exit", resolve))
  const died = Effect.andThen(
    Effect.promise(() => ended),
    Effect.die(new Error(`${file} has died`))
  )
  const message = Effect.callback<A>(
    (resume) => void child.once("message", (sent) => resume(Effect.succeed(sent as A)))
  )
  const next = Effect.raceFirst(message, died)
  yield* next
  return {
    died,
    kill,
    figures: Effect.andThen(
      Effect.sync(() => child.send("")),
      next
    )
  }
})

const site = Effect.map(Effect.all([freePort, directory]), ([port, folder]) => ({
  port,
  serve: start<Figures>("blogServer.ts", [port, join(folder, "blog.weft")], ["--max-old-space-size=512"])
}))

const millisOf = <A, E, R>(work: Effect.Effect<A, E, R>) =>
  Effect.map(Effect.timed(work), ([time]) => Math.round(Duration.toMillis(time)))

const print = (text: string, { heapBytes, residentBytes }: Figures) =>
  process.stderr.write(
    `${text}; heap ${Math.round(heapBytes / 1e6)} MB, resident ${Math.round(residentBytes / 1e6)} MB\n`
  )

const connectionsOf: Readonly<Record<string, number>> = { "an unfinished line": 400, "idle connections": 9000 }
const kinds = Object.keys(greeds)

describe.runIf(isFullScale)("a server with a heap of 512 MB", () => {
  it("serves 1,000 browser clients again after a restart", () =>
    run(
      Effect.gen(function* () {
        const { port, serve } = yield* site
        const { kill } = yield* serve
        const users = Array.from({ length: 1000 }, (_, i) => `user ${i}`)
        const pages = yield* Effect.forEach(users, (user) => blogPage(port, user), { concurrency: 30 })
        yield* kill
        const killedMillis = performance.now()
        const server = yield* serve
        yield* until(() => pages.every(({ live, wasAway }) => wasAway && live.snapshot().connection === "connected"))
        const [millis, figures] = [Math.round(performance.now() - killedMillis), yield* server.figures]
        print(`1,000 pages had their results ${millis} ms after the kill, by ${figures.lookups} lookups`, figures)
        expect(figures.lookups).toBeLessThan(1100)
      })
    ))

  it.for([...kinds, "all of these"])("still serves a user while flooded by visitors with %s", (name) =>
    run(
      Effect.gen(function* () {
        const { port, serve } = yield* site
        const server = yield* serve
        const [user, count] = [yield* blogPage(port, "ada"), connectionsOf[name] ?? 60]
        const crowd = yield* start<number>("greedyCrowd.ts", [port, count, ...(name in greeds ? [name] : kinds)], [])
        const served = Effect.all([
          Effect.replicateEffect(Effect.delay(millisOf(user.like), 400), 40),
          millisOf(Effect.flatMap(blogPage(port, "bob"), ({ like }) => like)),
          millisOf(Effect.flatMap(blogPage(port), ({ like }) => like))
        ])
        const [edits, newUser, newVisitor] = yield* Effect.raceFirst(served, server.died)
        edits.sort((a, b) => a - b)
        print(
          `${name}: ${count} connections, closed ${yield* crowd.figures} times; an edit p50 ${edits[20]} ms, max ${edits.at(-1)} ms; a new user ${newUser} ms, a new visitor ${newVisitor} ms`,
          yield* server.figures
        )
        expect([yield* user.like, user.wasAway]).toEqual([43, false])
      })
    )
  )
})
