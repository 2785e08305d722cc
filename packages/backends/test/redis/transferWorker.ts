/**
 * A process of workers that move money: `transferWorker.ts LOAD`. It reports what became of each transfer, and ends when
 * it is told to. It exits with a failure if a transfer gets an unexpected error.
 */
import { Effect, Layer, Option, Schedule, Schema } from "effect"
import * as DMap from "@weft/domain/DMap"
import { Store, type StoreOptions } from "@weft/domain/Store"
import type { CommitUnknown, StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import * as CephBackend from "../../src/CephBackend.ts"
import * as RedisBackend from "../../src/RedisBackend.ts"

/** Where the store of a test is. */
export type StoreLocation = { readonly redis: RedisBackend.Options } | { readonly ceph: CephBackend.Options }

export const layerOf = (location: StoreLocation) =>
  "redis" in location ? RedisBackend.layer(location.redis) : CephBackend.layer(location.ceph)

export interface Load {
  readonly place: StoreLocation
  readonly store: StoreOptions
  /** Each worker has a store of its own. */
  readonly workers: number
  readonly seed: number
}

export interface Report {
  /** The worker and the number of the transfer, as in `3/17`. */
  readonly id: string
  readonly isCommitted: boolean
  /** After `CommitUnknown`, `isCommitted` is the result of `Store.outcome`. */
  readonly error?: "CommitUnknown" | "Unavailable"
}

export const accounts = DMap.make("accounts", { key: Schema.Int, value: Schema.Int })
/** How often each transfer has taken effect, by its id. */
export const counts = DMap.make("counts", { key: Schema.String, value: Schema.Int })
export const accountsCount = 32

export const of = (found: Option.Option<number>): number => Option.getOrElse(found, () => 0)

/** The accounts of a transfer. */
export const accountsOf = (id: string) => {
  const number = Number(id.split("/")[1])
  return { from: number % accountsCount, to: (number * 3 + 1) % accountsCount }
}

const transfer = (id: string) =>
  Tx.transact(
    Effect.gen(function* () {
      const { from, to } = accountsOf(id)
      yield* accounts.set(from, of(yield* accounts.get(from)) - 1)
      yield* accounts.set(to, of(yield* accounts.get(to)) + 1)
      yield* counts.set(id, of(yield* counts.get(id)) + 1)
    })
  )

if (process.argv[1] === import.meta.filename) {
  const { place, seed, store, workers } = JSON.parse(process.argv[2]!) as Load
  const orphaned = (): never => process.exit(1)
  process.on("disconnect", orphaned)
  let isOver = false
  process.once("message", () => (isOver = true))
  const report = (report: Report): void => void process.send!(report)

  const resolve = (id: string, { sequence, client }: CommitUnknown) =>
    Store.outcome({ client, sequence }).pipe(
      Effect.retry(Schedule.spaced("50 millis")),
      Effect.map(({ _tag }) => {
        if (_tag === "Forgotten") throw new Error(`the outcome of ${client} ${sequence} is forgotten`)
        report({ id, isCommitted: _tag === "Committed", error: "CommitUnknown" })
      })
    )
  const failed = (id: string, error: StoreError) => {
    if (error.reason._tag === "CommitUnknown") return resolve(id, error.reason)
    if (error.reason._tag !== "Unavailable") return Effect.fail(error)
    report({ id, isCommitted: false, error: "Unavailable" })
    return Effect.sleep(50)
  }
  const openStore = Layer.build(Layer.fresh(Store.layer(layerOf(place), store))).pipe(
    Effect.retry(Schedule.spaced("50 millis"))
  )
  const work = (worker: number, started: () => void) =>
    Effect.gen(function* () {
      const context = yield* openStore
      // Each worker ends with a transfer that succeeds after the trouble.
      for (let i = seed + worker, isDone = false; !isDone; i++) {
        const isLast = isOver
        const id = `${seed + worker}/${i}`
        yield* transfer(id).pipe(
          Effect.map(() => {
            report({ id, isCommitted: true })
            isDone = isLast
          }),
          Effect.catchTag("StoreError", (error) => failed(id, error)),
          Effect.provide(context)
        )
        started()
        // The load is there to keep commits in flight, not to fill the machine.
        yield* Effect.sleep(15)
      }
    }).pipe(Effect.scoped)

  const waiting = new Set(Array.from({ length: workers }, (_, worker) => worker))
  const started = (worker: number) => (): void => {
    if (waiting.delete(worker) && waiting.size === 0) process.send!("ready")
  }
  await Effect.runPromise(
    Effect.forEach([...waiting], (worker) => work(worker, started(worker)), { concurrency: "unbounded" })
  )
  process.off("disconnect", orphaned)
  process.send!("done", () => process.disconnect!())
}
