/** Runs the four processes of a bank (`bankWorker.ts`) while a test moves their store, and checks the books afterwards. */
import { fork } from "node:child_process"
import { once } from "node:events"
import { appendFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { Effect, Number, Option } from "effect"
import { expect } from "vitest"
import * as Backends from "@weft/backends/Backends"
import { type Move, Store } from "@weft/domain"
import { until } from "@weft/domain/test/until"
import { startCluster } from "../../packages/backends/test/services/redis.ts"
import { runWeft } from "../../packages/server/test/support/runWeft.ts"
import { directory } from "../../packages/server/test/support/serveProcess.ts"
import { accountCount, accounts, counters, guarded, receipts, type State } from "./bankWorker.ts"

/** The time limit of a test that starts many processes, in milliseconds. */
export const timeout = 900_000

export const on = (address: string) => Effect.provide(Store.layer(Backends.layer(address)))

/** Returns the address of a new cluster. */
export const redisCluster = Effect.acquireRelease(
  Effect.promise(() =>
    startCluster(3, 0, { appendonly: "yes", appendfsync: "always", "cluster-node-timeout": 60_000 })
  ),
  (cluster) => Effect.promise(() => cluster.remove())
).pipe(Effect.map(({ url }) => url))

/** Runs `weft move` in this process. */
export const tryMove = (...args: ReadonlyArray<string>) => Effect.promise(() => runWeft({})("move", ...args, "--json"))

/** Like `tryMove`, but it must succeed. Returns what it prints. */
export const move = (...args: ReadonlyArray<string>) =>
  Effect.map(tryMove(...args), ({ errors, exitCode, printed }): unknown => {
    expect(exitCode, errors).toBe(0)
    return JSON.parse(printed.split("\n").at(-1)!)
  })

const start = (program: string, args: ReadonlyArray<string>, env: Record<string, string> = {}) =>
  Effect.acquireRelease(
    Effect.sync(() =>
      fork(join(import.meta.dirname, program), args, { env: { ...process.env, ...env }, execArgv: ["--no-warnings"] })
    ),
    (child) => Effect.promise(async () => void (child.kill("SIGKILL") && (await once(child, "exit"))))
  )

export const killedMove = Effect.fnUntraced(function* (from: string, to: string, phase: Move.Progress["phase"]) {
  const mover = yield* start("killedMoverWorker.ts", [from, to, phase])
  expect(yield* Effect.promise(() => once(mover, "exit")), phase).toEqual([null, "SIGKILL"])
}, Effect.scoped)

const startMember = Effect.fnUntraced(function* (name: string, acknowledged: string, env: Record<string, string>) {
  const child = yield* start("bankWorker.ts", [name, acknowledged], env)
  let last: State | undefined
  child.on("message", (state: State) => (last = state))
  const state = Effect.sync(() => {
    expect(child.exitCode, `the exit code of process ${name}`).toBeNull()
    return last!
  })
  yield* until(state, (first) => first !== undefined)
  return { child, state }
})

type Member = Effect.Success<ReturnType<typeof startMember>>

const kindsOfWork = ["transfers", "workflows", "holds", "reads", "messages", "live"] as const

/**
 * Waits until each process has done each kind of work twice more. Once is not enough, because that work may have ended
 * before this call.
 */
export const awaitProgress = (members: ReadonlyArray<Member>) =>
  Effect.forEach(
    members,
    ({ state }) =>
      Effect.flatMap(state, (before) =>
        until(state, (now) => kindsOfWork.every((kind) => now[kind] > before[kind] + 1))
      ),
    { concurrency: "unbounded", discard: true }
  )

/** Stops the work, and checks that the store has each acknowledged piece of it exactly once. */
export const checkBooks = Effect.fnUntraced(function* (members: ReadonlyArray<Member>) {
  yield* awaitProgress(members)
  for (const { child } of members) child.send("stop")
  const states = Effect.forEach(members, ({ state }) => state)
  const ends = yield* until(states, (all) => all.every(({ hasStopped }) => hasStopped))
  const sum = (kind: (typeof kindsOfWork)[number]) => Number.sumAll(ends.map((end) => end[kind]))
  const transfers = sum("transfers")
  expect(yield* counters.transfers.get).toBe(transfers)
  yield* until(states, (all) => all.every(({ live, messages }) => live === transfers && messages === transfers))
  yield* until(
    Effect.andThen(states, receipts.counts),
    ({ active, delayed, waiting }) => active + delayed + waiting === 0
  )
  expect(yield* counters.jobs.get).toBe(transfers)
  expect(yield* counters.steps.get).toBe(2 * sum("workflows"))
  expect(yield* guarded.get(0)).toEqual(Option.some(yield* counters.holds.get))
  // A lock holder may be interrupted after its commit, and before it has counted that commit.
  expect(yield* counters.holds.get).toBeGreaterThanOrEqual(sum("holds"))
  const balances = yield* accounts.values()
  expect([balances.length, Number.sumAll(balances)]).toEqual([accountCount, 100 * accountCount])
})

/** Starts the bank on a file. Its processes learn of other locations only by `announce`, while they run. */
export const openBank = Effect.gen(function* () {
  const here = yield* directory
  const [file, acknowledged, next] = [`file:${here}/bank.weft`, join(here, "acknowledged"), join(here, "next")]
  for (const path of [acknowledged, next]) writeFileSync(path, "")
  yield* on(file)(accounts.setMany(Array.from({ length: accountCount }, (_, i) => [i, 100] as const)))
  const members = yield* Effect.forEach(["a", "b", "c", "d"], (name) =>
    startMember(name, acknowledged, { WEFT_STORE: file, WEFT_NEXT_STORE_FILE: next })
  )
  yield* awaitProgress(members)
  return { file, members, announce: (address: string) => appendFileSync(next, `${address}\n`) }
})

/** Moves a running bank from a file to `to`, without faults. */
export const movesTo = Effect.fnUntraced(function* (to: string) {
  const { announce, file, members } = yield* openBank
  announce(to)
  yield* move(file, to)
  yield* on(to)(checkBooks(members))
}, Effect.scoped)
