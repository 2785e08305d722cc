/** The commands `weft get` and `range`. They read the collections that have no commands of their own. */
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Stdio from "effect/Stdio"
import * as Stream from "effect/Stream"
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import type { StreamsValues } from "@weft/domain/internal"
import { boundsOf, firstPartsOf } from "@weft/domain/internal/client"
import type { Part } from "@weft/domain/Key"
import type { Store } from "@weft/domain/Store"
import { wholeValue } from "../../admin/contents.ts"
import type { EntryOf } from "../../admin/Viewer.ts"
import { fromText, name, open, toJson } from "../collections.ts"
import { inStore, NothingThere, refuse, target } from "../common.ts"
import { limit, printStream, reveal, toggle } from "../flags.ts"
import { printValue, type Row } from "../output.ts"

const valueAt = Effect.fnUntraced(function* (
  entry: EntryOf<"DCounterByKey" | "DList" | "DMap" | "DSet">,
  text: string
) {
  if (entry.kind === "DList")
    return Option.map(yield* entry.handle.get(yield* fromText("index", Schema.Int, text)), entry.toJson)
  const key = yield* fromText("key", entry.key, text)
  if (entry.kind === "DCounterByKey") return Option.some(yield* entry.handle.get(key))
  if (entry.kind === "DMap") return Option.map(yield* entry.handle.get(key), entry.toJson)
  return (yield* entry.handle.has(key)) ? Option.some(toJson(entry.key, key)) : Option.none()
})

/**
 * Prints raw bytes, except to a terminal or with `--json`, where it prints Base64. A terminal would take some bytes for
 * control sequences.
 */
const printBytes = Effect.fnUntraced(function* (isJson: boolean, bytes: Uint8Array) {
  const stdio = yield* Stdio.Stdio
  if (isJson || (yield* stdio.stdoutIsTerminal)) return yield* printValue(isJson, Buffer.from(bytes).toString("base64"))
  yield* Effect.catch(Stream.run(Stream.succeed(bytes), stdio.stdout()), ({ message }) => refuse(message))
})

export const get = Command.make(
  "get",
  {
    ...target,
    name,
    key: Argument.String("key").pipe(
      Argument.withDescription("The key in a map or set, as a string or JSON. The index in a list"),
      Argument.optional
    ),
    reveal
  },
  Effect.fnUntraced(function* ({ json, key, name }) {
    const entry = yield* open(name, "DMap", "DSet", "DList", "DCounter", "DCounterByKey", "DRef", "DDoc", "DBytes")
    if (entry.kind === "DMap" || entry.kind === "DSet" || entry.kind === "DList" || entry.kind === "DCounterByKey") {
      if (Option.isNone(key))
        return yield* refuse(`${name} is a ${entry.kind}. Name a key, or print all with \`weft range ${name}\`.`)
      const value = yield* valueAt(entry, key.value)
      if (Option.isNone(value)) return yield* new NothingThere({ message: `${name} has no key ${key.value}.` })
      return yield* printValue(json, value.value)
    }
    if (Option.isSome(key)) return yield* refuse(`${name} is a ${entry.kind}, which has one value. Leave out the key.`)
    if (entry.kind === "DBytes") return yield* printBytes(json, yield* entry.handle.read())
    yield* printValue(json, entry.toJson(yield* wholeValue(entry)))
  }, inStore)
).pipe(Command.withDescription("Prints the value of a key, or of a counter, reference, document or bytes"))

const keyFlag = (name: string, description: string) =>
  Flag.String(name).pipe(Flag.withMetavar("key"), Flag.withDescription(description), Flag.optional)

const bounds = {
  from: keyFlag("from", "Prints this key and higher ones"),
  after: keyFlag("after", "Prints keys above this one, such as the next page"),
  until: keyFlag("until", "Prints keys below this one, such as the next page in --reverse"),
  prefix: keyFlag("prefix", "Prints keys that start with this string. For tuples: their first parts, as a JSON array"),
  limit,
  reverse: toggle("reverse", "Starts at the highest key")
}

type Bounds = Command.Command.Config.Infer<typeof bounds>

/**
 * Parses `--prefix`. If the keys are tuples, the text is JSON with their first parts, in the form in which keys are
 * printed. For all other keys, the text itself is the prefix.
 */
const prefixOf = ({ ast }: Schema.Constraint, text: string) => {
  if (ast._tag !== "Arrays") return Effect.succeed(text)
  return Effect.map(fromText("prefix", firstPartsOf(ast), text), (found) => found as ReadonlyArray<Part>)
}

const keysOf = (schema: Schema.Codec<unknown, unknown> | undefined, { after, from, until }: Bounds) =>
  Effect.forEach([from, after, until], (text) =>
    Option.isNone(text) ? Effect.undefined : fromText("key", schema, text.value)
  )

const rowsByKey = Effect.fnUntraced(function* (entry: EntryOf<"DCounterByKey" | "DMap" | "DSet">, given: Bounds) {
  const { limit, reverse } = given
  const [from, after, until] = yield* keysOf(boundsOf(entry.key!.ast), given)
  const prefix = Option.isNone(given.prefix) ? undefined : yield* prefixOf(entry.key!, given.prefix.value)
  const range = { from, after, until, ...(prefix !== undefined && { prefix }), limit, reverse }
  if (entry.kind === "DSet")
    return Stream.fromArray(
      (yield* entry.handle.values(range)).map((each): Row => ({ element: toJson(entry.key, each) }))
    )
  const entries =
    entry.kind === "DMap" ? entry.handle.stream(range) : Stream.fromArray(yield* entry.handle.entries(range))
  return Stream.map(entries, ([key, value]): Row => ({ key: toJson(entry.key, key), value: entry.toJson(value) }))
})

const rowsByIndex = Effect.fnUntraced(function* ({ handle, toJson }: EntryOf<"DList">, given: Bounds) {
  if (Option.isSome(given.prefix)) return yield* refuse("A list has no keys for --prefix. Use --from with an index.")
  const size = yield* handle.size
  const [first = 0, after = -1, end = size] = yield* keysOf(Schema.Int.check(Schema.isGreaterThanOrEqualTo(0)), given)
  const [low, high] = [Math.max(first, after + 1), Math.min(end, size)]
  const { reverse } = given
  const from = reverse ? Math.max(low, high - given.limit) : low
  const until = Math.min(high, from + given.limit)
  // The cast is right: the catalog makes local handles.
  const values = (handle as unknown as StreamsValues<object, Store>).streamValues({ from, until, reverse })
  return Stream.map(values, (each, i): Row => ({ index: reverse ? until - 1 - i : from + i, value: toJson(each) }))
})

export const range = Command.make(
  "range",
  { ...target, name, bounds, reveal },
  Effect.fnUntraced(function* ({ bounds, json, name }) {
    const entry = yield* open(name, "DMap", "DSet", "DList", "DCounterByKey")
    const rows = entry.kind === "DList" ? yield* rowsByIndex(entry, bounds) : yield* rowsByKey(entry, bounds)
    if ((yield* printStream(json, rows, bounds.limit)) === 0) yield* Console.error(`${name} has nothing in this range.`)
  }, inStore)
).pipe(Command.withDescription("Prints a map, a set or counters in key order, or a list"))
