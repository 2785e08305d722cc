/**
 * Protects the TCP connections between Raft nodes by a shared password or by certificates, or leaves them unprotected.
 *
 * With a password, connections use TLS 1.3 with a pre-shared key: both ends prove that they know the key, everything is
 * encrypted, and a password that leaks later does not reveal what was recorded before. The key is derived with scrypt,
 * because a password is easier to guess than a random key.
 */
import { scrypt } from "node:crypto"
import * as Net from "node:net"
import * as Tls from "node:tls"
import * as Effect from "effect/Effect"
import * as Redacted from "effect/Redacted"
import type { HostPort } from "./address.ts"

/** Certificates in PEM format. */
export interface Certificates {
  readonly certificate: string
  readonly key: Redacted.Redacted<string>
  /** Certificates of the authorities that have signed those of the other nodes. */
  readonly authority: string
  /** Name in the certificates of the other nodes. By default, the host in the address of each. */
  readonly serverName?: string
  /**
   * Whether nodes that connect need a certificate, too (mutual TLS). Default true. Without it, connections are
   * encrypted but everybody can connect.
   */
  readonly mutual?: boolean
}

export interface Security {
  /** True if only nodes with the password or a certificate can connect. */
  readonly authenticates: boolean
  readonly listen: (onSocket: (socket: Net.Socket) => void) => Net.Server
  readonly connect: (to: HostPort) => Net.Socket
  /** The event of a socket after which it can be used. */
  readonly connected: "connect" | "secureConnect"
  /** Derives the key for a cluster, and returns it if there is a password. Needed before the first connection. */
  readonly prepare: (cluster: string) => Effect.Effect<Buffer | undefined>
}

const unprotected: Security = {
  authenticates: false,
  listen: (onSocket) => Net.createServer(onSocket),
  connect: (to) => Net.connect(to),
  connected: "connect",
  prepare: () => Effect.undefined
}

const keyBytes = 32

/** Unauthenticated clients must not hold connections open without a handshake. */
const handshakeTimeout = 4000

/** Takes about 50 ms and 16 MiB, once per start. */
const deriveKey = (password: Redacted.Redacted<string>, cluster: string): Effect.Effect<Buffer> =>
  Effect.callback((resume) => {
    scrypt(Redacted.value(password).normalize(), `weft raft ${cluster}`, keyBytes, (error, key) =>
      resume(error === null ? Effect.succeed(key) : Effect.die(error))
    )
  })

const sharedPassword = (password: Redacted.Redacted<string>): Security => {
  let psk: Buffer | undefined
  const identity = "weft"
  // Node derives the proof of the key with SHA-256, so the cipher must use it, too.
  const options = { ciphers: "TLS_AES_128_GCM_SHA256", minVersion: "TLSv1.3" } as const
  return {
    authenticates: true,
    listen: (onSocket) => Tls.createServer({ ...options, handshakeTimeout, pskCallback: () => psk ?? null }, onSocket),
    connect: (to) =>
      Tls.connect({
        ...options,
        ...to,
        pskCallback: () => (psk === undefined ? null : { psk, identity }),
        // Only called for a certificate. A node that knows the key does not send one.
        checkServerIdentity: () => new Error("the other node does not know the password")
      }),
    connected: "secureConnect",
    prepare: (cluster) => Effect.map(deriveKey(password, cluster), (key) => (psk = key))
  }
}

const certificates = ({ authority, certificate, key, mutual = true, serverName }: Certificates): Security => {
  const options = { cert: certificate, key: Redacted.value(key), ca: authority, minVersion: "TLSv1.3" } as const
  return {
    authenticates: mutual,
    listen: (onSocket) =>
      Tls.createServer({ ...options, handshakeTimeout, requestCert: mutual, rejectUnauthorized: mutual }, onSocket),
    connect: (to) => Tls.connect({ ...options, ...to, ...(serverName !== undefined && { servername: serverName }) }),
    connected: "secureConnect",
    prepare: () => Effect.undefined
  }
}

/** Describes an error of a socket in words. Those of OpenSSL are addresses and numbers. */
export const describeSocketError = (error: NodeJS.ErrnoException): string =>
  error.code?.startsWith("ERR_SSL") === true
    ? `no secure connection (${error.code}). Both nodes need the same password and cluster name, or matching certificates`
    : error.message

export const securityOf = (options: {
  readonly password?: Redacted.Redacted<string> | undefined
  readonly certificates?: Certificates | undefined
}): Security => {
  if (options.password !== undefined) return sharedPassword(options.password)
  return options.certificates === undefined ? unprotected : certificates(options.certificates)
}
