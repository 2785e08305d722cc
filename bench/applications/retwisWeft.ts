/** Retwis with Weft, in two styles. */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as DMap from "@weft/domain/DMap"
import * as Tx from "@weft/domain/Tx"
import type { OpenStore } from "../support/store.ts"
import { type Following, type Network, PAGE, type Post, type Style } from "./retwisModel.ts"

const { Int, Struct } = Schema
const fields = { id: Int, author: Int, text: Schema.String }
const twoIds = Schema.Tuple([Int, Int])
const pairs = (name: string) => DMap.make(name, { key: twoIds, value: Schema.Boolean })

const followers = pairs("followers")
const following = pairs("following")
const timelines = pairs("timelines")
const posts = DMap.make("posts", { key: Int, value: Struct(fields) })
const feed = DMap.indexed("feed", {
  key: Int,
  value: Struct({ ...fields, readers: Schema.Array(Int) }),
  indexes: { reader: { key: twoIds, of: ({ id, readers }) => readers.map((reader) => [reader, id] as const) } }
})

const follow = Tx.fn("follow")(function* (all: ReadonlyArray<Following>) {
  yield* followers.setMany(all.map((pair) => [pair, true]))
  yield* following.setMany(all.map(([author, reader]) => [[reader, author], true]))
})

const publish = Tx.fn("post")(function* (post: Post, style: Style) {
  const readers = (yield* followers.keys({ prefix: [post.author] })).map(([, reader]) => reader)
  if (style === "index") yield* feed.set(post.id, { ...post, readers })
  else {
    yield* posts.set(post.id, post)
    yield* timelines.setMany(readers.map((reader) => [[reader, post.id], true]))
  }
  return readers.length
})

const newest = (reader: number) => ({ prefix: [reader] as const, reverse: true, limit: PAGE })

const byKeys = Tx.fn("timeline")(function* (reader: number) {
  const keys = yield* timelines.keys(newest(reader))
  return (yield* posts.getMany(keys.map(([, id]) => id))).map((post) => Option.getOrThrow(post))
})

const byIndex = (reader: number) =>
  Effect.map(feed.by.reader.page(newest(reader)), ({ entries }) => entries.map(([, post]) => post))

const indexed = Effect.map(feed.values(), (all) => all.reduce((count, { readers }) => count + readers.length, 0))

export const weftNetwork = ({ counts, run }: OpenStore, style: Style): Network => ({
  counts,
  follow: (all) => run(follow(all)),
  post: (post) => run(publish(post, style)),
  timeline: (reader) => (style === "keys" ? run(byKeys(reader)) : run(byIndex(reader))),
  entries: () => run(style === "keys" ? timelines.size : indexed)
})
