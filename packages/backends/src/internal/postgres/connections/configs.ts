/** Checks the address of a PostgreSQL server, and turns it into settings of the driver. */
import type * as PgConnection from "@effect/sql-pg/PgConnection"
import * as Effect from "effect/Effect"
import * as Redacted from "effect/Redacted"
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { reveal } from "../../shared/urlSecrets.ts"
import type { FindConfigs } from "./Endpoint.ts"
import { type Address, addressOf } from "./environment.ts"
import { type Certificates, tlsOptionsToTry } from "./tls.ts"
import { hasSeveralHosts, isHostList, parseUrl } from "./url.ts"

const refuse = (problem: string, advice: string): Effect.Effect<never, StoreError> =>
  Effect.fail(invalidInput(`${problem} Nothing was opened. ${advice}`))

const refuseSeveralHosts = () =>
  refuse(
    "The address lists several hosts or ports, but Weft supports only one host.",
    "Name the primary, or an address that follows it: a name in DNS, a virtual IP or a pooler."
  )

/** Checks a URL, and completes it from the environment. */
export const resolveUrl = Effect.fnUntraced(function* (given: string, tls: Certificates | undefined) {
  if (hasSeveralHosts(given)) return yield* refuseSeveralHosts()
  if (parseUrl(given) === undefined)
    return yield* refuse(
      "This is not the URL of a PostgreSQL server.",
      "Use postgres://user:password@host:5432/database."
    )
  const address = yield* addressOf(given, tls)
  if (hasSeveralHosts(address.url)) return yield* refuseSeveralHosts()
  yield* Effect.asVoid(configsOf(address, tls))
  return address
})

/** Returns the settings of the driver for each TLS mode that the address allows. */
export const configsOf = (address: Address, tls: Certificates | undefined): Effect.Effect<FindConfigs, StoreError> => {
  const url = parseUrl(address.url)!
  const ways = tlsOptionsToTry(url, tls, address.certificates)
  if (ways === undefined)
    return refuse(
      "The sslmode of the URL, or PGSSLMODE, is unknown.",
      "Use disable, allow, prefer, no-verify, require, verify-ca or verify-full."
    )
  // The driver understands `sslmode` differently. So it gets the address without it, and `ssl` instead.
  const common = {
    url: Redacted.make(url.href.replaceAll(/(?<=[?&])sslmode=[^&]*/g, "")),
    startupParameters: address.startupParameters,
    ...(!url.searchParams.has("application_name") && { applicationName: "weft" })
  }
  return Effect.succeed(Effect.map(ways, (each) => each.map((ssl) => ({ ...common, ssl }))))
}

/**
 * Refuses a URL that names neither a database nor a user. The driver would take both from the environment, so the URL
 * would open another store for each user of the machine.
 */
export const requireDatabase = ({ pathname, searchParams, username }: URL): Effect.Effect<void, StoreError> =>
  pathname.length > 1 || username !== "" || searchParams.has("dbname") || searchParams.has("user")
    ? Effect.void
    : refuse(
        "The URL names no database, so each user of this machine would open another store.",
        `Add one after the host. This user's present data is in /${process.env["USER"] ?? process.env["USERNAME"] ?? "USER"}, and any other database starts anew.`
      )

/** The parameters in the URL of a user's client. */
export const parametersOfClient = ({ url }: PgConnection.Config): URLSearchParams =>
  parseUrl(reveal(url) ?? "")?.searchParams ?? new URLSearchParams()

/**
 * Checks the settings of a user's client. The store takes none of its own settings from the client's URL. If that URL
 * names a store, it would open another one here than in `WEFT_STORE`, so the options must say which one is meant.
 */
export const checkClient = Effect.fnUntraced(function* (
  config: PgConnection.Config,
  given: { readonly schema?: string | undefined; readonly namespace?: string | undefined },
  defaults: { readonly schema: string; readonly namespace: string }
) {
  if (config.host === undefined ? hasSeveralHosts(reveal(config.url) ?? "") : isHostList(config.host))
    return yield* refuseSeveralHosts()
  for (const [parameter, option] of [
    ["weftSchema", "schema"],
    ["namespace", "namespace"]
  ] as const) {
    const named = parametersOfClient(config).getAll(parameter).at(-1) ?? defaults[option]
    if (given[option] === undefined && named !== defaults[option])
      return yield* refuse(
        `The client's URL has ${parameter}=${named}, but a store takes no settings from its client.`,
        `To keep the data that this program has used so far, pass ${option}: "${defaults[option]}". To open the store that the URL names, pass ${option}: "${named}".`
      )
  }
})
