/**
 * Protects the TCP connections between Raft nodes by a shared password or by certificates, or leaves them unprotected.
 *
 * With a password, connections use TLS 1.3 with a pre-shared key: both ends prove that they know the key, everything is
 * encrypted, and a password that leaks later does not reveal what was recorded before. The key is derived with scrypt,
 * because a password is easier to guess than a random key.
 */
import { createHmac, scrypt } from "node:crypto"
import * as Net from "node:net"
import * as Tls from "node:tls"
import * as Effect from "effect/Effect"
import * as Redacted from "effect/Redacted"
import type * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import { formatAddress, type HostPort } from "../net/address.ts"
import { certificatesIn, dropsAuthority, type Validity, validitiesOf } from "../net/pem.ts"

/** Certificates in PEM format. */
export interface Certificates {
  /** This node's certificate, as PEM text. */
  readonly certificate: string
  /** The private key for `certificate`, as PEM text. */
  readonly key: Redacted.Redacted<string>
  /** The CA certificates that have signed the certificates of the other nodes. */
  readonly authority: string
  /** Name in the certificates of the other nodes. By default, the host in the address of each. */
  readonly serverName?: string | undefined
  /**
   * Whether nodes that connect need a certificate, too (mutual TLS). Default true. Without it, connections are
   * encrypted but anyone can connect.
   */
  readonly mutual?: boolean | undefined
}

/** What proves that a process is a node of the cluster. */
export interface Secrets {
  /**
   * All nodes of the cluster have the same password. It authenticates them and encrypts what they send. While it is being
   * changed, list the old one and then the new one: two nodes connect if they have one in common.
   */
  readonly password?: Redacted.Redacted<string> | ReadonlyArray<Redacted.Redacted<string>> | undefined
  /** TLS with certificates, instead of a password. */
  readonly certificates?: Certificates | undefined
}

export interface Security {
  /** True if only nodes with the password or a certificate can connect. */
  readonly authenticates: boolean
  readonly listen: (onSocket: (socket: Net.Socket) => void) => Net.Server
  readonly connect: (to: HostPort) => Net.Socket
  /** The event of a socket after which it can be used. */
  readonly connected: "connect" | "secureConnect"
  /**
   * Starts to use these secrets, and closes the connections that were authenticated by secrets which are gone now. Must
   * be called before the first connection. Fails with the reason if the secrets can't be used, and then changes
   * nothing.
   */
  readonly use: (secrets: Secrets, cluster: string) => Effect.Effect<void, string>
  /** The keys of the passwords. */
  readonly keys: () => ReadonlyArray<Buffer>
  /** When the certificate in use and its issuers are valid. */
  readonly validities?: () => ReadonlyArray<Validity>
}

const cannotSwitchKind = Effect.fail("a node can switch between a password, certificates and neither only at startup")

const unprotected: Security = {
  authenticates: false,
  listen: (onSocket) => Net.createServer(onSocket),
  connect: (to) => Net.connect(to),
  connected: "connect",
  use: ({ certificates, password }) => ((password ?? certificates) === undefined ? Effect.void : cannotSwitchKind),
  keys: () => []
}

/** Returns why the secrets cannot be used. */
export const secretsProblem = ({ certificates, password }: Secrets): string | undefined => {
  if (password !== undefined && certificates !== undefined) return "use either a password or certificates"
  const passwords = password === undefined ? undefined : [password].flat().map(Redacted.value)
  if (passwords?.length === 0 || passwords?.includes("") === true) return "the password is empty"
  // Without an authority, Node would trust all public ones.
  if (certificates !== undefined && certificatesIn(certificates.authority).length === 0)
    return "`certificates.authority` is empty"
  return undefined
}

const keyBytes = 32

/** Unauthenticated clients must not hold connections open without a handshake. */
const handshakeTimeout = 4000

/** Takes about 50 ms and 16 MiB. */
const deriveKey = (password: Redacted.Redacted<string>, cluster: string): Effect.Effect<Buffer> =>
  Effect.callback((resume) => {
    scrypt(Redacted.value(password).normalize(), `weft raft ${cluster}`, keyBytes, (error, key) =>
      resume(error === null ? Effect.succeed(key) : Effect.die(error))
    )
  })

/** The name by which TLS tells the other node which key it uses. */
const identityOf = (key: Buffer): string => createHmac("sha256", key).update("identity").digest("hex").slice(0, 16)

const sharedPassword = (): Security => {
  /** The keys of the passwords by their identities (`identityOf`), the newest password first. */
  let keys = new Map<string, Buffer>()
  /** The identity of the key of each connection. */
  const sockets = new Map<Net.Socket, string>()
  /** The number of failed handshakes, by address. Each failure makes the next attempt try another key. */
  const failures = new Map<string, number>()
  const keyFor = (socket: Net.Socket, identity: string): Buffer | null => {
    const key = keys.get(identity)
    if (key === undefined || socket.destroyed) return null
    if (!sockets.has(socket)) socket.once("close", () => sockets.delete(socket))
    sockets.set(socket, identity)
    return key
  }
  // Node derives the proof of the key with SHA-256, so the cipher must use it, too.
  const options = { ciphers: "TLS_AES_128_GCM_SHA256", minVersion: "TLSv1.3" } as const
  const connect = (to: HostPort): Net.Socket => {
    const address = formatAddress(to)
    const failed = failures.get(address) ?? 0
    const identity = [...keys.keys()][failed % keys.size] ?? ""
    const socket: Net.Socket = Tls.connect({
      ...options,
      ...to,
      pskCallback: () => {
        const psk = keyFor(socket, identity)
        return psk === null ? null : { psk, identity }
      },
      // TLS calls this only if the other side has sent a certificate. A node that knows the key sends none, so this
      // always refuses.
      checkServerIdentity: () => new Error("the other node does not know the password")
    })
    return socket.once("error", (error: NodeJS.ErrnoException) => {
      if (isTlsError(error) && keys.size > 1) failures.set(address, failed + 1)
    })
  }
  const applySecrets = (derived: ReadonlyArray<Buffer>): void => {
    keys = new Map(derived.toReversed().map((key) => [identityOf(key), key]))
    failures.clear()
    for (const [socket, identity] of sockets) if (!keys.has(identity)) socket.destroy()
  }
  return {
    authenticates: true,
    listen: (onSocket) =>
      Tls.createServer({ ...options, handshakeTimeout, pskCallback: keyFor }, (socket) =>
        // A client that resumes an earlier TLS session has not proved a key on this connection. That session may be
        // from a password that is gone, so it is refused.
        sockets.has(socket) ? onSocket(socket) : socket.destroy()
      ),
    connect,
    connected: "secureConnect",
    use: ({ password }, cluster) =>
      password === undefined
        ? cannotSwitchKind
        : Effect.map(
            Effect.forEach([password].flat(), (each) => deriveKey(each, cluster)),
            applySecrets
          ),
    keys: () => [...keys.values()]
  }
}

const withCertificates = (first: Certificates): Security => {
  const { mutual = true, serverName } = first
  const optionsOf = ({ authority, certificate, key }: Certificates) =>
    ({ cert: certificate, key: Redacted.value(key), ca: authority, minVersion: "TLSv1.3" }) as const
  let options = optionsOf(first)
  let validities: ReadonlyArray<Validity> = []
  let server: Tls.Server | undefined
  const sockets = new Set<Net.Socket>()
  const track = (socket: Net.Socket): Net.Socket => {
    sockets.add(socket)
    return socket.once("close", () => sockets.delete(socket))
  }
  const applySecrets = (certificates: Certificates): void => {
    server?.setSecureContext(optionsOf(certificates))
    // If an authority is no longer trusted, close all connections. The nodes then connect again, and their certificates
    // are checked anew.
    if (dropsAuthority(options.ca, certificates.authority)) for (const socket of sockets) socket.destroy()
    options = optionsOf(certificates)
    validities = validitiesOf(certificates.certificate, certificates.authority)
  }
  return {
    authenticates: mutual,
    listen: (onSocket) => {
      const checks = { handshakeTimeout, requestCert: mutual, rejectUnauthorized: mutual }
      return (server = Tls.createServer({ ...options, ...checks }, onSocket).on("connection", track))
    },
    connect: (to) =>
      track(Tls.connect({ ...options, ...to, ...(serverName !== undefined && { servername: serverName }) })),
    connected: "secureConnect",
    use: ({ certificates }) =>
      certificates === undefined
        ? cannotSwitchKind
        : Effect.try({
            try: () => {
              if (certificates.certificate === "" || Redacted.value(certificates.key) === "")
                throw new Error("the certificate or its key is empty")
              applySecrets(certificates)
            },
            catch: (error) => `the certificates are invalid: ${String(error)}`
          }),
    keys: () => [],
    validities: () => validities
  }
}

const isTlsError = ({ code }: NodeJS.ErrnoException): boolean => code?.startsWith("ERR_SSL") === true

/**
 * Describes an error of a socket in words. The messages of OpenSSL are replaced, because they consist of memory
 * addresses and codes.
 */
export const describeSocketError = (error: NodeJS.ErrnoException): string =>
  isTlsError(error)
    ? `no secure connection (${error.code}). Both nodes need the same password and cluster name, or matching certificates`
    : error.message

export const securityOf = ({ certificates, password }: Secrets): Security => {
  if (password !== undefined) return sharedPassword()
  return certificates === undefined ? unprotected : withCertificates(certificates)
}

/** Applies each update of the secrets until the scope ends, and logs the outcome. */
export const followSecrets = (
  security: Security,
  updates: Stream.Stream<Secrets>,
  { cluster, id }: { readonly cluster: string; readonly id: string }
): Effect.Effect<void, never, Scope.Scope> => {
  const applySecrets = (secrets: Secrets) => {
    const problem = secretsProblem(secrets)
    return Effect.matchEffect(problem === undefined ? security.use(secrets, cluster) : Effect.fail(problem), {
      onFailure: (why) => Effect.logError(`raft node "${id}": ${why}. The node continues with its previous secrets`),
      onSuccess: () => Effect.logInfo(`raft node "${id}": loaded new secrets`)
    })
  }
  return Effect.asVoid(Effect.forkScoped(Stream.runForEach(updates, applySecrets)))
}
