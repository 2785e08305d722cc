/** The settings of a Redis store that an address or a configuration can give, and how an address is read. Pure. */
import * as Schema from "effect/Schema"

/** Certificates for TLS, as PEM text. */
export interface Certificates {
  /** Who signed the server's certificate. By default, those that Node trusts. */
  readonly ca?: string | undefined
  /** The certificate of this client and its key, if the server asks for one. */
  readonly cert?: string | undefined
  readonly key?: string | undefined
}

/** What `createClient` or `createCluster` of the package `redis` returns. */
export interface OwnClient {
  duplicate(overrides?: object): unknown
}

/** Settings of the store `redis`. `RedisBackend.Options` says what each means. */
export const RedisSettings = Schema.Struct({
  url: Schema.NonEmptyString,
  namespace: Schema.optionalKey(Schema.NonEmptyString),
  keyPrefix: Schema.optionalKey(Schema.String),
  serverName: Schema.optionalKey(Schema.NonEmptyString),
  sentinel: Schema.optionalKey(Schema.NonEmptyString),
  sentinelUsername: Schema.optionalKey(Schema.NonEmptyString),
  sentinelPassword: Schema.optionalKey(Schema.NonEmptyString),
  sentinelTls: Schema.optionalKey(Schema.Boolean),
  tls: Schema.optionalKey(
    Schema.Struct({
      ca: Schema.optionalKey(Schema.String),
      cert: Schema.optionalKey(Schema.String),
      key: Schema.optionalKey(Schema.String)
    })
  )
})

/** Reads `redis://host:6379?namespace=desk`. `RedisSettings` checks the result. */
export const settingsOfAddress = (address: string): unknown => {
  const [, url, query = ""] = /^([^?]*)(?:\?(.*))?$/s.exec(address)!
  // A plus sign is common in passwords, and a space is not.
  const given = Object.fromEntries(new URLSearchParams(query.replaceAll("+", "%2B")))
  const { sentinelTls } = given
  const isBoolean = sentinelTls === "true" || sentinelTls === "false"
  return { ...given, ...(isBoolean && { sentinelTls: sentinelTls === "true" }), url }
}

/** Splits `redis://user:password@one:6379,two:6379/0` into one URL for each node. `undefined` if it is no Redis URL. */
export const nodeUrls = (url: string): ReadonlyArray<string> | undefined => {
  const [, scheme, user, hosts, rest] = /^(rediss?:\/\/)([^@/]*@)?([^/?]*)(.*)$/s.exec(url) ?? []
  const urls = hosts?.split(",").map((host) => `${scheme}${user ?? ""}${host}${rest}`)
  return urls?.every((each) => URL.canParse(each) && new URL(each).hostname !== "") ? urls : undefined
}
