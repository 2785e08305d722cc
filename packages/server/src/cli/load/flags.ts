/** The arguments and flags of `weft load`. */
import * as Argument from "effect/cli/Argument"
import type * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import { isTimeZone } from "../../text/TypedText.ts"
import { target } from "../common.ts"
import { optional, toggle } from "../flags.ts"

const columns = (name: string, metavar: string, description: string) =>
  Flag.String(name).pipe(Flag.withMetavar(metavar), Flag.withDescription(description))

export const flags = {
  ...target,
  name: Argument.String("map").pipe(Argument.withDescription("The name of the map")),
  file: Argument.String("file").pipe(Argument.withDescription("CSV or JSON Lines in UTF-8, or - for standard input")),
  key: Flag.atLeast(columns("key", "column", "The column or path with the key. For a tuple: a,b. Default: key"), 0),
  numberRows: toggle("number-rows", "For a file without a unique column: the keys are the numbers of the rows"),
  firstNumber: optional(Flag.Int("first-number"), "With --number-rows: the key of the first row. Default: 1"),
  module: optional(
    Flag.String("module").pipe(Flag.withMetavar("file")),
    "A module that exports the map. Needed if the map is new, or its Schema or a unique index has code"
  ),
  create: toggle(
    "create",
    "Creates the store and the map if they do not exist. Without --module, keys are strings and values JSON"
  ),
  dryRun: toggle("dry-run", "Only checks the file and the store. A load does that first, too"),
  overwrite: toggle("overwrite", "Changes entries that have another value. CSV keeps the fields that have no column"),
  replace: toggle("replace", "Like --overwrite, but a row of CSV replaces the whole value"),
  keepExisting: toggle("keep-existing", "Skips rows whose key the map has"),
  format: optional(Flag.Literals("format", ["csv", "jsonl"]), "Default: by the file's name, or its first character"),
  headerLine: optional(Flag.Int("header-line"), "The line of CSV that names the columns. Default: as the file shows"),
  rename: columns("rename", "column=field", "Loads a column into a field of another name. Can be repeated").pipe(
    Flag.filter(
      (text) => /.=./s.test(text),
      () => "COLUMN=FIELD"
    ),
    Flag.map((text) => [text.slice(0, text.lastIndexOf("=")), text.slice(text.lastIndexOf("=") + 1)] as const),
    Flag.atLeast(0)
  ),
  ignore: Flag.atLeast(columns("ignore", "column", "Leaves out a column, or a path such as a.b. Can be repeated"), 0),
  nulls: columns("null", "text", "A text that stands for nothing, or COLUMN=TEXT. Can be repeated").pipe(
    Flag.map((text) => {
      const at = text.lastIndexOf("=")
      return [at < 1 ? undefined : text.slice(0, at), at < 1 ? text : text.slice(at + 1)] as const
    }),
    Flag.atLeast(0)
  ),
  decimal: optional(
    Flag.Literals("decimal", ["point", "comma"]),
    "The decimal separator. Default: as the column shows"
  ),
  dateOrder: optional(
    Flag.Literals("date-order", ["dmy", "mdy", "ymd"]),
    "The order of day, month and year in 03/04/2025 or 03/04/25. Default: as the column shows"
  ),
  firstYear: optional(
    Flag.Int("first-year").pipe(
      Flag.withMetavar("year"),
      Flag.filter(
        (year) => year >= 1000 && year <= 9900,
        () => "a year of four digits"
      )
    ),
    "The earliest year that a year of two digits means. With 1950, 49 is 2049"
  ),
  timeUnit: optional(
    Flag.Literals("time-unit", ["s", "ms", "us", "ns"]),
    "The unit of durations, and of times since 1970, that are only a number"
  ),
  timeZone: optional(
    Flag.String("time-zone").pipe(
      Flag.withMetavar("zone"),
      Flag.filter(isTimeZone, () => "a time zone, such as UTC or Europe/Berlin")
    ),
    "The zone of times that name none, such as UTC or Europe/Berlin"
  ),
  keepSpaces: toggle("keep-spaces", "Keeps the spaces around text that is not in quotes"),
  apostrophes: optional(
    Flag.Literals("apostrophes", ["keep", "remove"]),
    "What to do with the ' before text such as =1+2, which `weft query --csv` adds"
  ),
  decoded: toggle("decoded", "With --module: the file has values as your code sees them, such as a secret in the clear")
}

export type Flags = Command.Command.Config.Infer<typeof flags>
