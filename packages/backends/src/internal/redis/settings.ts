/** The settings of a Redis store that a URL or a configuration can give, and how a URL is read. */
import * as Schema from "effect/Schema"
import * as Settings from "../../Settings.ts"
import { DurabilitySetting } from "../shared/durability.ts"
import { encodeCredentials, splitUrl } from "../shared/urlSecrets.ts"

/** Certificates for TLS, as PEM text. */
export interface Certificates {
  /** The CA certificates that verify the server. Default: those that Node trusts. */
  readonly ca?: string | undefined
  /** The client certificate, if the server asks for one. */
  readonly cert?: string | undefined
  /** The private key for `cert`. */
  readonly key?: string | undefined
  /** `false` accepts any certificate, such as a self-signed one. That lets a man in the middle read all data. */
  readonly rejectUnauthorized?: boolean | undefined
}

/** What `createClient` or `createCluster` of the package `redis` returns. */
export interface OwnClient {
  duplicate(overrides?: object): unknown
}

/** Settings of the store `redis`. `RedisBackend.Options` says what each means. */
export const RedisSettings = Schema.Struct({
  url: Settings.Secret,
  ...Settings.optional({
    namespace: Schema.NonEmptyString,
    keyPrefix: Schema.String,
    serverName: Schema.NonEmptyString,
    sentinel: Schema.NonEmptyString,
    sentinelUsername: Schema.NonEmptyString,
    sentinelPassword: Settings.Secret,
    sentinelTls: Settings.Flag,
    tls: Schema.Struct({ ...Settings.ClientTls.fields, ...Settings.optional({ rejectUnauthorized: Settings.Flag }) }),
    durability: DurabilitySetting,
    responseTimeout: Settings.Duration,
    outageTimeout: Settings.Duration,
    failoverTimeout: Settings.Duration,
    recentBytes: Settings.Whole,
    limits: Settings.StoreLimits
  })
})

/** Reads `redis://host:6379?namespace=desk`. `RedisSettings` checks the result. */
export const settingsOfUrl = (address: string): unknown => {
  const { query } = splitUrl(address)
  return { ...Settings.fromQuery(query), url: query === undefined ? address : address.slice(0, -query.length - 1) }
}

/**
 * Splits `redis://user:password@one:6379,two:6379/0` into one URL for each node. `undefined` if it is not a Redis URL.
 */
export const nodeUrls = (url: string): ReadonlyArray<string> | undefined => {
  const { credentials, location, start } = splitUrl(url)
  if (!/^rediss?:/.test(start)) return undefined
  const user = credentials === undefined ? "" : `${encodeCredentials(credentials)}@`
  const [, hosts, database] = /^([^/]*)(\/0*\d{0,9})?$/s.exec(location) ?? []
  const urls = hosts?.split(",").map((host) => `${start}${user}${host}${database ?? ""}`)
  return urls?.every((each) => URL.canParse(each) && new URL(each).hostname !== "") ? urls : undefined
}
