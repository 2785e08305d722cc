/**
 * Reads the URL of a PostgreSQL server as hosting providers give it, and chooses the TLS modes to try. Pure.
 *
 * An application shares one URL among all its tools, so the URL has their parameters, too. Their connection parameters
 * mean what they mean in libpq, and their other known parameters are ignored. An unknown parameter is probably a
 * misspelled setting of Weft. It goes to `PostgresSettings`, which rejects it.
 */
import type { ConnectionOptions } from "node:tls"
import * as Settings from "../../../Settings.ts"
import { encodeCredentials, splitUrl } from "../../shared/urlSecrets.ts"

/** Parameters of other tools. No setting of Weft has `_` or `-` in its name. `schema` is Prisma's. */
const thirdPartyName =
  /^(\w+[_-][\w-]+|host|port|user|password|dbname|options|ssl|sslmode|sslaccept|sslnegotiation|sslsni|sslcompression|gssencmode|keepalives|uselibpqcompat|schema|currentSchema|pgbouncer|pool|supa|workaround|charset|serverVersion|timezone|TimeZone|prepare|prepareThreshold)=/

/**
 * Parameters that match `thirdPartyName`, but must not be ignored. Some ask for a protection that the driver does not
 * offer. Those that begin with `weft` are probably meant as a setting of Weft.
 */
const refusedParameter = /^(gssencmode=require|require_auth=|ssl_m(in|ax)_protocol_version=|weft[_-])/

const isThirdParty = (parameter: string): boolean =>
  parameter === "sslrootcert=system" || (thirdPartyName.test(parameter) && !refusedParameter.test(parameter))

/** Parameters that are settings under another name. */
const settingNames: Readonly<Record<string, string>> = {
  weftSchema: "schema",
  sslrootcert: "tls.ca",
  sslcert: "tls.cert",
  sslkey: "tls.key"
}

/**
 * Reads `postgres://host/database?sslmode=require&namespace=desk`. The parameters of other tools stay in `url`.
 * `PostgresSettings` checks the result.
 */
export const postgresFromText = (address: string): object => {
  const { query } = splitUrl(address)
  if (query === undefined) return { url: address }
  const parameters = query.split("&").filter((parameter) => parameter !== "")
  const thirdParty = parameters.filter(isThirdParty).join("&")
  // In libpq, `sslcert` is the client's certificate. In Prisma, it is the CA that has signed the server's certificate.
  // A client's certificate would come with its key. So without a key or another CA, it has Prisma's meaning.
  const names = /(^|&)(sslkey|tls\.key|sslrootcert)=/.test(query)
    ? settingNames
    : { ...settingNames, sslcert: "tls.ca" }
  const own = parameters
    .filter((parameter) => !isThirdParty(parameter))
    .map((parameter) => parameter.replace(/^(ssl\w+|weftSchema)/, (name) => names[name] ?? name))
  const url = address.slice(0, -query.length - 1) + (thirdParty === "" ? "" : `?${thirdParty}`)
  return { ...Settings.fromQuery(own.join("&")), url }
}

/** Parses a URL. Returns `undefined` if it is not a PostgreSQL URL. */
export const parseUrl = (address: string): URL | undefined => {
  const { credentials, location, query, start } = splitUrl(address)
  const user = credentials === undefined ? "" : `${encodeCredentials(credentials)}@`
  // A URL with a user needs a host. The parameter `host` overrides it, as with a Unix socket.
  const host = user !== "" && /^(\/|$)/.test(location) ? "localhost" : ""
  const url = `${start}${user}${host}${location}${query === undefined ? "" : `?${query}`}`
  return /^postgres(ql)?:/.test(start) ? (URL.parse(url) ?? undefined) : undefined
}

type Certificates = Pick<ConnectionOptions, "ca" | "cert" | "key">

/** One way to connect: with these options of TLS, or without it. */
type TlsOption = ConnectionOptions | false

/**
 * Returns the `sslmode` of a URL. It also translates the parameters with which other tools say the same. If
 * certificates are given without a mode, the server's certificate is fully verified.
 */
const modeOf = (parameters: URLSearchParams, hasCertificates: boolean): string => {
  // As in libpq, the last of several parameters counts. Postgres.js and asyncpg also accept a mode in `ssl`.
  const [mode, ssl] = [parameters.getAll("sslmode").at(-1), parameters.getAll("ssl").at(-1)]
  const named = mode ?? { true: "require", 1: "require", false: "disable", 0: "disable" }[ssl ?? ""] ?? ssl
  if (named === "disable" || named === "verify-ca") return named
  if (parameters.get("sslaccept") === "accept_invalid_certs")
    return named === "require" ? "no-verify" : (named ?? "prefer")
  // Channel binding protects against a man in the middle. The driver does not have it, so a full check of the
  // certificate replaces it.
  const requiresVerification =
    parameters.get("channel_binding") === "require" ||
    parameters.get("sslaccept") === "strict" ||
    parameters.get("sslrootcert") === "system"
  return requiresVerification ? "verify-full" : (named ?? (hasCertificates ? "verify-full" : "prefer"))
}

/**
 * Returns the ways to connect that a URL allows, in the order in which to try them. `undefined` for an unknown
 * `sslmode`.
 */
export const tlsOptionsToTry = (
  url: URL,
  certificates: Certificates | undefined
): ReadonlyArray<TlsOption> | undefined => {
  const { hostname, searchParams } = url
  const verifyFull = { ...certificates }
  // `verify-ca` checks only who has issued the certificate, and not the host name. That is safe only with a private CA,
  // because anybody can get some certificate from a public CA. So without `ca`, the host name is checked, too.
  const verifyCa = verifyFull.ca === undefined ? verifyFull : { ...verifyFull, checkServerIdentity: () => undefined }
  const noVerify = { ...verifyFull, rejectUnauthorized: false }
  const encrypted = verifyFull.ca === undefined ? noVerify : verifyCa
  const ways = new Map<string, ReadonlyArray<TlsOption>>([
    ["disable", [false]],
    ["allow", [false, encrypted]],
    ["prefer", [encrypted, false]],
    ["require", [encrypted]],
    ["no-verify", [noVerify]],
    ["verify-ca", [verifyCa]],
    ["verify-full", [verifyFull]]
  ]).get(modeOf(searchParams, certificates !== undefined))
  // PostgreSQL has no TLS on a Unix socket, and libpq ignores the mode there.
  return ways && (/^(\/|%2f)/i.test(searchParams.get("host") ?? hostname) ? [false] : ways)
}
