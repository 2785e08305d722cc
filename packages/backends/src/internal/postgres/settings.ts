/** The settings of a PostgreSQL store that an address or a configuration can give, and how an address is read. */
import * as Schema from "effect/Schema"
import * as Settings from "../../Settings.ts"
import { encodeCredentials, splitAddress } from "../shared/addressSecrets.ts"

/** The name of a schema. It becomes part of SQL and the name of a channel, so it has no special characters. */
export const SchemaName = Schema.String.check(
  Schema.makeFilter(
    (name) => /^[A-Za-z_][\w-]{0,62}$/.test(name) || "Expected a name of at most 63 letters, digits, _ and -"
  )
)

/** PostgreSQL stores no zero character, and indexes no long string. */
const Namespace = Schema.NonEmptyString.check(
  Schema.makeFilter(
    (name) =>
      (name.length <= 512 && name.isWellFormed() && !name.includes("\0")) ||
      "Expected at most 512 characters of valid Unicode, without a zero character"
  )
)

/** Settings of the store `postgres`. `PostgresBackend.Options` says what each means. */
export const PostgresSettings = Schema.Struct({
  url: Schema.NonEmptyString,
  ...Settings.optional({
    schema: SchemaName,
    namespace: Namespace,
    migrate: Settings.Flag,
    tls: Settings.ClientTls,
    maxConnections: Settings.Whole,
    listenUrl: Schema.NonEmptyString,
    pollMillis: Settings.Whole,
    replyMillis: Settings.Whole,
    patienceMillis: Settings.Count,
    restartEpochs: Settings.Count,
    recentBytes: Settings.Whole,
    limits: Settings.StoreLimits
  })
})

/** The parameters of libpq that stay in the address, for the driver. Hosted services put the last two into theirs. */
const driverParameter =
  /^(host|port|user|password|dbname|application_name|options|connect_timeout|sslmode|channel_binding|pgbouncer)=/

/** The parameters of libpq that are settings here. */
const certificateSettings: Readonly<Record<string, string>> = {
  sslrootcert: "tls.ca",
  sslcert: "tls.cert",
  sslkey: "tls.key"
}

/** Reads `postgres://host/database?sslmode=require&namespace=desk`. `PostgresSettings` checks the result. */
export const postgresFromText = (address: string): object => {
  const { query } = splitAddress(address)
  if (query === undefined) return { url: address }
  const parameters = query.split("&")
  const forDriver = parameters.filter((parameter) => driverParameter.test(parameter)).join("&")
  const own = parameters
    .filter((parameter) => !driverParameter.test(parameter))
    .map((parameter) => parameter.replace(/^ssl\w+/, (name) => certificateSettings[name] ?? name))
  const url = address.slice(0, -query.length - 1) + (forDriver === "" ? "" : `?${forDriver}`)
  return { ...Settings.fromQuery(own.join("&")), url }
}

/** Returns an address as the driver reads it, or `undefined` if it is none of PostgreSQL. */
export const driverUrl = (address: string): string | undefined => {
  const { credentials, place, query, start } = splitAddress(address)
  const user = credentials === undefined ? "" : `${encodeCredentials(credentials)}@`
  // A URL with a user needs a host. The parameter `host` overrides it, as with a Unix socket.
  const host = user !== "" && /^(\/|$)/.test(place) ? "localhost" : ""
  const url = `${start}${user}${host}${place}${query === undefined ? "" : `?${query}`}`
  return /^postgres(ql)?:/.test(start) && URL.canParse(url) ? url : undefined
}
