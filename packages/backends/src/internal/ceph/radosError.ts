/** Says what the result codes of Ceph's library mean for the data, and turns them into a `StoreError`. Pure. */
import { denied, unavailable } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"

/** Result codes: negative error numbers of Linux, on every platform. */
export const codes = {
  notPermitted: -1,
  notFound: -2,
  denied: -13,
  full: -28,
  tooLarge: -90,
  notSupported: -95,
  shutDown: -108,
  timedOut: -110,
  overQuota: -122,
  canceled: -125
} as const

/** What became of a write. */
export type Outcome =
  /** It was written. */
  | "done"
  /** The guard did not match, so nothing was written. */
  | "lost"
  /** It may have been written, or may be written later. */
  | "unknown"
  /** Nothing was written, and a second try would end the same. */
  | "refused"

const refusals: ReadonlySet<number> = new Set([
  codes.notPermitted,
  codes.notFound,
  codes.denied,
  codes.full,
  codes.tooLarge,
  codes.notSupported,
  codes.overQuota
])

export const outcomeOf = (code: number): Outcome =>
  code >= 0 ? "done" : code === codes.canceled ? "lost" : refusals.has(code) ? "refused" : "unknown"

/** The error if no connection was made. The library does not tell a wrong key from a monitor that is down. */
export const notConnected = ({
  client,
  monitors,
  storeLabel
}: Readonly<Record<"client" | "monitors" | "storeLabel", string>>) =>
  unavailable(
    `No monitor at ${monitors} accepted "client.${client}", so ${storeLabel} was not opened. Check the user name and key, and that the monitors are up.`
  )

/** The error if the objects of a store are of different age. */
export const partlyRestored = (storeLabel: string): StoreError =>
  unavailable(
    `Some data of ${storeLabel} is newer than its log, so its objects were not restored to one point in time. Nothing was read or written. Restore the whole pool from a snapshot, or from a copy that was made while no process had the store open.`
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
        `Ceph refuses this user for ${storeLabel} (error ${-code}). Nothing was read or written. Check the key, and that the user has "allow r" for the monitors and "allow rwx" for the pool.`
      )
    case codes.notFound:
      return notWritten(`The pool of ${storeLabel} does not exist. Create it, or check its name.`)
    case codes.full:
    case codes.overQuota:
      return notWritten(`The pool of ${storeLabel} is full (error ${-code}). Add space or raise its quota.`)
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
    default:
      return notWritten(
        `Ceph did not respond for ${storeLabel} in time (error ${-code}). Try again when the cluster is up.`
      )
  }
}
