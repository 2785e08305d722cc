/**
 * Notices when files with secrets change, such as the certificates of a Raft node, so that a process reloads them
 * without a restart. It polls, because watching misses files that are replaced through links.
 */
import { readFile } from "node:fs/promises"
import * as Effect from "effect/Effect"
import * as Schedule from "effect/Schedule"
import * as Stream from "effect/Stream"

const pollMillis = 500

/** The text of each file by its path. `undefined` if it can't be read. */
export type Contents = ReadonlyMap<string, string | undefined>

const read = (paths: ReadonlyArray<string>): Effect.Effect<Contents> =>
  Effect.promise(async () => {
    const texts = await Promise.all(paths.map((path) => readFile(path, "utf8").catch(() => undefined)))
    return new Map(paths.map((path, i) => [path, texts[i]]))
  })

const isSame = (a: Contents, b: Contents): boolean => [...a].every(([path, text]) => b.get(path) === text)

/**
 * Emits the contents of some files about a second after they have changed from `first`. Two polls in a row must agree,
 * so that a file is not taken while it is being written, nor a new certificate without its key.
 */
export const followFiles = (first: Contents): Stream.Stream<Contents> =>
  first.size === 0
    ? Stream.empty
    : Stream.fromEffectSchedule(read([...first.keys()]), Schedule.spaced(pollMillis)).pipe(
        Stream.mapAccum(
          () => ({ polled: first, emitted: first }),
          ({ emitted, polled }, now) =>
            isSame(now, polled) && !isSame(now, emitted)
              ? [{ polled: now, emitted: now }, [now]]
              : [{ polled: now, emitted }, []]
        )
      )
