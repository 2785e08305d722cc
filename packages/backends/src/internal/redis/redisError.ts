/**
 * Tells from an error of the Redis client whether the server may have run the call, and turns it into a `StoreError`.
 * Pure.
 *
 * The client never retries a call that it has sent. It rejects a call with a lost reply in the same way as one that it
 * never sent. So the error codes decide.
 */
import { closed, corrupt, denied, invalidInput, limitExceeded, unavailable } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { isOnClient } from "../shared/givenClient.ts"
import { classNameOf } from "./redisPackage.ts"

/**
 * Largest entry in the stream of changes, in bytes. It has all commits of a batch, with the values before and after each
 * change.
 */
export const maxEntryBytes = 512 * 1024 * 1024

/** The result of a failed call. */
export type Failure =
  /** The server has not run it. Send it again after a backoff. */
  | "refused"
  /** The server does not know the script. Send its text. */
  | "unloaded"
  /** There was no response. It may have run. */
  | "unknown"
  /** The server has no memory left. Nothing was written. */
  | "full"
  /**
   * The server can't write to its disk. Nothing was written. The call is not retried, because reads of this process
   * would wait for it meanwhile.
   */
  | "unwritable"
  /** The commit changes too much. Nothing was written. */
  | "large"
  /** The server rejects this user. */
  | "denied"
  /** A certificate was rejected, the server's or ours. */
  | "untrusted"
  /** The address leads to something that cannot be used as it says. */
  | "misaddressed"
  /** The server lacks a command that the store needs. */
  | "unsupported"
  /** Keys of the namespace are missing, or have other contents. */
  | "corrupt"
  /** The store was closed. */
  | "closed"
  /** A bug in this module. */
  | "fault"

/** The connection was already closed. */
export class ClosedError extends Error {
  constructor() {
    super("the store is closed")
  }
}

/** A call that was not sent, because there is no connection to a primary now. */
export class NotSent extends Error {}

/** A failure that Weft has found by itself, and that a retry would not fix. */
export class Refusal extends Error {
  readonly failure: "denied" | "misaddressed" | "unsupported"

  constructor(failure: Refusal["failure"], message: string) {
    super(message)
    this.failure = failure
  }
}

/** Whether the same call may succeed later, although nobody changes anything. */
export const isTransient = (failure: Failure): boolean => failure === "refused" || failure === "unknown"

/** Names of client errors for calls that were never sent. */
const unsent = new Set(["TimeoutError", "CommandTimeoutDuringMaintenanceError", "ClientOfflineError"])

/** Names of client errors that contain a response of the server. */
const responseErrors = new Set(["ErrorReply", "SimpleError", "BlobError"])

/** The replies to `SELECT` of a cluster, and of a server with fewer `databases`. */
const noSuchDatabase = /^ERR (SELECT is not allowed|DB index is out of range)/

const failuresByCode: ReadonlyArray<readonly [RegExp, Failure]> = [
  [/^(TRYAGAIN|CLUSTERDOWN|LOADING|BUSY|READONLY|NOREPLICAS|MASTERDOWN|MOVED|ASK|UNBLOCKED)\b/, "refused"],
  [/^NOSCRIPT\b/, "unloaded"],
  [/^OOM\b/, "full"],
  [/^MISCONF\b/, "unwritable"],
  [/^WEFTFORMAT\b/, "misaddressed"],
  [noSuchDatabase, "misaddressed"],
  [/^WEFTLARGE\b/, "large"],
  [/^(NOAUTH|WRONGPASS|NOPERM|DENIED)\b/, "denied"],
  // Redis 7.0 and 7.2 say so if the user may run the script, but not one of its commands.
  [/^ERR (The user executing the script can't|ACL failure in script)/, "denied"],
  [/^ERR unknown (sub)?command/i, "unsupported"],
  [/^ERR AUTH\b/, "denied"],
  [/^ERR max number of clients reached/, "refused"],
  [/^(WEFTCORRUPT|WRONGTYPE)\b/, "corrupt"]
]

/** Codes of Node and OpenSSL for rejected certificates. */
const certificates = /CERT|SIGNATURE|UNKNOWN_CA/

/** Returns the result of a call that failed with `error`. */
export const failureOf = (error: unknown): Failure => {
  if (!(error instanceof Error)) return "unknown"
  if (error instanceof Refusal) return error.failure
  if (error instanceof NotSent) return "refused"
  const name = classNameOf(error)
  if ("code" in error && certificates.test(String(error.code))) return "untrusted"
  if (name === "ClientClosedError" || error instanceof ClosedError) return "closed"
  if (unsent.has(name)) return "refused"
  if (!responseErrors.has(name)) return "unknown"
  // The client has no code on its errors. That of Redis is the first word of the message.
  return failuresByCode.find(([pattern]) => pattern.test(error.message))?.[1] ?? "fault"
}

/** Whether the error is a response of the server. */
export const isResponse = (error: unknown): boolean => error instanceof Error && responseErrors.has(classNameOf(error))

/** A handler for errors that need no handling, because the calls of the store report the same failure. */
export const ignore = (): void => {}

/** Whether the client had no connection, so the call was not sent. */
export const isOffline = (error: unknown): boolean =>
  error instanceof Error && classNameOf(error) === "ClientOfflineError"

/** Whether the other side has closed the connection. */
export const isClosedByServer = (error: unknown): boolean =>
  error instanceof Error &&
  (classNameOf(error) === "SocketClosedUnexpectedlyError" || ("code" in error && error.code === "ECONNRESET"))

/** The error of a read whose connection the server evicts at each attempt. */
export const evictedRead = (storeLabel: string): StoreError =>
  unavailable(
    `The Redis server of ${storeLabel} has closed the connection of a read twice, because replies exceed maxmemory-clients. Nothing was changed. Give its user +client|no-evict, or raise maxmemory-clients.`
  )

/** Whether the server responded that it is a replica. MASTERDOWN: one that has lost its primary. */
export const isFromReplica = (error: unknown): boolean => /^(READONLY|MASTERDOWN)\b/.test(textOf(error))

export const textOf = (error: unknown): string =>
  // A server that does not know a command repeats its arguments, which may be a password.
  (error instanceof Error ? error.message : String(error)).replace(/,? with args beginning with:.*/s, "").trim()

/** A client has its own settings, and the store's options for TLS are refused beside it. */
const certificateAdvice = (error: unknown, onClient: boolean): string => {
  const code = String(Object(error).code)
  const set = (ofUrl: string, ofClient: string) =>
    onClient
      ? `set ${ofClient} in the client's option socket (in a cluster, defaults.socket)`
      : `set ${ofUrl} in the URL`
  // An alert is the server's refusal.
  if (code.includes("ALERT"))
    return `For a client certificate that the server trusts, ${set("tls.cert=FILE and tls.key=FILE", "cert and key")}.`
  if (code.includes("ALTNAME"))
    return `To use a name that the certificate lists, ${set("serverName=NAME", "servername")}.`
  return `To trust your provider's CA, ${set("tls.ca=FILE", "ca")}. Or instead set ${onClient ? "rejectUnauthorized: false" : "tls.rejectUnauthorized=false"}, which encrypts, but lets a man in the middle read the password and the data.`
}

/** Explains a call that did not run. `storeLabel` is how the message names the store. */
export const toStoreError = (storeLabel: string, failure: Failure, error: unknown): StoreError => {
  const detail = textOf(error)
  switch (failure) {
    case "full":
      return unavailable(
        `The Redis server of ${storeLabel} is out of memory (${detail}). Nothing was written. Delete data, let workers drain their queues, or raise maxmemory.`
      )
    case "unwritable":
      return unavailable(
        `The Redis server of ${storeLabel} can't write to its disk (${detail}). Nothing was written. Free some space, or look for another cause in its log.`
      )
    case "large":
      return limitExceeded(
        `A batch of commits on ${storeLabel} changes too much at once (${detail}, with the values that it replaces or deletes; maxEntryBytes is ${maxEntryBytes}). Nothing was written. Change or delete fewer large values at once.`,
        { limit: "maxEntryBytes", max: maxEntryBytes, actual: Number(/\d+/.exec(detail)?.[0]) }
      )
    case "denied":
      return denied(
        `The Redis server of ${storeLabel} refuses this user (${detail}). Nothing was read or written. Check the name, the password and the ACL.`
      )
    case "untrusted":
      return denied(
        `The certificate for the Redis server of ${storeLabel} is not accepted (${detail}). Nothing was read or written. ${certificateAdvice(error, isOnClient(storeLabel))}`
      )
    case "unsupported":
      return denied(
        `Weft can't use the Redis server of ${storeLabel} (${detail}). Nothing was read or written. Use a server that offers this, or another kind of store. @weft/backends/docs/operations/redis.md lists the hosts that don't.`
      )
    case "misaddressed":
      return invalidInput(
        noSuchDatabase.test(detail)
          ? `The Redis server of ${storeLabel} has no database with that number (${detail}). Nothing was opened. Leave the number out, and use the option namespace to keep stores apart.`
          : `Cannot use ${storeLabel}. ${detail}`
      )
    case "corrupt":
      return corrupt(
        `Keys of ${storeLabel} are missing or corrupted (${detail}). The namespace is not served. Check maxmemory-policy, keep a copy, then restore a backup.`
      )
    case "closed":
      return closed(`${storeLabel} is closed. Nothing was read or written. Open it again.`)
    case "fault":
      return unavailable(
        `The Redis server of ${storeLabel} refused a script of this store (${detail}). Nothing was written. Please report it.`,
        { cause: error }
      )
    default:
      return unavailable(
        `The Redis server of ${storeLabel} did not accept the call in time (${detail}). Nothing was written. Check that it runs at that address, and whether it needs TLS (rediss://). Then try again.`,
        { cause: error }
      )
  }
}
