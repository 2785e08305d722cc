/** Servers of several releases on one store, and browser clients (pages) that move between them. */
import { Cause, Effect, Exit, Layer } from "effect"
import { Store } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { StoreError } from "@weft/domain/StoreError"
import { until } from "@weft/domain/test/until"
import * as Api from "../../src/Api.ts"
import * as BrowserClient from "../../src/BrowserClient.ts"
import * as Client from "../../src/Client.ts"
import * as Live from "../../src/Live.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { proxy } from "./connection.ts"
import { portOf } from "./endUsers.ts"
import { longQueueTime } from "./longQueueTime.ts"

/** `serve` returns the port of a new server. */
export const oneStore = Effect.fnUntraced(function* (layer: Layer.Layer<Backend> = MemoryBackend.layer()) {
  const backend = Layer.succeedContext(yield* Layer.build(layer))
  const serve = (api: {}, options: StoreServer.OptionsWithCollections = {}) => {
    const server = StoreServer.layerWith(api, { port: 0, ...longQueueTime, ...options })
    return Effect.map(Layer.build(Layer.fresh(Layer.provide(server, Store.layer(backend)))), portOf)
  }
  return { serve, local: Effect.provideContext(yield* Layer.build(Store.layer(backend))) }
})

/** Connects a client of the release that has `api`, and returns the function that runs its calls. */
export const clientOf = (api: {}, port: number) =>
  Effect.map(Layer.build(Client.layer(api, `weft://127.0.0.1:${port}`)), (context) => Effect.provideContext(context))

/** Opens a page of the release that has `api`. */
export const openPage = Effect.fnUntraced(function* (api: {}, port: number, options?: BrowserClient.Options) {
  let target = port
  const link = yield* proxy(() => target)
  const layer = BrowserClient.layer(Api.of(api), `ws://127.0.0.1:${link.port}`, options)
  const on = Effect.provideContext(yield* Layer.build(layer))
  const live = yield* on(Live.client)
  const says = (state: Live.Snapshot["connection"]) => until(() => live.snapshot().connection === state)
  /** Returns when the page has noticed the cut. */
  const moveTo = (next: number) =>
    Effect.callback<void>((resume) => {
      const stop = live.onSnapshot(({ connection }) => {
        if (connection !== "reconnecting") return
        stop()
        resume(Effect.yieldNow)
      })
      target = next
      link.cut()
    })
  return { link, live, moveTo, on, says }
})

/** Returns the value or the declared error. Of a `StoreError`, returns its code, or else its reason. */
export const outcomeOf = (exit: Exit.Exit<unknown, unknown>): unknown => {
  if (Exit.isSuccess(exit)) return exit.value
  const error = Cause.squash(exit.cause)
  return StoreError.is(error) ? ("code" in error.reason && error.reason.code) || error.reason._tag : error
}
