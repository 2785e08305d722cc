/** The command `weft topic`. It publishes and prints messages, moves subscriptions, and handles their dead letters. */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import * as Stream from "effect/Stream"
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import type * as Catalog from "@weft/domain/Catalog"
import { InspectTopics, skipMessage } from "@weft/domain/internal"
import { dateOf } from "../../admin/columns.ts"
import { stuckAt, subscriptionsOf } from "../../admin/topics.ts"
import { fromText, name, open, writable } from "../collections.ts"
import { inStore, NothingThere, target } from "../common.ts"
import { limit, printPage, reveal, withDefault } from "../flags.ts"
import { onlyReads } from "../onlyReads.ts"
import { printLine, printRows, printValue } from "../output.ts"
import { deadCommands, listFlags, rowsOf } from "./work.ts"

const subscription = Argument.String("subscription").pipe(Argument.withDescription("The name of the subscription"))

const openLetters = (name: string, subscription?: string) =>
  Effect.map(open(name, "DTopic"), ({ handle, toJson }) => ({
    topic: handle,
    handle: InspectTopics.deadLettersOf(handle, subscription!),
    toJson
  }))

const contentOf = ({ toJson }: Pick<Catalog.Entry, "toJson">, { value }: InspectTopics.Message) =>
  Result.isSuccess(value) ? { value: toJson(value.success) } : { unreadable: value.failure.message }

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
      : (yield* InspectTopics.unread(letters.topic, subscription, limit)).map((each) => ({
          id: each.id,
          ...contentOf(letters, each)
        }))
    yield* printPage(json, rows, limit)
  }, inStore)
).pipe(Command.withDescription("Prints the messages that a subscription has not read, without moving it"))

const show = Command.make(
  "show",
  {
    ...target,
    name,
    message: Argument.String("message").pipe(Argument.withDescription("Its id, such as 12.0")),
    reveal
  },
  Effect.fnUntraced(function* ({ json, message, name }) {
    const topic = yield* open(name, "DTopic")
    const found = yield* InspectTopics.message(topic.handle, message)
    if (found === undefined)
      return yield* new NothingThere({
        message: `Topic ${JSON.stringify(name)} has no message ${message}. It may have expired, or was trimmed.`
      })
    const { id, publishedMillis } = found
    const stuck = (yield* stuckAt(topic)).get(id) ?? []
    yield* printValue(json, {
      id,
      published: publishedMillis === undefined ? undefined : dateOf(publishedMillis),
      ...contentOf(topic, found),
      failsIn: stuck.map(({ error, failures, name }) => ({ subscription: name, failures, error }))
    })
  }, inStore)
).pipe(Command.withDescription("Prints one message, and the errors of the subscriptions that fail on it"))

const skip = Command.make(
  "skip",
  {
    ...target,
    name,
    subscription,
    message: Argument.String("message").pipe(
      Argument.withDescription("The id of its next message, such as 12.0, from the log or `weft problems`")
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
    onlyReads(show),
    skip,
    ...deadCommands(openLetters, { subscription })
  ])
)
