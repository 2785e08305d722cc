/** The command `weft tuple`. It puts, takes and reads the tuples of a tuple space, and retries its dead letters. */
import * as Effect from "effect/Effect"
import * as Equal from "effect/Equal"
import * as Option from "effect/Option"
import * as Predicate from "effect/Predicate"
import type * as Schema from "effect/Schema"
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import * as Catalog from "@weft/domain/Catalog"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { any } from "@weft/tuplespace/TupleSpace"
import { workOfSpace } from "../../admin/work.ts"
import { fromText, fromTexts, name, readable, toJson } from "../collections.ts"
import { inStore, NothingThere, refuse, target } from "../common.ts"
import { printPage, reveal, toggle } from "../flags.ts"
import { onlyReads } from "../onlyReads.ts"
import { printLine } from "../output.ts"
import { type Filter, listFlags, undeliveredRows, wantsUndelivered, workCommands } from "./work.ts"

const spacesAmong = (entries: ReadonlyArray<Catalog.Entry | Catalog.Unreadable>) =>
  entries.flatMap((entry) => (entry.kind === "unreadable" && entry.storedKind === "TupleSpace" ? [entry] : []))

const allSpaces = Effect.map(readable, spacesAmong)

const noSpace = (name: string) => (spaces: ReadonlyArray<{ readonly name: string }>) => {
  const names = spaces.length === 0 ? "The store has none" : `Use one of ${spaces.map(({ name }) => name).join(", ")}`
  return refuse(`${JSON.stringify(name)} is not a tuple space that can be used here. ${names}.`)
}

/** Opens a space by its stored Schema, without the predicates of its applications. */
const open = Effect.fnUntraced(function* (name: string) {
  const [found] = spacesAmong(Option.toArray(yield* Catalog.get(name)))
  if (found?.value === undefined) return yield* Effect.flatMap(allSpaces, noSpace(name))
  // The cast is right, because the Schema of a space always describes tuples.
  const tuple = found.value as Schema.Codec<ReadonlyArray<unknown>, unknown>
  return { space: StoreTupleSpace.make(name, { tuple }), tuple, redact: found.redact }
})

const openWork = (name: string) =>
  Effect.filterOrElse(workOfSpace(name), Predicate.isNotUndefined, () => Effect.flatMap(allSpaces, noSpace(name)))

const fields = (description: string, least = 1) =>
  Argument.String("field").pipe(Argument.withDescription(description), Argument.atLeast(least))

const out = Command.make(
  "out",
  { ...target, name, fields: fields("The values of the tuple, each as JSON or a string") },
  Effect.fnUntraced(function* ({ name, fields }) {
    const { space, tuple } = yield* open(name)
    yield* space.out(yield* fromTexts("tuple", tuple, fields))
  }, inStore)
).pipe(Command.withDescription("Puts a tuple into a space"))

const templateHelp = "What a tuple must have in each field. _ stands for any value"
const templateOf = (fields: ReadonlyArray<string>) =>
  Effect.forEach(fields, (field) => (field === "_" ? Effect.succeed(any) : fromText("template", undefined, field)))

const take = Command.make(
  "take",
  {
    ...target,
    name,
    template: fields(templateHelp),
    wait: toggle("wait", "Waits for a tuple")
  },
  Effect.fnUntraced(function* ({ json, name, template, wait }) {
    const { space, tuple } = yield* open(name)
    const asked = yield* templateOf(template)
    const found: Option.Option<unknown> = yield* wait ? Effect.asSome(space.take(asked)) : space.takeIfPresent(asked)
    if (Option.isNone(found)) return yield* new NothingThere({ message: `${name} has no such tuple.` })
    // Print before the store closes. Closing may take long, and an interruption during it would lose the tuple.
    yield* printLine(json, toJson(tuple, found.value))
  }, inStore)
).pipe(Command.withDescription("Removes the oldest tuple that matches, and prints it with its secrets"))

/** Returns the filter for the fields of a command line, if there are any. Refuses the same fields as a take does. */
const filterOf = (template: ReadonlyArray<string>) =>
  Effect.map(templateOf(template), (asked) => {
    const matches: Filter = (json) =>
      Array.isArray(json) &&
      json.length === asked.length &&
      asked.every((field, i) => field === any || Equal.equals(toJson(undefined, field), json[i]))
    return asked.length === 0 ? undefined : matches
  })

const read = Command.make(
  "read",
  {
    ...target,
    name,
    template: fields(`${templateHelp}. Optional with --dead, --delayed and --leased`, 0),
    ...listFlags,
    limit: Flag.withDescription(listFlags.limit, "Most tuples to print with --dead, --delayed or --leased"),
    reveal
  },
  Effect.fnUntraced(function* ({ json, name, reveal, template, ...which }) {
    if (wantsUndelivered(which)) {
      const rows = yield* undeliveredRows(yield* openWork(name), which, yield* filterOf(template))
      return yield* printPage(json, rows, which.limit)
    }
    if (template.length === 0) return yield* refuse("Give a value or _ for each field of the tuples.")
    const { redact, space, tuple } = yield* open(name)
    for (const found of yield* space.readAll(yield* templateOf(template))) {
      const whole = toJson(tuple, found)
      yield* printLine(json, reveal ? whole : redact(whole))
    }
  }, inStore)
).pipe(Command.withDescription("Prints all tuples that match, oldest first"))

const deadFilter = Argument.mapEffect(fields(`${templateHelp}. Without fields, all match`, 0), filterOf)

export const tuple = Command.make("tuple").pipe(
  Command.withDescription("Puts, takes and reads the tuples of a space"),
  Command.withSubcommands([out, take, onlyReads(read), ...workCommands(openWork, deadFilter)])
)
