/**
 * Decides how versions become fencing tokens. A token is a version plus an offset that all sessions of an epoch share.
 *
 * Versions alone would not do: they begin again in a new store, and nobody knows which ones a store has lost. So the
 * tokens of an epoch begin at the wall time in microseconds. They then rise by one with each commit, far slower than the
 * clock. Whatever happens to the store, the clock is past all its tokens. Within an epoch, their order needs no clock.
 */
import { epochOf, type Version } from "../commits/Version.ts"
import { encodePart } from "../keys/KeyCodec.ts"
import * as SystemKeys from "../SystemKeys.ts"
import { jsonOf, jsonValue } from "../values/JsonValue.ts"
import type { Value } from "../values/Value.ts"

/** The token of one version. Those of the later versions of its epoch follow from it. */
export interface TokenOrigin {
  readonly version: Version
  readonly token: number
}

/** The cell of the origin. Sessions read it when they open. */
export const originKey = SystemKeys.shared.sessions + encodePart("tokens")

export const originValue = (origin: TokenOrigin): Value => jsonValue(origin)
export const originOf = (value: Value): TokenOrigin => jsonOf(value) as TokenOrigin

/** Tokens to skip if the clock is behind the old origin, and so can't tell how many an epoch has used. */
const skippedTokens = 2 ** 36

/** Returns the token of a version in the epoch of `origin`. */
export const tokenAt = (origin: TokenOrigin, version: Version): number => origin.token + (version - origin.version)

/** Returns the origin for a store at `version`. No open session may use the one `before` any more. */
export const nextOrigin = (before: TokenOrigin | undefined, version: Version, nowMicros: number): TokenOrigin => {
  if (before === undefined) return { version, token: nowMicros }
  if (epochOf(before.version) === epochOf(version)) {
    return { version, token: Math.max(nowMicros, tokenAt(before, version)) }
  }
  return { version, token: nowMicros > before.token ? nowMicros : before.token + skippedTokens }
}
