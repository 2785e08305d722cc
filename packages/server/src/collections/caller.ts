/** Makes the handles and the connection of a client. A handle calls the operations of its table. */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import type * as RpcClient from "effect/rpc/RpcClient"
import * as Stream from "effect/Stream"
import type { OfferOptions } from "@weft/domain/DQueue"
import { millisOf } from "@weft/domain/extension"
import type { StoreError } from "@weft/domain/StoreError"
import { make as makeRemote, Remote, type RemoteOptions, currentRemote } from "../client/Remote.ts"
import { waits } from "../protocol/Mode.ts"
import { inChunks } from "../protocol/readChunks.ts"
import type { Caller, Member } from "./Kind.ts"
import type { Plan } from "./plan.ts"

const timesInMillis = ({ delay, timeToLive }: OfferOptions): Effect.Effect<object, StoreError> =>
  Effect.try({
    try: () => ({
      ...(delay === undefined ? {} : { delayMillis: millisOf("A delay", delay) }),
      ...(timeToLive === undefined ? {} : { timeToLiveMillis: millisOf("A time to live", timeToLive) })
    }),
    // `millisOf` throws only `StoreError`.
    catch: (error) => error as StoreError
  })

/** Returns the caller of a member whose calls are tagged `tag.operation`. */
const callerOf = (tag: string, { name, store, table }: Member): Caller<any> => ({
  name,
  store: store?.key,
  send: (operation, payload: any, options) => {
    const label = `${tag}.${operation}`
    const { isUpkeep, mode } = table[operation]!
    const twin = inChunks(operation)
    if (twin in table) return Effect.flatMap(currentRemote, ({ list }) => list(label, `${tag}.${twin}`, payload))
    return options === undefined
      ? Effect.flatMap(currentRemote, ({ call }) => call(label, mode, payload, isUpkeep))
      : Effect.flatMap(timesInMillis(options), (millis) =>
          Effect.flatMap(currentRemote, ({ call }) => call(label, mode, { ...payload, ...millis }))
        )
  },
  listen: (name, payload) => {
    const operation = table[name]!
    const resume = operation.mode === "feed" ? operation.resume : undefined
    return Stream.unwrap(Effect.map(currentRemote, ({ feed }) => feed(`${tag}.${name}`, payload, resume)))
  }
})

export const handlesOf = ({ members }: Plan): Readonly<Record<string, unknown>> =>
  Object.fromEntries(members.map(([tag, member]) => [tag, member.client(callerOf(tag, member))]))

export const layerRemoteOf = (
  plan: () => Plan,
  options: RemoteOptions | undefined
): Layer.Layer<Remote, never, RpcClient.Protocol> =>
  Layer.effect(
    Remote,
    Effect.suspend(() => {
      const { group, members } = plan()
      const waiting = members.flatMap(([tag, { table }]) =>
        Object.entries(table).flatMap(([name, { mode }]) => (waits(mode) ? [`${tag}.${name}`] : []))
      )
      return makeRemote(group, new Set(waiting), options)
    })
  )
