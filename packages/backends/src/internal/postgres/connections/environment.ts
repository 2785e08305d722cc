/**
 * Obeys or refuses each of libpq's environment variables, such as `PGSSLMODE`. As in libpq, a variable only supplies what
 * the address leaves out. An empty one counts as unset.
 *
 * No variable may move a store. Earlier releases took the driver's defaults instead, so the data may be there. If a
 * variable differs from such a default, the address must say which one is meant.
 */
import { existsSync } from "node:fs"
import type * as PgConnection from "@effect/sql-pg/PgConnection"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Record from "effect/Record"
import * as Redacted from "effect/Redacted"
import * as Schema from "effect/Schema"
import { invalidInput } from "@weft/domain/internal/errors"
import * as Settings from "../../../Settings.ts"
import { reveal } from "../../shared/urlSecrets.ts"
import { type Certificates, modeOf } from "./tls.ts"
import { parametersOf, withParameters } from "./url.ts"

/** The variables that become parameters of the URL. The password is last, because messages cut the URL there. */
const parameterNames = {
  PGHOST: "host",
  PGPORT: "port",
  PGUSER: "user",
  PGDATABASE: "dbname",
  PGOPTIONS: "options",
  PGAPPNAME: "application_name",
  PGCONNECT_TIMEOUT: "connect_timeout",
  PGPASSWORD: "password"
}

/** The variables that become settings of the session. */
const sessionNames = { PGTZ: "timezone", PGDATESTYLE: "datestyle", PGGEQO: "geqo" }

const never = /(?!)/

/** The variables that the driver has no setting for, each with the values that a connection meets anyway. */
const metValues = {
  PGCLIENTENCODING: /^(utf-?8|unicode|auto)$/i,
  PGGSSDELEGATION: /^0$/,
  PGGSSENCMODE: /^(disable|prefer)$/,
  PGGSSLIB: never,
  PGKRBSRVNAME: /^postgres$/,
  PGLOADBALANCEHOSTS: /^disable$/,
  PGMAXPROTOCOLVERSION: /^(3\.\d|latest)$/,
  PGMINPROTOCOLVERSION: /^3\.0$/,
  PGREQUIREAUTH: never,
  PGREQUIREPEER: never,
  PGSERVICE: never,
  PGSSLCERTMODE: /^allow$/,
  PGSSLCOMPRESSION: /^0$/,
  PGSSLCRL: never,
  PGSSLCRLDIR: never,
  PGSSLMAXPROTOCOLVERSION: /^TLSv1\.3$/i,
  PGSSLMINPROTOCOLVERSION: /^TLSv1(\.[12])?$/i,
  PGSSLNEGOTIATION: /^postgres$/,
  PGSSLSNI: /^1$/,
  PGTARGETSESSIONATTRS: /^(any|read-write|primary|prefer-standby)$/
}

type Variables = Readonly<Record<string, string | undefined>>

/** Tests replace it. It is no `Config`, because an application's own provider may not read the environment. */
export const Environment = Context.Reference<Variables>("@weft/backends/PostgresEnvironment", {
  defaultValue: () => process.env
})

const variables = Effect.map(Environment, (all) => (name: string) => all[name] || undefined)

type Variable = Effect.Success<typeof variables>

const refuse = (name: string, problem: string, advice = `Unset ${name} for this process.`) =>
  Effect.flatMap(Environment, (all) =>
    invalidInput(`The environment has ${name}=${all[name]}, ${problem}. Nothing was opened. ${advice}`)
  )

/** Returns the parameters that the variables add to `given`, except those of TLS. */
const addedParameters = Effect.fnUntraced(function* (given: URLSearchParams, isClient: boolean) {
  const variable = yield* variables
  const added = new URLSearchParams()
  for (const [name, parameter] of Object.entries(parameterNames)) {
    const value = variable(name)
    if (value !== undefined && !given.has(parameter)) added.set(parameter, value)
  }
  for (const [name, met] of Object.entries(metValues)) {
    const value = variable(name)
    if (value !== undefined && !met.test(value)) return yield* refuse(name, "which Weft does not support")
  }
  const host = given.get("host") ?? added.get("host")
  if ((variable("PGHOSTADDR") ?? host) !== host)
    return yield* refuse("PGHOSTADDR", "but Weft connects only by the host")
  if (variable("PGPASSFILE") !== undefined && !given.has("password") && !added.has("password"))
    return yield* refuse("PGPASSFILE", "but Weft reads no password file", "Set PGPASSWORD, or unset PGPASSFILE.")
  // A URL with neither has no store to leave (`requireDatabase`).
  if (!isClient && !given.has("dbname") && !given.has("user")) return added
  const user = given.get("user") ?? variable("USER") ?? variable("USERNAME")
  for (const [name, parameter, option, before] of [
    ["PGHOST", "host", "host", "localhost"],
    ["PGPORT", "port", "port", "5432"],
    // Without a database, the user's name is that of the database.
    [added.has("dbname") ? "PGDATABASE" : "PGUSER", "dbname", "database", user]
  ] as const) {
    const named = variable(name)
    if (given.has(parameter) || !added.has(parameterNames[name]) || named === before) continue
    const how = (value = "") =>
      isClient
        ? `give the client ${option}: ${parameter === "port" ? value : JSON.stringify(value)}`
        : `add ${parameter}=${encodeURIComponent(value)} to the URL's parameters`
    return yield* refuse(
      name,
      `but the ${isClient ? "client" : "URL"} names no ${option}, so its store may be at the default`,
      `To keep data that was stored without that variable, ${how(before)}. To follow the variable, ${how(named)}.`
    )
  }
  return added
})

/** Returns the `sslmode` of the environment, and the variable that has it. */
const sslMode = (variable: Variable): readonly [name: string, mode: string | undefined] =>
  variable("PGSSLMODE") === undefined && variable("PGREQUIRESSL")?.startsWith("1")
    ? ["PGREQUIRESSL", "require"]
    : ["PGSSLMODE", variable("PGSSLMODE")]

const allowsClearText = (mode: string): boolean => ["disable", "allow", "prefer"].includes(mode)

const readPem = (name: string) =>
  Effect.flatMap(Environment, (all) => Schema.decodeUnknownEffect(Settings.Pem)(all[name])).pipe(
    Effect.catch(() => refuse(name, "which is not a readable file", `Correct ${name}, or unset it.`))
  )

/** Returns the certificates that the variables add to `given`. */
const addedCertificates = Effect.fnUntraced(function* (given: Certificates | undefined, parameters: URLSearchParams) {
  const variable = yield* variables
  if (modeOf(parameters, given) === "disable") return {}
  const hasCa = given?.ca === undefined && !parameters.has("sslrootcert") && variable("PGSSLROOTCERT") !== undefined
  // For libpq, a missing file means that there is no certificate. People use that to hide the one in their home.
  const hasCert = given?.cert === undefined && existsSync(variable("PGSSLCERT") ?? "")
  if (hasCert && variable("PGSSLKEY") === undefined)
    return yield* refuse("PGSSLCERT", "but no key", "Set PGSSLKEY, too.")
  return {
    ...(hasCa && { ca: yield* readPem("PGSSLROOTCERT") }),
    ...(hasCert && { cert: yield* readPem("PGSSLCERT"), key: yield* readPem("PGSSLKEY") })
  }
})

/** Returns the settings that the variables add to those of a session. */
const addedSession = (variable: Variable, given: Readonly<Record<string, string>> = {}): Record<string, string> => {
  const names = Object.keys(given).map((name) => name.toLowerCase())
  const all = Record.fromEntries(Object.entries(sessionNames).map(([name, key]) => [key, variable(name) ?? "default"]))
  return Record.filter(all, (value, key) => value.toLowerCase() !== "default" && !names.includes(key))
}

/** A URL, and what the variables add that a URL has no parameters for. */
export interface Address {
  readonly url: string
  readonly certificates: Certificates
  readonly startupParameters: Readonly<Record<string, string>>
}

/** Completes a URL that `parseUrl` accepts. `tls` has its certificates. */
export const addressOf = Effect.fnUntraced(function* (url: string, tls: Certificates | undefined) {
  const variable = yield* variables
  const given = parametersOf(url)
  const added = new URLSearchParams()
  const [name, mode] = sslMode(variable)
  if (mode !== undefined && !given.has("sslmode") && !given.has("ssl")) {
    if (modeOf(given, tls) === "verify-full" && (allowsClearText(mode) || mode === "no-verify"))
      return yield* refuse(
        name,
        "but the store's settings ask for a verified certificate",
        "Add an sslmode to the URL."
      )
    added.set("sslmode", mode)
  }
  // These two mean `verify-full`, and must not override a URL that says otherwise.
  const mayTighten = modeOf(given, tls) !== "no-verify"
  if (mayTighten && variable("PGCHANNELBINDING") === "require" && !given.has("channel_binding"))
    added.set("channel_binding", "require")
  const isSystem = variable("PGSSLROOTCERT") === "system"
  if (mayTighten && isSystem && tls?.ca === undefined) added.set("sslrootcert", "system")
  const all = new URLSearchParams([...given, ...added, ...(isSystem ? [["sslrootcert", "system"]] : [])])
  return {
    url: withParameters(url, [...added, ...(yield* addedParameters(given, false))]),
    certificates: yield* addedCertificates(tls, all),
    startupParameters: addedSession(variable)
  } satisfies Address
})

/**
 * Completes the settings of a user's client. Its own connections follow no variable, so they would stay in clear if only
 * the store obeyed one that asks for TLS. Such a variable is refused, unless the client has its own setting for TLS.
 */
export const configOfClient = Effect.fnUntraced(function* (config: PgConnection.Config, tls: Certificates | undefined) {
  const variable = yield* variables
  const url = reveal(config.url) ?? "postgres://"
  const given = parametersOf(url)
  const socket = config.path ?? config.stream
  const own = {
    host: config.host ?? socket,
    port: config.port ?? socket,
    user: config.username,
    dbname: config.database
  }
  // The client's other options win over its URL, and so over what is added there.
  for (const [name, value] of Object.entries({ ...own, password: config.password }))
    if (value !== undefined) given.set(name, String(value))
  const [name, mode = "prefer"] = sslMode(variable)
  const asksForTls = [
    !allowsClearText(mode) && name,
    variable("PGCHANNELBINDING") === "require" && "PGCHANNELBINDING",
    variable("PGSSLROOTCERT") !== undefined && "PGSSLROOTCERT",
    existsSync(variable("PGSSLCERT") ?? "") && "PGSSLCERT"
  ].find(Boolean)
  if (asksForTls && (tls ?? config.ssl) === undefined && !given.has("sslmode"))
    return yield* refuse(
      asksForTls,
      "which a PgClient ignores",
      "Give the client the option ssl: true, { ca } or false."
    )
  const added = [...(yield* addedParameters(given, true))]
  return {
    ...config,
    ...(added.length > 0 && { url: Redacted.make(withParameters(url, added)) }),
    ...(tls && { ssl: tls }),
    startupParameters: { ...addedSession(variable, config.startupParameters), ...config.startupParameters }
  } satisfies PgConnection.Config
})
