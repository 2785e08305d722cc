/**
 * The input of a command that checks all of it before it writes anything: a file, or standard input. Both can be read
 * several times, as UTF-8.
 */
import { randomUUID } from "node:crypto"
import { tmpdir } from "node:os"
import { join } from "node:path"
import * as Effect from "effect/Effect"
import * as FileSystem from "effect/FileSystem"
import * as Option from "effect/Option"
import type { PlatformError } from "effect/PlatformError"
import * as Schema from "effect/Schema"
import type { Scope } from "effect/Scope"
import * as Stdio from "effect/Stdio"
import * as Stream from "effect/Stream"
import type * as CliError from "effect/cli/CliError"
import { refuse } from "./common.ts"

/** The input can't be read. The message does not say what that means for the store: only the command knows. */
export class InputError extends Schema.TaggedError<InputError>()("InputError", { message: Schema.String }) {}

export interface Input {
  /** The path, or "standard input". */
  readonly name: string
  readonly size: number
  /** The bytes from an offset to the end. It fails instead of returning any byte of a file that has changed. */
  readonly bytes: (offset?: number) => Stream.Stream<Uint8Array, InputError>
  /** All text, without a byte order mark. It fails as `bytes` does. */
  readonly text: Stream.Stream<string, InputError>
}

/** Each read costs two calls of the thread pool. Smaller chunks let their rows die young. */
const readBytes = 1024 * 1024
const chunkBytes = 64 * 1024

/** Opens an empty file that has no name. So nobody else can read it, and even a killed process leaves nothing behind. */
export const temporaryFile: Effect.Effect<FileSystem.File, PlatformError, FileSystem.FileSystem | Scope> = Effect.gen(
  function* () {
    const fs = yield* FileSystem.FileSystem
    const path = join(tmpdir(), `weft-${randomUUID()}`)
    const file = yield* fs.open(path, { flag: "wx+", mode: 0o600 })
    yield* fs.remove(path)
    return file
  }
).pipe(Effect.uninterruptible)

/** Opens a regular file. Anything else, such as a pipe, can be read only once, so this copies it. */
const openOrSpool = Effect.fnUntraced(function* (path: string) {
  const fs = yield* FileSystem.FileSystem
  if (path !== "-" && (yield* fs.stat(path)).type === "File") return yield* fs.open(path)
  const copy = yield* temporaryFile
  const bytes = path === "-" ? (yield* Stdio.Stdio).stdin : fs.stream(path)
  yield* Stream.runForEach(bytes, (chunk) => copy.writeAll(chunk))
  return copy
})

const stampOf = ({ mtime, size }: FileSystem.File.Info): string => `${size} ${Option.getOrUndefined(mtime)?.getTime()}`

const unreadable = (name: string, error: PlatformError): InputError =>
  new InputError({
    message: `${name} can't be read: ${error.cause instanceof Error ? error.cause.message : error.message}`
  })

const decode = (name: string, bytes: Stream.Stream<Uint8Array, InputError>): Stream.Stream<string, InputError> =>
  Stream.suspend(() => {
    const decoder = new TextDecoder("utf-8", { fatal: true })
    const next = (chunk?: Uint8Array) =>
      Effect.try({
        try: () => decoder.decode(chunk, { stream: chunk !== undefined }),
        catch: () =>
          new InputError({
            message: `${name} is not UTF-8. Save it as UTF-8 (in Excel, "CSV UTF-8"), or convert it, as with iconv -f WINDOWS-1252 -t UTF-8`
          })
      })
    return Stream.concat(
      Stream.mapEffect(bytes, (chunk) => next(chunk)),
      Stream.fromEffect(next())
    )
  })

const inChunks = (bytes: Uint8Array): Stream.Stream<Uint8Array> =>
  Stream.fromIterable(
    Array.from({ length: Math.ceil(bytes.length / chunkBytes) }, (_, i) =>
      bytes.subarray(i * chunkBytes, (i + 1) * chunkBytes)
    ),
    { chunkSize: 1 }
  )

const open = Effect.fnUntraced(function* (path: string, name: string) {
  const file = yield* openOrSpool(path)
  const info = yield* file.stat
  const chunkAt = Effect.fnUntraced(
    function* (offset: number, buffer: Uint8Array) {
      const length = yield* file.read(buffer, { position: BigInt(offset) })
      if (stampOf(yield* file.stat) !== stampOf(info))
        return yield* new InputError({ message: `${name} has changed while it was read` })
      return length === 0 ? undefined : ([buffer.subarray(0, length), offset + length] as const)
    },
    Effect.catchTag("PlatformError", (error) => Effect.fail(unreadable(name, error)))
  )
  const read = (from: number, bufferOf: () => Uint8Array) =>
    Stream.flatMap(
      Stream.unfold(from, (offset) => chunkAt(offset, bufferOf())),
      inChunks
    )
  const bytes = (offset = 0) => read(offset, () => new Uint8Array(readBytes))
  // Each chunk is decoded before the next read. New buffers would make V8 collect the whole heap again and again.
  const text = Stream.suspend(() => {
    const buffer = new Uint8Array(readBytes)
    return decode(
      name,
      read(0, () => buffer)
    )
  })
  return { name, size: Number(info.size), bytes, text } satisfies Input
})

/** Opens a file, or standard input for `-`, until the scope closes. Reads it once, and refuses it unless it is UTF-8. */
export const openInput = (
  path: string
): Effect.Effect<Input, CliError.UserError, FileSystem.FileSystem | Scope | Stdio.Stdio> => {
  const name = path === "-" ? "standard input" : path
  return open(path, name).pipe(
    Effect.catchTag("PlatformError", (error) => Effect.fail(unreadable(name, error))),
    Effect.tap(({ text }) => Stream.runDrain(text)),
    Effect.catch(({ message }) => refuse(`${message}. Nothing was changed.`))
  )
}
