/** Processes that increment a counter and move money, and what must be true of the sums whatever happened to the server. */
import { fork } from "node:child_process"
import * as path from "node:path"
import { assert } from "@effect/vitest"
import { Effect, Layer } from "effect"
import { Store, type StoreOptions } from "@weft/domain/Store"
import { isFullScale } from "@weft/domain/testing/scale"
import { accounts, accountsCount, counts, layerOf, type Load, of, type Place, type Told } from "./transferWorker.ts"

/** Workers in all. At full size each is a process. */
export const workers = 16
const processes = isFullScale ? workers : 2

const opening = 1000

const workerFile = path.join(import.meta.dirname, "transferWorker.ts")

/** A process that works until `stop`. If it ends by itself, both promises reject. */
const start = (load: Load) => {
  const child = fork(workerFile, [JSON.stringify(load)], { stdio: ["ignore", "ignore", "pipe", "ipc"] })
  let stderr = ""
  child.stderr!.on("data", (data) => (stderr += String(data)))
  let told: Told | undefined
  const ended = new Promise<Told>((resolve, reject) =>
    child.once("close", (code, signal) =>
      told !== undefined && code === 0
        ? resolve(told)
        : reject(new Error(`a worker ended with ${code ?? signal}: ${stderr.slice(-2000)}`))
    )
  )
  const ready = new Promise<void>((resolve) =>
    child.on("message", (message: "ready" | Told) => {
      if (message === "ready") resolve()
      else told = message
    })
  )
  // Whoever awaits it hears of a failure; until then it is no unhandled one.
  ended.catch(() => {})
  return {
    ready: Promise.race([ready, ended]),
    kill: () => child.kill("SIGKILL"),
    stop: (): Promise<Told> => {
      if (child.connected) child.send("stop")
      return ended
    }
  }
}

export type Options = Place & {
  readonly store?: StoreOptions
  /** Acknowledged transfers that may be lost. 0. */
  readonly mayLose?: number
}

/** The same place with the usual limits, whatever those of the workers are. */
const patient = (place: Place): Place => {
  if ("redis" in place) return { redis: { url: place.redis.url, namespace: place.redis.namespace } }
  return { ceph: { ...place.ceph, responseTimeout: undefined, retries: undefined } }
}

/**
 * Runs 16 workers in processes while `trouble` happens. No worker ends or is started again, no acknowledged transfer is lost
 * beyond `mayLose`, and none counts twice.
 */
export const underTrouble = <E>(
  { mayLose = 0, store = {}, ...place }: Options,
  trouble: Effect.Effect<void, E>
): Effect.Effect<Told, unknown> =>
  Effect.gen(function* () {
    const layer = () => Layer.fresh(Store.layer(layerOf(patient(place))))
    yield* Effect.provide(
      Effect.forEach(Array.from({ length: accountsCount }), (_, i) => accounts.set(i, opening)),
      layer()
    )
    const running = yield* Effect.acquireRelease(
      Effect.sync(() =>
        Array.from({ length: processes }, (_, i) =>
          start({ place, store, workers: workers / processes, seed: i * workers })
        )
      ),
      (running) => Effect.sync(() => running.forEach(({ kill }) => kill()))
    )
    yield* Effect.promise(() => Promise.all(running.map(({ ready }) => ready)))
    yield* trouble
    const all = yield* Effect.promise(() => Promise.all(running.map(({ stop }) => stop())))
    const sum = (name: keyof Told) => all.reduce((total, told) => total + told[name], 0)
    const told = { acknowledged: sum("acknowledged"), unknown: sum("unknown"), refused: sum("refused") }
    const { counted, held } = yield* Effect.provide(
      Effect.all({
        counted: Effect.map(counts.values(), (all) => all.reduce((total, count) => total + count, 0)),
        held: Effect.forEach(Array.from({ length: accountsCount }), (_, i) => accounts.get(i))
      }),
      layer()
    )
    const result = `${processes} processes: ${JSON.stringify(told)}, counted ${counted}`
    console.log(result)
    assert.isAtLeast(told.acknowledged, workers, result)
    assert.isAtMost(counted, told.acknowledged, `a transfer counted twice; ${result}`)
    assert.isAtLeast(counted, told.acknowledged - mayLose, `an acknowledged transfer is lost; ${result}`)
    assert.strictEqual(
      held.reduce((total, found) => total + of(found), 0),
      accountsCount * opening,
      result
    )
    return told
  }).pipe(Effect.scoped)
