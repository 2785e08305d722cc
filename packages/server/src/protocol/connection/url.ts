/** Reads the address of one or several servers, such as `weft://a:7411,b:7411` or `wss://shop.example/weft`. */
import * as Effect from "effect/Effect"
import * as Redacted from "effect/Redacted"
import * as Result from "effect/Result"
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"

/** The port of a server, unless it is given. */
export const defaultPort = 7411

/** The port of its dashboard and its metrics. */
export const defaultHttpPort = 7412

export interface Server {
  readonly host: string
  readonly port: number
  /** Only for WebSockets. It begins with `/`. */
  readonly path?: string | undefined
}

export interface Addresses {
  readonly servers: ReadonlyArray<Server>
  readonly isSecure: boolean
  readonly isWebSocket: boolean
  readonly token: Redacted.Redacted | undefined
}

/** The URL of a server, or a list of them. Each may be `Redacted`. */
export type ServerUrls = string | Redacted.Redacted | ReadonlyArray<string | Redacted.Redacted>

export const revealUrl = (url: string | Redacted.Redacted): string =>
  Redacted.isRedacted(url) ? Redacted.value(url) : url

const defaultPorts = { weft: defaultPort, wefts: defaultPort, ws: 80, wss: 443 }

const parseOne = (text: string): Addresses | undefined => {
  const [, given = "", token, list = "", path = "/"] =
    /^(wefts?|wss?):\/\/(?:(.+)@)?([^/?#@]+)(\/[^?#@]*)?$/is.exec(text) ?? []
  // Another scheme has no list, so no server is valid.
  const scheme = given.toLowerCase() as keyof typeof defaultPorts
  const isWebSocket = scheme === "ws" || scheme === "wss"
  // The `@` may be part of a path, or the `/` part of a token.
  if (isWebSocket && token?.includes("/") === true) return undefined
  const servers = list.split(",").map((server): Server | undefined => {
    const [, host, port] = /^(\[[0-9a-f:.]+\]|[^:[\]]+)(?::(\d{1,5}))?$/i.exec(server) ?? []
    return host === undefined || Number(port ?? 0) > 65_535 || (path !== "/" && !isWebSocket)
      ? undefined
      : { host: host.replace(/^\[|\]$/g, ""), port: Number(port ?? defaultPorts[scheme]), path }
  })
  const decoded = token === undefined ? undefined : Result.try(() => decodeURIComponent(token))
  if (!servers.every((server) => server !== undefined) || (decoded !== undefined && Result.isFailure(decoded)))
    return undefined
  return {
    servers,
    isSecure: scheme === "wefts" || scheme === "wss",
    isWebSocket,
    token: decoded === undefined ? undefined : Redacted.make(decoded.success)
  }
}

export const invalidUrl = (why: string, advice: string): Effect.Effect<never, StoreError> =>
  Effect.fail(invalidInput(`${why}. Nothing was opened. ${advice}`))

/** Fails with `InvalidInput`, which never repeats the address, because that may have a token. */
export const parseUrl = (url: ServerUrls): Effect.Effect<Addresses, StoreError> => {
  const all = [url].flat().map(revealUrl).map(parseOne)
  const [first] = all
  if (first === undefined || !all.every((each) => each !== undefined))
    return invalidUrl(
      "This is not the URL of a Weft server",
      `Use weft://host:${defaultPort}, or wefts://, ws:// or wss://`
    )
  if (all.some(({ isSecure, isWebSocket }) => isSecure !== first.isSecure || isWebSocket !== first.isWebSocket))
    return invalidUrl("The URLs have different schemes", "Use the same one for all servers")
  const token = all.find((each) => each.token !== undefined)?.token
  return Effect.succeed({ ...first, token, servers: all.flatMap(({ servers }) => servers) })
}
