/** The steps of `weft load`: open the map and the file, check all rows, write them, and report. */
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import type { FileSystem } from "effect/FileSystem"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type { Scope } from "effect/Scope"
import type { Stdio } from "effect/Stdio"
import * as Stream from "effect/Stream"
import type * as CliError from "effect/cli/CliError"
import type { Limits } from "@weft/domain/core/commits/Limits"
import { Description, FastParser, JsonCodec } from "@weft/domain/internal"
import { Loader } from "@weft/domain/internal/Loader"
import * as TypedText from "../../text/TypedText.ts"
import { refuse } from "../common.ts"
import { type Input, openInput, temporaryFile } from "../input.ts"
import { printRows } from "../output.ts"
import { progress } from "../progress.ts"
import { Check, type Counts, maxProblems, type Readers } from "./Check.ts"
import type { Wanted } from "./Columns.ts"
import { csv } from "./csv.ts"
import type { Flags } from "./flags.ts"
import { jsonLines } from "./jsonLines.ts"
import { describe, type Problem, quoted } from "./Problem.ts"
import type { Source, TextRow } from "./Source.ts"
import { Spool } from "./Spool.ts"
import { openTarget, type Target } from "./Target.ts"
import { write } from "./write.ts"

const decoderOf = (codec: Target["value"]): Readers["decode"] => {
  const strict = { onExcessProperty: "error" } as const
  const [fast, slow] = [FastParser.decodeOption(codec, strict), Schema.decodeUnknownEffect(codec, strict)]
  return (json) => Option.match(fast(json), { onNone: () => slow(json), onSome: Effect.succeed })
}

const readersOf = ({ key, map, value }: Target, { decoded, overwrite, replace }: Flags): Readers => {
  const sideOf = (schema: Target["key"]) => (decoded ? Schema.toType(schema) : schema)
  const mayWait = !decoded && Description.of(map)!.base.codec!.isTransformed
  return {
    key: TypedText.reader(sideOf(key), true),
    value: TypedText.reader(sideOf(value), true),
    decode: mayWait ? decoderOf(JsonCodec.of(value)) : undefined,
    encode: overwrite && !replace ? Schema.encodeUnknownEffect(JsonCodec.of(sideOf(value))) : undefined
  }
}

const formatOf = Effect.fnUntraced(function* ({ name, text }: Input, given: Flags["format"]) {
  const start = yield* Stream.runHead(Stream.filter(text, (part) => part.trim() !== ""))
  if (Option.isNone(start)) return yield* refuse(`${name} is empty. Nothing was written.`)
  if (Option.isSome(given)) return given.value
  if (/\.[ct]sv$/i.test(name)) return "csv"
  return /\.(?:nd)?jsonl?$/i.test(name) || /^\s*[{[]/.test(start.value) ? "jsonl" : "csv"
})

const sourceOf = Effect.fnUntraced(function* (input: Input, { encode, value }: Readers, flags: Flags, limits: Limits) {
  const format = yield* formatOf(input, flags.format)
  const wanted: Wanted = {
    value,
    isTable: format === "csv",
    merges: format === "csv" && encode !== undefined,
    isNumbered: flags.numberRows,
    key: flags.key.flatMap((names) => names.split(",")),
    ignore: [...new Set(flags.ignore.flatMap((names) => [names, ...names.split(",")]))],
    found: new Set(),
    rename: flags.rename
  }
  const conventions = {
    decimal: Option.getOrUndefined(flags.decimal),
    dateOrder: Option.getOrUndefined(flags.dateOrder),
    firstYear: Option.getOrUndefined(flags.firstYear),
    timeUnit: Option.getOrUndefined(flags.timeUnit),
    timeZone: Option.getOrUndefined(flags.timeZone)
  }
  if (format === "jsonl") return { wanted, read: jsonLines(input, wanted, conventions, limits) }
  const options = {
    ...conventions,
    nulls: flags.nulls,
    headerLine: Option.getOrUndefined(flags.headerLine),
    keepsSpaces: flags.keepSpaces,
    apostrophes: Option.getOrUndefined(flags.apostrophes)
  }
  const read = yield* Effect.catchTag(csv(input, wanted, options, limits), "Unreadable", (error) =>
    Effect.succeed<Source>({ rows: Stream.fail(error), notations: [] })
  )
  return { wanted, read }
})

/** Appends its number to the inputs of each row. */
const numbered = ({ notations, rows }: Source, first: number): Source => ({
  notations,
  rows: Stream.suspend(() => {
    let next = first
    const withNumber = (row: TextRow): TextRow => {
      const number = new TypedText.Cell(String(row.isAboveHeader ? first : next++))
      return { ...row, inputs: [...row.columns.names.map((_, at) => row.inputs[at]), number] }
    }
    return Stream.map(rows, (batch) => batch.map((row) => ("cause" in row ? row : withNumber(row))))
  })
})

/** The last reading changes no notation, because the one before it has observed all rows. */
const checkAll = Effect.fnUntraced(function* (source: Source, readers: Readers, loader: Loader, isDryRun: boolean) {
  while (true) {
    const spool = isDryRun ? undefined : new Spool(yield* temporaryFile)
    const check = new Check(source, readers, loader, spool)
    yield* Effect.scoped(Effect.flatMap(progress("rows checked"), (count) => check.run(count)))
    if (!check.isOutdated) return { check, spool }
  }
})

const printProblems = (isJson: boolean, problems: ReadonlyArray<Problem>) =>
  Effect.forEach(problems.toSorted((a, b) => a.line - b.line).slice(0, maxProblems), (problem) =>
    isJson ? Console.log(JSON.stringify(problem)) : Console.error(describe(problem))
  )

const printCounts = ({ json, keepExisting }: Flags, { added, changed, kept, replaced, unchanged }: Counts) => {
  const rows = added + replaced + unchanged + kept + changed
  const rare = json ? { kept, changed } : { kept: keepExisting ? kept : undefined, changed: changed || undefined }
  return printRows(json, [{ rows, added, replaced, unchanged, ...rare }])
}

/** Returns what is to be written. Fails if anything is wrong. */
const prepare = Effect.fnUntraced(
  function* (target: Target, flags: Flags) {
    const loader = yield* Loader.open(
      target.map,
      flags.overwrite || flags.replace ? "overwrite" : flags.keepExisting ? "keep" : "refuse",
      flags.dryRun
    )
    const input = yield* openInput(flags.file)
    const readers = readersOf(target, flags)
    const { read, wanted } = yield* sourceOf(input, readers, flags, loader.limits)
    const source = flags.numberRows
      ? numbered(
          read,
          Option.getOrElse(flags.firstNumber, () => 1)
        )
      : read
    const { check, spool } = yield* checkAll(source, readers, loader, flags.dryRun)
    const { length } = check.problems
    const isUnknown = (name: string) => name !== "" && !wanted.found.has(name)
    const unknown = flags.ignore.flatMap((names) => (isUnknown(names) ? names.split(",") : [])).find(isUnknown)
    if (length === 0 && unknown !== undefined)
      return yield* refuse(`${input.name} has no ${quoted(unknown)}. Nothing was written. Correct --ignore.`)
    if (length === 0) return { check, loader, spool }
    yield* printProblems(flags.json, check.problems)
    const found =
      length >= maxProblems ? `${maxProblems} or more problems` : length === 1 ? "a problem" : `${length} problems`
    const has = (words: string) => check.problems.some(({ cause }) => cause.includes(words))
    const advice =
      flags.numberRows && has("--keep-existing")
        ? " To add these rows after those of the map, add --first-number."
        : has("has the key")
          ? " If no column is unique, use --number-rows in place of --key."
          : ""
    return yield* refuse(`${input.name} has ${found}. Nothing was written.${advice}`)
  },
  Effect.catchTags({
    InputError: ({ message }) => refuse(`${message}. Nothing was written.`),
    PlatformError: ({ message }) =>
      refuse(
        `A temporary file can't be written: ${message}. Nothing was written. Set TMPDIR to a folder with more room.`
      )
  }),
  Effect.onInterrupt(() => Console.error("The load was interrupted. Nothing was written."))
)

const loadInto = Effect.fnUntraced(function* (target: Target, flags: Flags) {
  const { check, loader, spool } = yield* prepare(target, flags)
  for (const name of check.leftOut)
    yield* Console.error(
      `${name === "" ? "A column without a name" : `The column ${quoted(name)}`} is left out: the map has no such field.`
    )
  for (const name of loader.incomplete)
    yield* Console.error(
      `The unique index ${quoted(name)} lacks entries of the map, so the dry run may have missed a duplicate. A load completes it first.`
    )
  if (spool === undefined)
    return yield* Effect.andThen(
      printCounts(flags, check.counts),
      Console.error("This was a dry run. Nothing was written.")
    )
  const { counts, problems } = yield* write(loader, spool, check.counts)
  yield* printProblems(flags.json, problems)
  yield* printCounts(flags, counts)
  for (const name of spool.entries === 0 ? [] : loader.leftToReaders)
    yield* Console.error(
      `The next process that reads the index or total ${quoted(name)} updates it. With --module, the load does that.`
    )
  if (counts.changed > 0)
    return yield* refuse(
      `Rows that were left out, because another process has written their keys during the load: ${counts.changed}. All others are loaded. To load these too, run it again with --overwrite.`
    )
})

export const run = Effect.fnUntraced(function* (flags: Flags) {
  const target = yield* openTarget(flags)
  // The cast is a claim that `loadModule` can't check: the module's Layer has the services of its Schemas.
  yield* Effect.provideContext(loadInto(target, flags), target.services) as Effect.Effect<
    void,
    CliError.UserError,
    FileSystem | Scope | Stdio
  >
}, Effect.scoped)
