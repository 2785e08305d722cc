/** Checks the user and the key of a Ceph store. librados reports a malformed key like an unknown host. Pure. */
import { invalidInput } from "@weft/domain/internal/errors"

/** Whether a string is a key in Base64. Its 12 bytes of header end with the length of the rest. */
const isKey = (text: string): boolean => {
  const key = Buffer.from(text, "base64")
  return (
    key.toString("base64") === text.replaceAll("\n", "") && key.length > 12 && key.length === 12 + key.readUInt16LE(10)
  )
}

interface Credentials {
  readonly client: string
  readonly key: string | undefined
  readonly monitors: string
  readonly storeLabel: string
}

/**
 * Matches the beginning of a key after `user:`. If a URL lacks its `@`, the user and key are parsed as the monitors.
 */
const keyAfterUser = /(?<!\bv[12]):AQ[A-D]/

/** Throws a `StoreError` that shows no part of a key. */
export const checkCredentials = ({ client, key, monitors, storeLabel }: Credentials): void => {
  // A misplaced key would leak: other errors show the user, the monitors and the pool, and librados prints the
  // monitors.
  if (isKey(client) || keyAfterUser.test(monitors))
    throw invalidInput(
      "The key of a Ceph store is in the place of its user or its monitors. Nothing was opened. Write ceph://user:key@monitor/pool."
    )
  if (key !== undefined && !isKey(key))
    throw invalidInput(`The key for ${storeLabel} is malformed. Nothing was opened. Copy it from "ceph auth get-key".`)
}
