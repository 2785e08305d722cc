/**
 * Loads the optional package `@redis/client`, and recognizes its errors. Both must work in a bundle, too. The package
 * `redis` is the same client with 170 more modules, for commands that a store never sends.
 */
import type * as Redis from "@redis/client"

/** The names of the package's classes. A minifier renames the classes, but not the exports. */
const classNames = new Map<unknown, string>()

/** Rejects if the package is not installed. */
export const loadRedis = async (): Promise<typeof Redis> => {
  // Bundlers accept a missing package only if its import is inside `try`.
  try {
    const redis = await import("@redis/client")
    for (const [name, value] of Object.entries(redis))
      if (name.endsWith("Error") || name === "ErrorReply") classNames.set(value, name)
    return redis
  } catch (error) {
    throw explained(error)
  }
}

/** The name of an error's class, as the package exports it. */
export const classNameOf = (error: Error): string => classNames.get(error.constructor) ?? error.constructor.name

/** A bundle of esbuild throws an error with no code if it lacks `require`. */
const explained = (error: unknown): unknown =>
  error instanceof Error && error.message.startsWith("Dynamic require")
    ? new Error(
        "The package @redis/client needs `require`, which this bundle lacks. See Bundling in @weft/backends/docs/operations/deployment.md",
        { cause: error }
      )
    : error
