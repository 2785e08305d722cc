/** Connects the dashboard to its server, and has the hook by which the views get their data. */
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as ManagedRuntime from "effect/ManagedRuntime"
import * as FetchHttpClient from "effect/http/FetchHttpClient"
import * as HttpClient from "effect/http/HttpClient"
import type { HttpClientResponse } from "effect/http/HttpClientResponse"
import * as RpcClient from "effect/rpc/RpcClient"
import { RpcClientError } from "effect/rpc/RpcClientError"
import type * as RpcGroup from "effect/rpc/RpcGroup"
import * as RpcSerialization from "effect/rpc/RpcSerialization"
import { useEffect, useState } from "preact/hooks"
import { StoreError } from "@weft/domain/StoreError"
import { AdminRpcs } from "../src/protocol/operators/AdminRpcs.ts"
import { reloadUnlessUnsaved } from "./route.ts"

class Admin extends Context.Service<Admin, RpcClient.RpcClient<RpcGroup.Rpcs<typeof AdminRpcs>, RpcClientError>>()(
  "@weft/server/dashboard/Admin"
) {}

export type Call<A> = (admin: Admin["Service"]) => Effect.Effect<A, StoreError | RpcClientError>

/** Why the last response has refused its call, if it has. The error of the RPC client does not tell. */
let refusal: string | undefined

const forbidden = "The server has refused this request (status 403)"

const refusalIn = ({ headers, status }: HttpClientResponse, text: string): string | undefined => {
  if (status !== 403) return status === 401 ? loginEnded : undefined
  return (headers["content-type"]?.startsWith("text/plain") === true && text.trim()) || forbidden
}

const noteRefusal = (response: HttpClientResponse): Effect.Effect<void> =>
  Effect.map(response.status === 403 ? Effect.orElseSucceed(response.text, () => "") : Effect.succeed(""), (text) => {
    refusal = refusalIn(response, text)
    // After a login has ended, the server answers the page's address with its form.
    if (refusal === loginEnded) reloadUnlessUnsaved()
  })

const runtime = ManagedRuntime.make(
  Layer.effect(Admin, RpcClient.make(AdminRpcs)).pipe(
    Layer.provide(
      RpcClient.layerProtocolHttp({
        url: new URL("rpc", location.href).href,
        transformClient: (client) =>
          client.pipe(
            HttpClient.tap(noteRefusal),
            // A call without a response may have been made, whatever became of the one before.
            HttpClient.tapError(() => Effect.sync(() => void (refusal = undefined)))
          )
      })
    ),
    Layer.provide([FetchHttpClient.layer, RpcSerialization.layerJson])
  )
)

/** A response, or why there is none. A failure keeps the last response. */
export interface CallResult<A> {
  readonly value?: A | undefined
  readonly problem?: string | undefined
}

export const notResponding = "The server is not responding"
export const loginEnded = "Your login has ended"

const problemOf = (cause: Cause.Cause<unknown>): string => {
  const error = Cause.squash(cause)
  if (error instanceof StoreError) return error.reason.message
  if (error instanceof RpcClientError && refusal !== undefined) return refusal
  const isLost = error instanceof RpcClientError || Cause.isTimeoutError(error)
  return isLost ? notResponding : error instanceof Error ? error.message : String(error)
}

const resultOf = <A>(exit: Exit.Exit<A, unknown>): CallResult<A> =>
  Exit.isSuccess(exit) ? { value: exit.value } : { problem: problemOf(exit.cause) }

/** After a response, the dashboard waits at least so many times as long as it took. */
const pausePerWork = 3

const changed = new EventTarget()

/** Each resolves when a view has the response that it has asked for after the last change. */
let refreshes: Array<Promise<void>> = []

/** Resolves once the views show the last change, or have failed to. */
export const refreshed = (): Promise<unknown> => Promise.all(refreshes)

/**
 * Asks now, every two seconds while the dashboard is visible, and after each change that is made here. `key` names the
 * question: a new one replaces the response. A slow question is asked less often, so that looking does not add to an
 * overload. A new `variant` asks again at once, but keeps the response until then.
 */
export const usePoll = <A>(
  key: unknown,
  ask: Call<A>,
  timeout: Duration.Input = "20 seconds",
  variant?: unknown
): CallResult<A> => {
  const question = JSON.stringify(key)
  const [result, setResult] = useState<CallResult<A> & { readonly question: string }>({ question })
  useEffect(() => {
    const show = Effect.flatMap(Admin, ask).pipe(
      // Otherwise a server that hangs would look healthy.
      Effect.timeout(timeout),
      Effect.exit,
      Effect.map((exit) =>
        setResult((last) =>
          Exit.isSuccess(exit)
            ? { question, value: exit.value }
            : { question, value: last.question === question ? last.value : undefined, problem: problemOf(exit.cause) }
        )
      )
    )
    const thenPause = (first: typeof show) =>
      Effect.flatMap(Effect.timed(first), ([took]) =>
        Effect.sleep(Math.max(2_000, pausePerWork * Duration.toMillis(took)))
      )
    const again = Effect.suspend(() => (document.hidden ? Effect.sleep("2 seconds") : thenPause(show)))
    const start = (first = show) => runtime.runFork(Effect.andThen(thenPause(first), Effect.forever(again)))
    let fiber = start()
    const stop = () => void runtime.runFork(Fiber.interrupt(fiber))
    const restart = () => {
      stop()
      refreshes.push(new Promise((resolve) => (fiber = start(Effect.ensuring(show, Effect.sync(resolve))))))
    }
    changed.addEventListener("change", restart)
    return () => {
      changed.removeEventListener("change", restart)
      stop()
    }
  }, [question, variant])
  return result.question === question ? result : {}
}

/** Asks once, without a time limit. `signal` interrupts the call, and the caller must then ignore the answer. */
export const askOnce = async <A>(ask: Call<A>, signal?: AbortSignal): Promise<CallResult<A>> =>
  resultOf(await runtime.runPromiseExit(Effect.flatMap(Admin, ask), { signal }))

/** Returns a number that grows with each change that is made here. */
export const useChanges = (): number => {
  const [changes, setChanges] = useState(0)
  useEffect(() => {
    const count = () => setChanges((last) => last + 1)
    changed.addEventListener("change", count)
    return () => changed.removeEventListener("change", count)
  }, [])
  return changes
}

/** Runs a call once, for a button. Then all views ask again. */
export const call = async <A>(ask: Call<A>): Promise<CallResult<A>> => {
  const exit = await runtime.runPromiseExit(Effect.flatMap(Admin, ask))
  refreshes = []
  changed.dispatchEvent(new Event("change"))
  return resultOf(exit)
}
