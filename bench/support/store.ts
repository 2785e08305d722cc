/** Opens a Weft store for code that uses promises, and counts the calls that reach its backend. */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import * as ManagedRuntime from "effect/ManagedRuntime"
import { Backend } from "@weft/domain/Backend"
import { priorityPrefix } from "@weft/domain/core/commits/Footprint"
import { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import type { Counts } from "./counts.ts"
import { postgresUrl } from "./postgresUrl.ts"
import type { Address } from "./systems.ts"

export interface OpenStore {
  readonly run: <A, E>(effect: Effect.Effect<A, E, Store>) => Promise<A>
  /** `reads` and `batches` of commits are calls of the backend. `priorities` made the other processes wait. */
  readonly counts: () => Counts
  readonly close: () => Promise<void>
}

export const serverUrl = (port: number): string => `weft://127.0.0.1:${port}`

/** Loads only the backend that is used, as an application would. */
export const backendAt = async ({ path, port, system }: Address): Promise<Layer.Layer<Backend, StoreError>> => {
  switch (system) {
    case "file":
      return (await import("@weft/backends/FileBackend")).layer({ path })
    case "Redis":
      return (await import("@weft/backends/RedisBackend")).layer({ url: `redis://127.0.0.1:${port}` })
    case "Weft on PostgreSQL":
      return (await import("@weft/backends/PostgresBackend")).layer({ url: postgresUrl(port) })
    case "served":
    case "served from PostgreSQL":
      return (await import("@weft/server/RemoteStore")).layer({ url: serverUrl(port) })
    default:
      throw new Error(`${system} is not a store of Weft`)
  }
}

/** `services` may replace the clock and the scheduler. */
export const openStore = async (
  backend: Layer.Layer<Backend, StoreError>,
  services: Layer.Layer<never> = Layer.empty
): Promise<OpenStore> => {
  const calls = { reads: 0, batches: 0, priorities: 0 }
  const counting = Effect.map(Backend, (inner): Backend["Service"] => ({
    ...inner,
    read: (request) => {
      calls.reads++
      return inner.read(request)
    },
    commit: (requests) => {
      calls.batches++
      for (const { writes } of requests) {
        const [first] = writes
        if (first?._tag === "Append" && first.prefix === priorityPrefix) calls.priorities++
      }
      return inner.commit(requests)
    }
  }))
  const store = Store.layer(Layer.provide(Layer.effect(Backend, counting), backend))
  // If a check fails, the warnings on stderr may say why: for example, a lease has ended.
  const logging = Layer.succeed(Logger.LogToStderr, true)
  const runtime = ManagedRuntime.make(Layer.provideMerge(store, Layer.merge(logging, services)))
  const stats = await runtime.runPromise(Effect.map(Store, ({ engine }) => engine.stats))
  return {
    run: (effect) => runtime.runPromise(effect),
    counts: () => ({ attempts: stats.attempts, ...calls }),
    close: () => runtime.dispose()
  }
}

export const openStoreAt = async (address: Address): Promise<OpenStore> => openStore(await backendAt(address))

/** Opens the store only for this program, so that it costs nothing while the functions of its server are measured. */
export const onWholeStore = async <A, E>(address: Address, program: Effect.Effect<A, E, Store>): Promise<A> => {
  const { close, run } = await openStoreAt(address)
  return run(program).finally(close)
}
