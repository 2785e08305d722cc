/**
 * Declares the options that say where a Redis store is, and checks them. `RedisBackend.ts` gets from `locate` where to
 * connect, and the Redis keys of the store.
 */
import * as Effect from "effect/Effect"
import type * as Redacted from "effect/Redacted"
import * as Struct from "effect/Struct"
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { fromQuery } from "../../Settings.ts"
import { givenClient } from "../shared/givenClient.ts"
import { mergeSettings } from "../shared/mergeSettings.ts"
import { decodeUrl, reveal, splitUrl, withoutPassword } from "../shared/urlSecrets.ts"
import { userClientKind, userClientSettings } from "./connections/clients.ts"
import { keysOf } from "./keys.ts"
import { knownServer } from "./knownServers.ts"
import { type Certificates, nodeUrls, type OwnClient, RedisSettings, settingsOfUrl } from "./settings.ts"

/** Give either `url` or `client`. */
export interface Location {
  /**
   * `redis://user:password@host:6379/0`, or `rediss://` for TLS. Separate several nodes of a cluster, or several
   * Sentinels, by commas. You can add the options below to the URL, except `client`: `?namespace=desk&sentinel=main`.
   * If you give an option in both ways, the one in this object wins.
   */
  readonly url?: string | Redacted.Redacted | undefined
  /**
   * What `createClient` or `createCluster` of the package `redis` returned, connected or not. Weft makes copies of this
   * client, with the address, database, credentials and `keyPrefix` that it was created with, and all stores with the same client share these copies. It
   * neither uses nor closes the client itself.
   */
  readonly client?: OwnClient | undefined
  /**
   * Certificates for `rediss://`, as PEM text. Set `ca` if Node does not trust the issuer of the server's certificate,
   * and `cert` and `key` if the server asks for a certificate.
   */
  readonly tls?: Certificates | undefined
  /** The name that TLS sends, and for which certificates must be valid. Default: the host of each server. */
  readonly serverName?: string | undefined
  /** Stores with different names on the same server are independent, but share connections. Default: "default". */
  readonly namespace?: string | undefined
  /** Prefix for each Redis key of the store, without braces, such as "shop:". Each prefix is a separate store. */
  readonly keyPrefix?: string | undefined
  /**
   * The name under which Sentinels monitor the primary. Then the hosts in `url` are the Sentinels (port 26379 by
   * default), and its user, password and database are those of the primary. Name all Sentinels.
   */
  readonly sentinel?: string | undefined
  /** The user name for the Sentinels themselves, not for the primary. */
  readonly sentinelUsername?: string | undefined
  /** The password for the Sentinels themselves, not for the primary. */
  readonly sentinelPassword?: string | undefined
  /** Whether the Sentinels use TLS. Default: whether the primary does. */
  readonly sentinelTls?: boolean | undefined
}

const invalid = (problem: string) => invalidInput(`${problem} Nothing was opened.`)

/** Merges the options in the URL's query string into the given ones. */
export const withUrl = <Options extends Location>(given: Options): Effect.Effect<Options, StoreError> => {
  const url = reveal(given.url)
  if (url?.includes("?") !== true) return Effect.succeed(given)
  return decodeUrl(url, RedisSettings, settingsOfUrl(url)).pipe(
    Effect.map((settings) => ({ ...mergeSettings(settings, given), url: settings.url })),
    Effect.mapError((why) =>
      invalid(
        `The options in "${withoutPassword(given.url!)}" are invalid: ${why}. A URL accepts ${Object.keys(RedisSettings.fields).slice(1).join(", ")}.`
      )
    )
  )
}

const problemOf = (location: Location, keyPrefix: string): string | undefined => {
  const { client, sentinel } = location
  const url = reveal(location.url)
  if ((url === undefined) === (client === undefined)) return "A Redis store needs either the option url or client."
  if (url !== undefined && nodeUrls(url) === undefined)
    return "This is not the URL of a Redis server. Use redis://host:port, or redis://user:password@host:port/0."
  // The client drops a fragment, with the database number in it.
  if (url !== undefined && splitUrl(url).location.includes("#"))
    return `The URL has a #, and the rest was ignored. To keep the present data, use "${withoutPassword(url).replace(/#[^,]*/g, "")}". To start anew, add a namespace to that.`
  if (
    url?.startsWith("redis:") === true &&
    location.sentinelTls !== true &&
    (location.tls ?? location.serverName) !== undefined
  )
    return "The option tls or serverName was given, but redis:// does not encrypt. Use rediss://."
  // With an empty `ca`, Node would trust all public authorities.
  if (location.tls?.ca === "") return "The option tls.ca is empty."
  if (location.tls?.ca !== undefined && location.tls.rejectUnauthorized === false)
    return "With tls.rejectUnauthorized=false, tls.ca would verify nothing. Leave one of them out."
  if (client !== undefined && userClientKind(client) === undefined)
    return "The option client must come from createClient or createCluster of the package redis. For Sentinels, use the options url and sentinel."
  if (client !== undefined && (sentinel ?? location.tls ?? location.serverName) !== undefined)
    return "The options sentinel, tls and serverName go with url. A client has its own settings."
  if (
    sentinel === undefined &&
    (location.sentinelUsername ?? location.sentinelPassword ?? location.sentinelTls) !== undefined
  )
    return "The options sentinelUsername, sentinelPassword and sentinelTls need the option sentinel, the name of the primary."
  if (/[{}]/.test(keyPrefix)) return `The keyPrefix "${keyPrefix}" has a brace, which decides the slot in a cluster.`
  // All such prefixes would have the same bytes, and such a namespace can't be encoded.
  if (![keyPrefix, location.namespace ?? ""].every((name) => String(name).isWellFormed()))
    return "The keyPrefix or the namespace has half of a surrogate pair. To keep data that was stored with this keyPrefix, use its toWellFormed(). Another name starts anew."
  return client && clientUrlProblem(client, location, keyPrefix)
}

/**
 * A store takes none of its settings from the URL of a client. If that URL names a store, it would open another one here
 * than in `WEFT_STORE`, so the options must say which one is meant.
 */
const clientUrlProblem = (client: OwnClient, location: Location, keyPrefix: string): string | undefined => {
  const settings = userClientSettings(client)
  const ofUrl = fromQuery(splitUrl(settings.url ?? settings.rootNodes?.[0]?.url ?? "").query)
  const used = { namespace: "default", keyPrefix }
  const name = Struct.keys(used).find((key) => location[key] === undefined && (ofUrl[key] ?? used[key]) !== used[key])
  if (name === undefined) return undefined
  const [kept, named] = [used[name], ofUrl[name]].map((value) => `${name}: ${JSON.stringify(value)}`)
  return `The client's URL has a ${name}, but a store takes no settings from there. To keep the data that this program has used so far, pass ${kept}. To open the store that the URL names, pass ${named}.`
}

/** Returns where to connect, and how messages name the store. Fails with `InvalidInput`. */
export const locate = Effect.fnUntraced(function* (location: Location) {
  const { client, namespace = "default", sentinel } = location
  const url = reveal(location.url)
  const { sentinelPassword, sentinelTls, sentinelUsername, serverName, tls } = location
  const keyPrefix = location.keyPrefix ?? String((client && userClientSettings(client).keyPrefix) ?? "")
  const problem = problemOf(location, keyPrefix)
  if (problem !== undefined) return yield* Effect.fail(invalid(problem))
  const server = url === undefined ? givenClient : withoutPassword(url)
  const serverLabel = sentinel === undefined ? server : `${server}?sentinel=${sentinel}`
  const urls = nodeUrls(url ?? "") ?? []
  return {
    database: client === undefined ? Number(new URL(urls[0]!).pathname.slice(1)) : userClientSettings(client).database,
    storeLabel: `namespace "${namespace}" on ${serverLabel}`,
    server: knownServer(client ?? serverLabel),
    keys: keysOf(namespace, keyPrefix),
    target: {
      urls,
      client,
      tls,
      serverName,
      sentinel,
      sentinelUsername,
      sentinelPassword,
      sentinelTls
    }
  }
})
