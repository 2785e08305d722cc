/** Connects the web page to its server, and has hooks by which the views get their data. */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Cause from "effect/Cause"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as ManagedRuntime from "effect/ManagedRuntime"
import * as Schedule from "effect/Schedule"
import * as Stream from "effect/Stream"
import * as Context from "effect/Context"
import * as RpcClient from "effect/rpc/RpcClient"
import type { RpcClientError } from "effect/rpc/RpcClientError"
import * as RpcSerialization from "effect/rpc/RpcSerialization"
import type * as RpcGroup from "effect/rpc/RpcGroup"
import * as Socket from "effect/socket/Socket"
import { useEffect, useState } from "preact/hooks"
import { AdminRpcs } from "../src/protocol/AdminRpcs.ts"

/** The calls of `AdminRpcs`. */
export class Admin extends Context.Service<
  Admin,
  RpcClient.RpcClient<RpcGroup.Rpcs<typeof AdminRpcs>, RpcClientError>
>()("@weft/server/page/Admin") {}

const url = (): string => `${location.protocol === "https:" ? "wss" : "ws"}://${location.host}/rpc`

const runtime = ManagedRuntime.make(
  Layer.effect(Admin, RpcClient.make(AdminRpcs)).pipe(
    Layer.provide(RpcClient.layerProtocolSocket({ retryTransientErrors: true })),
    Layer.provide(Socket.layerWebSocket(Effect.sync(url))),
    Layer.provide(Socket.layerWebSocketConstructorGlobal),
    Layer.provide(RpcSerialization.layerJson)
  )
)

/** A response, or why there is none. A failure keeps the last response. */
export interface Answer<A> {
  readonly value?: A | undefined
  readonly problem?: string | undefined
}

const problemOf = (cause: Cause.Cause<unknown>): string => {
  const error = Cause.squash(cause)
  return error instanceof Error ? error.message : String(error)
}

/** Follows a stream for as long as the component is shown. Begins again a second after it has ended. */
export const useStream = <A, E>(
  make: (admin: Admin["Service"]) => Stream.Stream<A, E>,
  onValue: (value: A) => void,
  onProblem: (problem: string) => void
): void =>
  useEffect(() => {
    const fiber = runtime.runFork(
      Effect.flatMap(Admin, (admin) =>
        Stream.runForEach(make(admin), (value) => Effect.sync(() => onValue(value))).pipe(
          Effect.catchCause((cause) => Effect.sync(() => onProblem(problemOf(cause)))),
          Effect.repeat(Schedule.spaced("1 second"))
        )
      )
    )
    return () => void runtime.runFork(Fiber.interrupt(fiber))
  }, [])

/** Asks now and every two seconds. `key` names the question: a new one replaces the response. */
export const usePoll = <A, E>(
  key: string,
  ask: (admin: Admin["Service"]) => Effect.Effect<A, E>
): Answer<A> & { readonly refresh: () => void } => {
  const [answer, setAnswer] = useState<Answer<A> & { readonly key: string }>({ key })
  const [refreshCount, setRefreshCount] = useState(0)
  useEffect(() => {
    const show = Effect.flatMap(Admin, ask).pipe(
      Effect.exit,
      Effect.map((exit) =>
        setAnswer((last) =>
          Exit.isSuccess(exit)
            ? { key, value: exit.value }
            : { key, value: last.key === key ? last.value : undefined, problem: problemOf(exit.cause) }
        )
      )
    )
    const fiber = runtime.runFork(Effect.repeat(show, Schedule.spaced("2 seconds")))
    return () => void runtime.runFork(Fiber.interrupt(fiber))
  }, [key, refreshCount])
  const refresh = () => setRefreshCount((count) => count + 1)
  return answer.key === key ? { ...answer, refresh } : { refresh }
}

/** Runs a call once, for a button. Returns why it failed, or `undefined`. */
export const call = <A, E>(ask: (admin: Admin["Service"]) => Effect.Effect<A, E>): Promise<string | undefined> =>
  runtime
    .runPromiseExit(Effect.flatMap(Admin, ask))
    .then((exit) => (Exit.isSuccess(exit) ? undefined : problemOf(exit.cause)))
