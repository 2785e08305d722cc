/**
 * Chooses the TLS modes to try for the URL of a PostgreSQL server.
 *
 * Two modes are stricter than in libpq, where they let a man in the middle read the password and all data. `require`
 * verifies the certificate, as node-postgres and Effect's `PgClient` do. And a URL without a mode gets libpq's `prefer`
 * only within a private network, where servers rarely have a certificate that Node trusts.
 */
import dns from "node:dns"
import * as net from "node:net"
import type { ConnectionOptions } from "node:tls"
import * as Effect from "effect/Effect"
import { ConnectionError, SqlError } from "effect/sql/SqlError"
import { hostOf } from "./url.ts"

export type Certificates = Pick<ConnectionOptions, "ca" | "cert" | "key">

/** The ways to connect, in the order in which to try them: with these options of TLS, or without it. */
type Ways = ReadonlyArray<ConnectionOptions | false>

/**
 * Returns the `sslmode` of a URL, or `undefined` if it has none. It also translates the parameters with which other
 * tools say the same. If certificates are given without a mode, the server's certificate is fully verified.
 */
export const modeOf = (parameters: URLSearchParams, certificates: Certificates | undefined): string | undefined => {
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
  if (requiresVerification) return "verify-full"
  // This parameter of node-postgres asks for libpq's `require`.
  if (named === "require" && parameters.get("uselibpqcompat") === "true" && certificates?.ca === undefined)
    return "no-verify"
  return named ?? (certificates && "verify-full")
}

const privateSubnets = [
  "0.0.0.0/32",
  "10.0.0.0/8",
  "100.64.0.0/10",
  "127.0.0.0/8",
  "169.254.0.0/16",
  "172.16.0.0/12",
  "192.168.0.0/16",
  "::/127",
  "fc00::/7",
  "fe80::/10"
]

const familyOf = (address: string) => (net.isIPv6(address) ? "ipv6" : "ipv4")

const arePrivate = (addresses: ReadonlyArray<string>): boolean => {
  const subnets = new net.BlockList()
  for (const [start = "", bits] of privateSubnets.map((subnet) => subnet.split("/")))
    subnets.addSubnet(start, Number(bits), familyOf(start))
  return addresses.every((address) => subnets.check(address, familyOf(address)))
}

/** Names that only a private network resolves. Their addresses may be in any range, as those of Kubernetes' services. */
const privateName = /^[^.]+$|\.(local|localhost|internal|svc)\.?$/i

type Lookup = (
  host: string,
  options: dns.LookupAllOptions,
  done: (error: Error | null, addresses: ReadonlyArray<{ readonly address: string }>) => void
) => void

const isPrivate = (host: string, lookup: Lookup): Effect.Effect<boolean, SqlError> => {
  if (net.isIP(host) !== 0) return Effect.succeed(arePrivate([host]))
  if (privateName.test(host)) return Effect.succeed(true)
  return Effect.callback((resume) =>
    lookup(host, { all: true }, (cause, found) =>
      resume(
        cause
          ? Effect.fail(new SqlError({ reason: new ConnectionError({ cause }) }))
          : Effect.succeed(arePrivate(found.map(({ address }) => address)))
      )
    )
  )
}

/**
 * Returns how to find the ways to connect that a URL allows, or `undefined` for an unknown `sslmode`. Without a mode,
 * that may need the addresses of the host. `defaults` are the certificates of the environment. They imply no mode,
 * because they apply to each server, also to a local one without TLS.
 */
export const tlsOptionsToTry = (
  url: URL,
  certificates: Certificates | undefined,
  defaults: Certificates = {},
  lookup: Lookup = dns.lookup
): Effect.Effect<Ways, SqlError> | undefined => {
  const verifyFull = { ...defaults, ...certificates }
  // `verify-ca` checks only who has issued the certificate, and not the host name. That is safe only with a private CA,
  // because anybody can get some certificate from a public CA. So without `ca`, the host name is checked, too.
  const verifyCa = verifyFull.ca === undefined ? verifyFull : { ...verifyFull, checkServerIdentity: () => undefined }
  const noVerify = { ...verifyFull, rejectUnauthorized: false }
  const encrypted = verifyFull.ca === undefined ? noVerify : verifyCa
  const mode = modeOf(url.searchParams, certificates) && modeOf(url.searchParams, verifyFull)
  const ways = new Map<string, Ways>([
    ["disable", [false]],
    ["allow", [false, encrypted]],
    ["prefer", [encrypted, false]],
    ["no-verify", [noVerify]],
    ["require", [verifyCa]],
    ["verify-ca", [verifyCa]],
    ["verify-full", [verifyFull]]
  ]).get(mode ?? "prefer")
  if (ways === undefined) return undefined
  const host = hostOf(url)
  // PostgreSQL has no TLS on a Unix socket, and libpq ignores the mode there.
  if (host.startsWith("/")) return Effect.succeed([false])
  if (mode !== undefined) return Effect.succeed(ways)
  return Effect.map(isPrivate(host, lookup), (isInside) => (isInside ? ways : [verifyFull]))
}
