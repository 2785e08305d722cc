/**
 * Writes the path of a lock as `weft lock list` prints it, and reads it back for `weft lock run` and `free`.
 *
 * A path of plain names is written as `/reports/2026`. Any other is a JSON array, such as `["accounts",7]`. A part that
 * JSON lacks is an object: `{"bigint":"7"}`, `{"bytes":"00ff"}` or `{"number":"Infinity"}`.
 */
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import type { Part } from "@weft/domain/core/keys/Key"
import { pathSteps, shellWord } from "@weft/domain/internal"
import { parseJson, reader } from "../text/TypedText.ts"

/** A table would escape a control character, and hide a space at the end. */
const isPlainName = (part: unknown): boolean =>
  typeof part === "string" && /^[^/\p{C}\p{Zl}\p{Zp}]+(?<!\s)$/u.test(part)

const toJson = (part: unknown): unknown => {
  if (typeof part === "bigint") return { bigint: String(part) }
  if (typeof part === "number" && !Number.isFinite(part)) return { number: String(part) }
  if (part instanceof Uint8Array) return { bytes: Buffer.from(part).toString("hex") }
  return Array.isArray(part) ? part.map(toJson) : part
}

export const lockPath = (path: ReadonlyArray<unknown>): string =>
  path.every(isPlainName) ? `/${path.join("/")}` : JSON.stringify(toJson(path))

const Tagged = Schema.Union([
  Schema.Struct({ bigint: Schema.BigIntFromString }),
  Schema.Struct({ number: Schema.NumberFromString }),
  Schema.Struct({ bytes: Schema.Uint8ArrayFromHex })
])

const [steps, tagged] = [reader(Schema.Array(Schema.Json)), reader(Tagged)]

/** Throws for an object that stands for no part. */
const fromJson = (json: unknown): Part => {
  if (Array.isArray(json)) return json.map(fromJson)
  // The cast is right, because JSON has no other values.
  if (typeof json !== "object" || json === null) return json as Part
  return Object.values(Result.getOrThrow(tagged.read(json)))[0]!
}

/** Returns `None` for a text that begins like a JSON array, but is not a path. */
export const parseLockPath: (text: string) => Option.Option<ReadonlyArray<Part>> = Option.liftThrowable(
  (text: string) =>
    /^\s*\[/.test(text) ? Result.getOrThrow(steps.read(parseJson(text))).map(fromJson) : pathSteps(text)
)

/** `/reports --tree files`, for a shell. Without `=`, a name that begins with a dash would be taken for a flag. */
export const lockArguments = (path: ReadonlyArray<unknown>, tree: string): string =>
  `${shellWord(lockPath(path))} --tree${tree.startsWith("-") ? "=" : " "}${shellWord(tree)}`
