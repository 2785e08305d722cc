/**
 * Tells the client of typed calls the version of the server's store. The results of such calls have no version, so
 * after a failover the client could not notice a server with an older copy of the store. Weft's own servers therefore
 * send a *notice* with the version of `Store` along with a response, whenever that version has changed.
 *
 * In JSON, the notice is a further field of the response. The binary format has no room for one. There it precedes the
 * response, as the `Exit` of a call that does not exist, whose id is `version@time`.
 */
import * as Effect from "effect/Effect"
import type { FromServerEncoded } from "effect/rpc/RpcMessage"
import type * as RpcServer from "effect/rpc/RpcServer"
import type { Version } from "@weft/domain/core/commits/Version"
import { defaultStoreKey, sessionsTag } from "../calls/sessionHeaders.ts"

/** A version, and the store's time when the server had it. */
export type Notice = readonly [version: Version, nowMillis: number]

export const noticeIn = (message: FromServerEncoded & { readonly seen?: Notice }): Notice | undefined => {
  if (message._tag !== "Exit" || typeof message.requestId !== "string") return message.seen
  const [version, nowMillis] = message.requestId.split("@")
  return nowMillis === undefined ? message.seen : [Number(version), Number(nowMillis)]
}

const noResult = new Uint8Array()

const identityTag = `${sessionsTag(defaultStoreKey)}.identity`

/** Sends notices to each client that has asked for the identity of the store. */
export const withVersionNotices = (
  protocol: RpcServer.Protocol["Service"],
  version: () => Version,
  nowMillis: () => number
): RpcServer.Protocol["Service"] => {
  const lastSentVersions = new Map<number, Version>()
  const add = (clientId: number) =>
    Effect.map(protocol.clientIds, (open) => {
      if (lastSentVersions.size > 2 * open.size)
        for (const id of lastSentVersions.keys()) if (!open.has(id)) lastSentVersions.delete(id)
      lastSentVersions.set(clientId, 0)
    })
  return {
    ...protocol,
    run: (receive) =>
      protocol.run((clientId, message) =>
        message._tag === "Request" && message.tag === identityTag
          ? Effect.flatMap(add(clientId), () => receive(clientId, message))
          : receive(clientId, message)
      ),
    send: (clientId, message, transferables) => {
      const last = message._tag === "Exit" || message._tag === "Chunk" ? lastSentVersions.get(clientId) : undefined
      const now = last === undefined ? 0 : version()
      if (now <= (last ?? 0)) return protocol.send(clientId, message, transferables)
      lastSentVersions.set(clientId, now)
      const seen: Notice = [now, Math.ceil(nowMillis())]
      const result: unknown = "exit" in message ? message.exit : "values" in message && message.values
      if (!(result instanceof Uint8Array)) return protocol.send(clientId, Object.assign(message, { seen }))
      // The type of `exit` is that of JSON.
      const notice = protocol.send(clientId, { _tag: "Exit", requestId: seen.join("@"), exit: noResult as never })
      return Effect.flatMap(notice, () => protocol.send(clientId, message, transferables))
    }
  }
}
