/** The script of a page that uses a workflow. */
import * as Effect from "effect/Effect"
import * as ManagedRuntime from "effect/ManagedRuntime"
import * as Option from "effect/Option"
import * as Redacted from "effect/Redacted"
import * as Api from "../../src/Api.ts"
import * as BrowserClient from "../../src/BrowserClient.ts"
import { Order, signals } from "../support/orderApi.ts"

const api = { order: Api.workflow(Order, { signals }) }
const { order } = Api.remote(api)

/** Returns what the page's buttons do. The page shows how each order ends. */
export const start = (urls: ReadonlyArray<string>, token: string, show: (text: string) => void) => {
  const runtime = ManagedRuntime.make(BrowserClient.layer(api, urls, { token: Redacted.make(token) }))
  const showEnd = (key: string, id: string) =>
    order.awaitResult(id).pipe(
      Effect.map(({ cents, decision }) => `${decision} for ${cents}`),
      Effect.catchTags({
        Refused: ({ at }) => Effect.succeed(`refused at ${at.getTime()}`),
        NoWorkflowResult: ({ state }) => Effect.succeed(state)
      }),
      Effect.map((text) => show(`${key}: ${text}`))
    )
  return {
    order: async (key: string) => {
      const id = await runtime.runPromise(order.start({ key, cents: 5n }))
      runtime.runFork(showEnd(key, id))
      return id
    },
    stateOf: async (id: string) => Option.getOrUndefined(await runtime.runPromise(order.get(id)))?.state,
    decide: (id: string, decision: string) => runtime.runPromise(order.signal(id, "decided", decision)),
    cancel: (id: string) => runtime.runPromise(order.interrupt(id))
  }
}
