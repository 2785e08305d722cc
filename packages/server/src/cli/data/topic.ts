/** The command `weft topic`. It publishes and prints messages, moves subscriptions, and handles their dead letters. */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import * as Stream from "effect/Stream"
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import { InspectTopics, skipMessage } from "@weft/domain/internal"
import { subscriptionsOf } from "../../admin/status.ts"
import { fromText, name, open, writable } from "../collections.ts"
import { inStore, target } from "../common.ts"
import { limit, printPage, reveal, withDefault } from "../flags.ts"
import { onlyReads } from "../onlyReads.ts"
import { printLine, printRows } from "../output.ts"
import { deadCommands, listFlags, rowsOf } from "./work.ts"

const subscription = Argument.String("subscription").pipe(Argument.withDescription("The name of the subscription"))

const openLetters = (name: string, subscription?: string) =>
  Effect.map(open(name, "DTopic"), ({ handle, toJson }) => ({
    topic: handle,
    handle: InspectTopics.deadLettersOf(handle, subscription!),
    toJson
  }))

const publish = Command.make(
  "publish",
  { ...target, name, value: Argument.String("value").pipe(Argument.withDescription("JSON, or a string")) },
  Effect.fnUntraced(function* ({ name, value }) {
    const { handle, value: schema } = yield* Effect.flatMap(open(name, "DTopic"), writable)
    yield* handle.publish(yield* fromText("value", schema, value))
  }, inStore)
).pipe(Command.withDescription("Publishes a message"))

const watch = Command.make(
  "watch",
  {
    ...target,
    name,
    last: withDefault(Flag.Int("last"), 0, "Starts with this many existing messages"),
    reveal
  },
  Effect.fnUntraced(function* ({ json, last, name }) {
    const { handle, toJson } = yield* open(name, "DTopic")
    yield* Stream.runForEach(handle.messages({ from: { last } }), ({ value }) => printLine(json, toJson(value)))
  }, inStore)
).pipe(Command.withDescription("Prints each message as it is published. Ctrl-C stops it"))

const lag = Command.make(
  "lag",
  { ...target, name },
  Effect.fnUntraced(function* ({ json, name }) {
    yield* printRows(json, yield* subscriptionsOf(yield* open(name, "DTopic")))
  }, inStore)
).pipe(Command.withDescription("Prints how far each subscription is behind"))

const list = Command.make(
  "list",
  { ...target, name, subscription, dead: listFlags.dead, limit, reveal },
  Effect.fnUntraced(function* ({ dead, json, limit, name, subscription }) {
    const letters = yield* openLetters(name, subscription)
    const rows = dead
      ? rowsOf(letters, yield* letters.handle.deadLetters({ limit }))
      : (yield* InspectTopics.unread(letters.topic, subscription, limit)).map(({ id, value }) =>
          Result.isSuccess(value)
            ? { id, value: letters.toJson(value.success) }
            : { id, unreadable: value.failure.message }
        )
    yield* printPage(json, rows, limit)
  }, inStore)
).pipe(Command.withDescription("Prints the messages that a subscription has not read, without moving it"))

const skip = Command.make(
  "skip",
  {
    ...target,
    name,
    subscription,
    message: Argument.String("message").pipe(
      Argument.withDescription("The id of its next message, such as 12.0, from the log or `weft topic lag`")
    )
  },
  Effect.fnUntraced(function* ({ message, name, subscription }) {
    const { handle } = yield* open(name, "DTopic")
    yield* skipMessage(handle, subscription, message)
  }, inStore)
).pipe(Command.withDescription("Moves a subscription past its next message, without handling it"))

export const topic = Command.make("topic").pipe(
  Command.withDescription("Publishes and prints messages, and manages subscriptions"),
  Command.withSubcommands([
    publish,
    onlyReads(watch),
    onlyReads(lag),
    onlyReads(list),
    skip,
    ...deadCommands(openLetters, { subscription })
  ])
)
