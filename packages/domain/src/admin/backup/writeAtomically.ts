/** Writes a file so that it has its name only when it is complete and on the disk. `Backup.toFile` uses it. */
import * as Effect from "effect/Effect"
import * as Hex from "effect/encoding/Hex"
import * as FileSystem from "effect/FileSystem"
import type { PlatformError } from "effect/PlatformError"
import * as Stream from "effect/Stream"
import { invalidInput } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"

/** The end of the name of an unfinished file. */
const unfinishedEnd = /^\.[0-9a-f]{16}\.part$/

/**
 * Writes bytes to a new file that only its owner can read. `check` gets the unfinished file, and can refuse it. Removes
 * what killed processes have left for the same path. So of two calls at the same time, the later one succeeds.
 */
export const writeAtomically = <A, E, R, E2, R2>(
  path: string,
  bytes: Stream.Stream<Uint8Array, E, R>,
  check: (unfinished: string) => Effect.Effect<A, E2, R2>
): Effect.Effect<A, E | E2 | PlatformError | StoreError, R | R2 | FileSystem.FileSystem> =>
  Effect.gen(function* () {
    const fs = yield* FileSystem.FileSystem
    const refuseExisting = Effect.flatMap(fs.exists(path), (isThere) => (isThere ? fileExists(path) : Effect.void))
    yield* refuseExisting
    const name = path.split(/[/\\]/).at(-1)!
    const directory = path.slice(0, path.length - name.length) || "./"
    for (const other of yield* Effect.orElseSucceed(fs.readDirectory(directory), () => [])) {
      if (other.startsWith(name) && unfinishedEnd.test(other.slice(name.length))) {
        yield* Effect.ignore(fs.remove(directory + other))
      }
    }
    const unfinished = `${path}.${Hex.encode(globalThis.crypto.getRandomValues(new Uint8Array(8)))}.part`
    yield* Effect.addFinalizer(() => Effect.ignore(fs.remove(unfinished)))
    const file = yield* fs.open(unfinished, { flag: "wx", mode: 0o600 })
    yield* Stream.runForEach(bytes, (chunk) => file.writeAll(chunk))
    yield* file.sync
    const result = yield* check(unfinished)
    yield* refuseExisting
    yield* fs.rename(unfinished, path)
    // Some systems can't sync a directory.
    yield* Effect.ignore(Effect.flatMap(fs.open(directory), ({ sync }) => sync))
    return result
  }).pipe(Effect.scoped)

const fileExists = (path: string): Effect.Effect<never, StoreError> =>
  Effect.fail(invalidInput(`The file ${path} already exists. No backup was made. Choose another path`))
