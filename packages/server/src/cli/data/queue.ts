/** The command `weft queue`. It adds, takes and lists the items of queues. */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Stream from "effect/Stream"
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import type { StreamsValues } from "@weft/domain/internal"
import type { Store } from "@weft/domain/Store"
import { revealIf } from "../../admin/secrets.ts"
import { workOfQueue } from "../../admin/work.ts"
import { fromText, name, open, writable } from "../collections.ts"
import { inStore, NothingThere, target } from "../common.ts"
import { duration, printPage, printStream, reveal, toggle, withDefault } from "../flags.ts"
import { onlyReads } from "../onlyReads.ts"
import { printValue } from "../output.ts"
import { listFlags, undeliveredRows, wantsUndelivered, workCommands } from "./work.ts"

const openQueue = (name: string) => open(name, "DQueue", "DPriorityQueue")

const offer = Command.make(
  "offer",
  {
    ...target,
    name,
    value: Argument.String("value").pipe(Argument.withDescription("JSON, or a string")),
    priority: withDefault(Flag.Int("priority"), 0, "Only for a priority queue"),
    delay: duration("delay", "Hides the item for this long, such as `5 minutes`")
  },
  Effect.fnUntraced(function* ({ delay, name, priority, value }) {
    const { handle, value: schema } = yield* Effect.flatMap(openQueue(name), writable)
    const item: unknown = yield* fromText("value", schema, value)
    yield* handle.offer(item, { delay: Option.getOrUndefined(delay), priority })
  }, inStore)
).pipe(Command.withDescription("Adds an item, even to a queue that is full: only its applications know the capacity"))

const take = Command.make(
  "take",
  {
    ...target,
    name,
    wait: toggle("wait", "Waits for an item")
  },
  Effect.fnUntraced(function* ({ json, name, wait }) {
    // Reveal the secrets. The take removes the item from the store, so masked ones would be lost.
    const { handle, toJson } = yield* openQueue(name).pipe(revealIf(true))
    const item: Option.Option<unknown> = yield* wait ? Effect.asSome(handle.take) : handle.poll
    if (Option.isNone(item)) return yield* new NothingThere({ message: `${name} is empty.` })
    // Print before the store closes. Closing may take long, and an interruption during it would lose the item.
    yield* printValue(json, toJson(item.value))
  }, inStore)
).pipe(Command.withDescription("Removes the next item and prints it, with its secrets"))

const list = Command.make(
  "list",
  {
    ...target,
    name,
    ...listFlags,
    reveal
  },
  Effect.fnUntraced(function* ({ json, name, ...which }) {
    const entry = yield* openQueue(name)
    const { limit } = which
    if (wantsUndelivered(which)) return yield* printPage(json, yield* undeliveredRows(workOfQueue(entry), which), limit)
    // The cast is right: the catalog makes local handles.
    const values = (entry.handle as unknown as StreamsValues<number, Store>).streamValues(limit)
    yield* printStream(
      json,
      Stream.map(values, (value) => ({ value: entry.toJson(value) })),
      limit
    )
  }, inStore)
).pipe(Command.withDescription("Prints the waiting items without taking them"))

export const queue = Command.make("queue").pipe(
  Command.withDescription("Offers, takes and lists the items of queues"),
  Command.withSubcommands([offer, take, onlyReads(list), ...workCommands(openQueue)])
)
