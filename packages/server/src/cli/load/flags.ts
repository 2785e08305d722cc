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
  key: Flag.atLeast(columns("key", "column", "The column with the key. For a tuple: a,b. Default: key"), 0),
  module: optional(
    Flag.String("module").pipe(Flag.withMetavar("file")),
    "A module that exports the map. Needed if the map is new, or its Schema or a unique index has code"
  ),
  create: toggle(
    "create",
    "Creates the store and the map if they do not exist. Without --module, keys are strings and values JSON"
  ),
  dryRun: toggle("dry-run", "Only checks the file and the store. A load does that first, too"),
  overwrite: toggle("overwrite", "Replaces entries that have another value"),
  keepExisting: toggle("keep-existing", "Skips rows whose key the map has"),
  format: optional(Flag.Literals("format", ["csv", "jsonl"]), "Default: by the file's name, or its first character"),
  rename: columns("rename", "column=field", "Loads a column into a field of another name. Can be repeated").pipe(
    Flag.filter(
      (text) => /.=./s.test(text),
      () => "COLUMN=FIELD"
    ),
    Flag.map((text) => [text.slice(0, text.lastIndexOf("=")), text.slice(text.lastIndexOf("=") + 1)] as const),
    Flag.atLeast(0)
  ),
  ignore: Flag.atLeast(columns("ignore", "column", "Leaves out a column. Can be repeated"), 0),
  decimal: optional(
    Flag.Literals("decimal", ["point", "comma"]),
    "The decimal separator. Default: as the column shows"
  ),
  dateOrder: optional(
    Flag.Literals("date-order", ["dmy", "mdy"]),
    "Whether the day or the month is first in 03/04/2025. Default: as the column shows"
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
