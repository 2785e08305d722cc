/** Checks the limits of a space, and gives them their defaults. */
import { wholeOption } from "@weft/domain/unstable"

const defaults = { maxWaiters: 100_000, maxTuples: 10_000_000, listenerBuffer: 1024 } as const

/** Limits of a space. */
export type SpaceLimits = { readonly [L in keyof typeof defaults]: number }

/** Returns the limits of a space, with defaults for those that are not set. Throws `RangeError` for an invalid one. */
export const limitsOf = (definition: { readonly [L in keyof SpaceLimits]?: number | undefined }): SpaceLimits => {
  const limitOf = (name: keyof SpaceLimits) => wholeOption(name, definition[name] ?? defaults[name])
  return {
    maxWaiters: limitOf("maxWaiters"),
    maxTuples: limitOf("maxTuples"),
    listenerBuffer: limitOf("listenerBuffer")
  }
}

/** The names of the options of every space. */
export const spaceOptionNames = {
  ...defaults,
  tuple: true,
  predicates: true,
  maxDeliveries: true,
  redeliverAfter: true
}

export const storedSpaceOptionNames = { ...spaceOptionNames, store: true, migrations: true }
