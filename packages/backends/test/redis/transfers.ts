/** Processes that move money, and an audit of each transfer, which must pass whatever happened to the server. */
import { fork } from "node:child_process"
import * as path from "node:path"
import { assert } from "@effect/vitest"
import { Effect, Layer } from "effect"
import { Store, type StoreOptions } from "@weft/domain/Store"
import { isFullScale } from "@weft/domain/testing/scale"
import { until } from "../services/kit.ts"
import {
  accounts,
  accountsCount,
  accountsOf,
  counts,
  layerOf,
  type Load,
  of,
  type StoreLocation,
  type Report
} from "./transferWorker.ts"

/** Workers in all, by default. Each has its own store, and at full size its own process. */
export const workers = 16

const opening = 1000

const workerFile = path.join(import.meta.dirname, "transferWorker.ts")

/** A process that works until `stop`, and adds to `reports`. If it ends by itself, its promises reject. */
const start = (load: Load, reports: Array<Report>) => {
  const child = fork(workerFile, [JSON.stringify(load)], { stdio: ["ignore", "ignore", "pipe", "ipc"] })
  let stderr = ""
  child.stderr!.on("data", (data) => (stderr += String(data)))
  let isDone = false
  const ended = new Promise<void>((resolve, reject) =>
    child.once("close", (code, signal) =>
      (isDone && code === 0) || child.killed
        ? resolve()
        : reject(new Error(`a worker ended with ${code ?? signal}: ${stderr.slice(-2000)}`))
    )
  )
  const ready = new Promise<void>((resolve) =>
    child.on("message", (message: "ready" | "done" | Report) => {
      if (message === "ready") resolve()
      else if (message === "done") isDone = true
      else reports.push(message)
    })
  )
  // Avoids an unhandled rejection. Whoever awaits the promise still gets the failure.
  ended.catch(() => {})
  return {
    ready: Promise.race([ready, ended]),
    ended,
    kill: () => child.kill("SIGKILL"),
    stop: (): Promise<void> => {
      if (child.connected) child.send("stop")
      return ended
    }
  }
}

export type Options = StoreLocation & {
  readonly store?: StoreOptions
  readonly workerCount?: number
  /** How many acknowledged transfers may be lost. Default: 0. */
  readonly mayLose?: number
}

/** The same location with the usual limits, whatever those of the workers are. */
const withDefaultLimits = (location: StoreLocation): StoreLocation => {
  if ("redis" in location) return { redis: { url: location.redis.url, namespace: location.redis.namespace } }
  return { ceph: { ...location.ceph, responseTimeout: undefined, retries: undefined } }
}

/** What a test can do with the workers while they run. */
export interface Workers {
  /** Kills the oldest process, as by `kill -9`, and starts a new one. */
  readonly replaceProcess: () => Promise<void>
  /** Waits until each worker has committed a transfer that it began after this call. */
  readonly progress: () => Promise<void>
}

/** Compares the store with the reports. A transfer without a report was in flight when its process was killed. */
const audit = Effect.fnUntraced(function* (reports: ReadonlyArray<Report>, mayLose: number) {
  const stored = new Map(yield* counts.entries())
  const lost = reports.filter(({ id, isCommitted }) => isCommitted && !stored.has(id))
  assert.isAtMost(lost.length, mayLose, `acknowledged transfers are lost: ${lost.map(({ id }) => id).join()}`)
  const failedButStored = reports.filter(({ id, isCommitted }) => !isCommitted && stored.has(id))
  assert.deepStrictEqual(failedButStored, [], "failed transfers took effect")
  const balances = Array.from({ length: accountsCount }, () => opening)
  for (const [id, count] of stored) {
    assert.strictEqual(count, 1, `how often the transfer ${id} took effect`)
    const { from, to } = accountsOf(id)
    balances[from]!--
    balances[to]!++
  }
  assert.deepStrictEqual(yield* Effect.forEach(balances, (_, i) => Effect.map(accounts.get(i), of)), balances)
})

/**
 * Runs workers in processes while `trouble` happens. No worker ends by itself, no acknowledged transfer is lost beyond
 * `mayLose`, and none counts twice. Returns how many transfers were acknowledged, and how many had each error.
 */
export const underTrouble = <E>(
  { mayLose = 0, store = {}, workerCount = workers, ...place }: Options,
  trouble: (workers: Workers) => Effect.Effect<void, E>
) =>
  Effect.gen(function* () {
    const layer = () => Layer.fresh(Store.layer(layerOf(withDefaultLimits(place))))
    yield* Effect.provide(
      Effect.forEach(Array.from({ length: accountsCount }), (_, i) => accounts.set(i, opening)),
      layer()
    )
    const reports: Array<Report> = []
    const processes = isFullScale ? workerCount : 2
    let started = 0
    const startNext = () =>
      start({ place, store, workers: workerCount / processes, seed: started++ * workerCount }, reports)
    const running = yield* Effect.acquireRelease(
      Effect.sync(() => Array.from({ length: processes }, startNext)),
      (running) => Effect.sync(() => running.forEach(({ kill }) => kill()))
    )
    const replaceProcess = async () => {
      const oldest = running.shift()!
      oldest.kill()
      await oldest.ended
      running.push(startNext())
    }
    const progress = async () => {
      const from = reports.length
      const haveAll = async () => {
        const committed = reports.slice(from).filter(({ isCommitted }) => isCommitted)
        // The first transfer of a worker may have begun earlier.
        const byWorker = Map.groupBy(committed, ({ id }) => id.split("/")[0])
        return [...byWorker.values()].filter(({ length }) => length > 1).length >= workerCount || undefined
      }
      await Promise.race([until("transfers of all workers", haveAll, 300), ...running.map(({ ended }) => ended)])
    }
    yield* Effect.promise(() => Promise.all(running.map(({ ready }) => ready)))
    yield* trouble({ replaceProcess, progress })
    yield* Effect.promise(() => Promise.all(running.map(({ stop }) => stop())))
    const totals = {
      acknowledged: reports.filter(({ isCommitted }) => isCommitted).length,
      unknown: reports.filter(({ error }) => error === "CommitUnknown").length,
      refused: reports.filter(({ error }) => error === "Unavailable").length
    }
    console.log(`${started} processes: ${JSON.stringify(totals)}`)
    assert.isAtLeast(totals.acknowledged, workerCount)
    yield* Effect.provide(audit(reports, mayLose), layer())
    return totals
  }).pipe(Effect.scoped)
