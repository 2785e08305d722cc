/** Says what the result codes of Ceph's library mean for the data, and turns them into a `StoreError`. Pure. */
import { getSystemErrorName } from "node:util"
import { closed, denied, unavailable } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"

/** Result codes: negative error numbers of Linux, on every platform. */
export const codes = {
  notPermitted: -1,
  notFound: -2,
  denied: -13,
  invalid: -22,
  full: -28,
  tooLarge: -90,
  notSupported: -95,
  shutDown: -108,
  timedOut: -110,
  overQuota: -122,
  canceled: -125,
  /** The store's own code: the pool that it had opened is gone. */
  poolDeleted: -1_000_001,
  /** The store's own code: it was closed before the call began. */
  closed: -1_000_002
} as const

/** What became of a write. */
export type Outcome =
  /** It was written. */
  | "done"
  /** The compare-and-swap failed because another process wrote first. Nothing was written. */
  | "lost"
  /** It may have been written, or may be written later. */
  | "unknown"
  /** Nothing was written, and a second try would end the same. */
  | "refused"

const permanentErrors: ReadonlySet<number> = new Set([
  codes.notPermitted,
  codes.notFound,
  codes.denied,
  codes.full,
  codes.tooLarge,
  codes.notSupported,
  codes.overQuota,
  codes.poolDeleted,
  codes.closed
])

export const outcomeOf = (code: number): Outcome =>
  code >= 0 ? "done" : code === codes.canceled ? "lost" : permanentErrors.has(code) ? "refused" : "unknown"

interface ConnectAttempt extends Readonly<Record<"client" | "monitors" | "storeLabel", string>> {
  readonly key: string | undefined
}

/** Explains why no connection was made. */
export const notConnected = ({ client, key, monitors, storeLabel }: ConnectAttempt, code: number): StoreError => {
  const notOpened = `so ${storeLabel} was not opened`
  const login = key === undefined ? "that a keyring in /etc/ceph has its key" : "the user name and key"
  switch (code) {
    // The library does not tell a wrong key or a missing capability from a monitor that is down.
    case codes.timedOut:
    case codes.notFound:
      return unavailable(
        `No monitor at ${monitors} accepted "client.${client}", ${notOpened}. Check ${login}, that the user has the capability mon "allow r", and that the monitors are up.`
      )
    // DNS may only be down, so this counts as an outage.
    case codes.invalid:
      return unavailable(
        `The monitors "${monitors}" have an unknown host or a malformed address, ${notOpened}. Check them, and that DNS resolves each name.`
      )
    case codes.notPermitted:
    case codes.denied:
      return denied(
        `The monitors refuse "client.${client}" (error ${-code}), ${notOpened}. Check ${login}, and that the user has the capability mon "allow r".`
      )
    default:
      return unavailable(`Connecting to ${monitors} failed with ${nameOf(code)}, ${notOpened}. Check "ceph health".`)
  }
}

const nameOf = (code: number): string => `error ${-code} (${getSystemErrorName(code)})`

/** The error if the objects of a store are of different age. */
export const partlyRestored = (storeLabel: string): StoreError =>
  unavailable(
    `Some data of ${storeLabel} is newer than its log, so its objects were not restored to one point in time. Nothing was read or written. Restore a backup of Weft, or a copy of the whole pool that was made while no process had the store open.`
  )

/** The error if a commit has waited for a flush in vain. */
export const notFlushed = (storeLabel: string, millis: number): StoreError =>
  unavailable(
    `The log of ${storeLabel} is full, and no process could copy it to the other objects within ${millis / 1000} seconds. Nothing was written. Check "ceph health", and try again.`
  )

/** Explains a failed call. `storeLabel` is how the message names the store. */
export const toStoreError = (storeLabel: string, code: number): StoreError => {
  const notWritten = (message: string) => unavailable(`${message} Nothing was written.`)
  switch (code) {
    case codes.notPermitted:
    case codes.denied:
      return denied(
        `The Ceph user lacks a capability for ${storeLabel} (error ${-code}). Nothing was read or written. Give it osd "allow rw" for the pool and the store's namespace, and open the store again.`
      )
    case codes.poolDeleted:
      return denied(
        `The pool of ${storeLabel} was deleted or replaced after this process had opened it. Nothing was read or written. Restart the process, once any import into the new pool has ended.`,
        { code: "OtherStore" }
      )
    case codes.closed:
      return closed(`${storeLabel} is closed. Nothing was read or written. Open it again.`)
    case codes.notFound:
      return notWritten(`The pool of ${storeLabel} does not exist. Create it, or check its name.`)
    case codes.full:
    case codes.overQuota:
      return notWritten(`The pool of ${storeLabel} is full or at its quota. Add space, or raise the quota.`)
    case codes.tooLarge:
      return notWritten(
        `${storeLabel} got a write above osd_max_write_size. Raise it, or lower the limit requestBytes.`
      )
    case codes.notSupported:
      return notWritten(
        `The pool of ${storeLabel} stores no omap data. Use a replicated pool, not an erasure-coded one.`
      )
    case codes.shutDown:
      return notWritten(
        `The cluster blocklisted this client of ${storeLabel} (see "ceph osd blocklist ls"), and did not accept a new one.`
      )
    case codes.timedOut:
      return notWritten(
        `Ceph did not respond for ${storeLabel} in time (error ${-code}). Try again when the cluster is up.`
      )
    default:
      return notWritten(`Ceph responded with ${nameOf(code)} for ${storeLabel}. Check "ceph health".`)
  }
}
