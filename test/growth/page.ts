/**
 * A browser client that stays open while the bank is repartitioned. It has its own server, which runs only before and
 * after each `copyFrom`.
 */
import type { ChildProcess } from "node:child_process"
import { assert } from "@effect/vitest"
import { Effect, Fiber, Layer, type Scope } from "effect"
import { until } from "@weft/domain/test/until"
import { Api, Client, Live } from "@weft/server"
import { freePort } from "../../packages/backends/test/services/kit.ts"
import { proxy } from "../../packages/server/test/support/connection.ts"
import { kill } from "../../packages/server/test/support/serveProcess.ts"
import { api } from "./bank.ts"

const visit = Api.remote(api).visit({})

type Urls = ReadonlyArray<string>

export const openPage = Effect.fnUntraced(function* (
  serve: (port: number, urls: Urls) => Effect.Effect<ChildProcess, never, Scope.Scope>,
  urls: Urls
) {
  const port = yield* Effect.promise(freePort)
  const link = yield* proxy(() => port)
  let server: ChildProcess | undefined = yield* serve(port, urls)
  const client = Client.layer(api, `ws://127.0.0.1:${link.port}`, { timeout: "15 minutes" })
  const use = Effect.provideContext(yield* Layer.build(client))
  const live = yield* use(Live.client)
  const edit = use(live.mutate(visit))
  const stored = Effect.provide(Api.remote(api).visits({}), Client.layer(api, `weft://127.0.0.1:${port}`))

  /** One edit loses its reply before the copy, one begins while the server is stopped, and one afterwards. */
  const through = Effect.fnUntraced(function* <E, R>(copy: Effect.Effect<unknown, E, R>, next: Urls) {
    server ??= yield* serve(port, urls)
    const before = yield* edit
    link.swallowResponses()
    const lost = yield* Effect.forkChild(edit)
    yield* until(stored, (visits) => visits > before)
    yield* kill(server)
    link.cut()
    const waiting = yield* Effect.forkChild(edit)
    yield* copy
    server = yield* serve(port, (urls = next))
    const results = [yield* Fiber.join(lost), yield* Fiber.join(waiting), yield* edit]
    assert.deepStrictEqual(results, [before + 1, before + 2, before + 3])
    yield* kill(server)
    server = undefined
  })
  return { through }
})
