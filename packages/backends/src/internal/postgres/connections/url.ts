/**
 * Reads the URL of a PostgreSQL server as hosting providers give it. Pure.
 *
 * An application shares one URL among all its tools, so the URL has their parameters, too. Their connection parameters
 * mean what they mean in libpq, and their other known parameters are ignored. An unknown parameter is probably a
 * misspelled setting of Weft. It goes to `PostgresSettings`, which rejects it.
 */
import * as Settings from "../../../Settings.ts"
import { decodeText, encodeCredentials, splitUrl } from "../../shared/urlSecrets.ts"

/** Parameters of other tools. No setting of Weft has `_` or `-` in its name. `schema` is Prisma's (`appSchema.ts`). */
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

/** Returns the parameters of a URL, with its host, port, user, password and database under their names in libpq. */
export const parametersOf = (address: string): URLSearchParams => {
  const url = parseUrl(address) ?? new URL("postgres://")
  const host = /^(\/|$)/.test(splitUrl(address).location) ? "" : url.hostname
  const parts = { host, port: url.port, user: url.username, password: url.password, dbname: url.pathname.slice(1) }
  const named = Object.entries(parts).flatMap(([name, value]) => (value === "" ? [] : [[name, decodeText(value)]]))
  return new URLSearchParams(Object.fromEntries([...named, ...url.searchParams]))
}

/** Appends parameters to a URL. */
export const withParameters = (address: string, parameters: ReadonlyArray<readonly [string, string]>): string => {
  const url = parseUrl(address)
  if (url === undefined || parameters.length === 0) return address
  const added = parameters.map(([name, value]) => `${name}=${encodeURIComponent(value)}`)
  url.search = [url.search.slice(1), ...added].filter((each) => each !== "").join("&")
  return url.href
}

/** Returns the host of a URL, or the folder of its Unix socket, as the driver does. */
export const hostOf = ({ hostname, searchParams }: URL): string =>
  searchParams.getAll("host").at(-1) ?? (decodeText(hostname).replace(/^\[(.*)\]$/, "$1") || "localhost")

/** Whether a host is a list, as libpq accepts it. The path of a socket may have a comma, unless another path follows. */
export const isHostList = (host: string): boolean => host.includes(host.startsWith("/") ? ",/" : ",")

/** Whether a URL lists several hosts or ports. `parseUrl` would refuse it, or take the list for one name. */
export const hasSeveralHosts = (address: string): boolean => {
  const { location, query } = splitUrl(address)
  const parameters = new URLSearchParams(query)
  const hosts = [decodeText(location.split("/")[0]!), ...parameters.getAll("host"), ...parameters.getAll("port")]
  return hosts.some(isHostList)
}
