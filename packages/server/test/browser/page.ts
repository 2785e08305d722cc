/** The script of a typical page. */
import * as Effect from "effect/Effect"
import * as ManagedRuntime from "effect/ManagedRuntime"
import * as Redacted from "effect/Redacted"
import * as Stream from "effect/Stream"
import * as Api from "../../src/Api.ts"
import * as BrowserClient from "../../src/BrowserClient.ts"
import { api } from "./api.ts"

const { leaders, players } = Api.remote(api)

/** Shows the leaders from now on. Returns what the page's buttons do. */
export const start = (urls: ReadonlyArray<string>, token: string, show: (text: string) => void) => {
  const runtime = ManagedRuntime.make(BrowserClient.layer(api, urls, { token: Redacted.make(token) }))
  leaders.live({ limit: 2 }).pipe(
    Stream.runForEach((names) => Effect.sync(() => show(`leaders: ${names.join(", ")}`))),
    Effect.catch((error) => Effect.sync(() => show(error.reason._tag))),
    runtime.runFork
  )
  return {
    score: (name: string, points: number) => runtime.runPromise(players.set(name, { points, seen: new Date(0) }))
  }
}
