/** Retwis by hand, on SQLite and on Redis. */
import { type Network, PAGE, type Post } from "./retwisModel.ts"

export const sqliteNetwork = async (path: string): Promise<Network> => {
  const db = new (await import("node:sqlite")).DatabaseSync(path)
  db.exec(`pragma journal_mode = wal; pragma synchronous = full; pragma cache_size = -65536;
    create table posts (id integer primary key, author int, text text);
    create table follows (author int, reader int, primary key (author, reader)) without rowid;
    create index following on follows (reader);
    create table timelines (reader int, post int, primary key (reader, post)) without rowid`)
  const follow = db.prepare("insert or ignore into follows values (?, ?)")
  const insert = db.prepare("insert into posts values (?, ?, ?)")
  const spread = db.prepare("insert into timelines select reader, ? from follows where author = ?")
  const newest = db.prepare(
    `select posts.* from timelines join posts on id = post where reader = ? order by post desc limit ${PAGE}`
  )
  const transact = async <A>(body: () => A): Promise<A> => {
    db.exec("begin immediate")
    const result = body()
    db.exec("commit")
    return result
  }
  return {
    counts: () => ({}),
    follow: (all) => transact(() => all.map((pair) => follow.run(...pair))),
    post: ({ author, id, text }) =>
      transact(() => {
        insert.run(id, author, text)
        return Number(spread.run(id, author).changes)
      }),
    // The rows have the columns of a post.
    timeline: async (reader) => newest.all(reader) as ReadonlyArray<object> as ReadonlyArray<Post>,
    entries: async () => Number(db.prepare("select count(*) as n from timelines").get()!["n"])
  }
}

/** A post reads its readers before its transaction, so it may miss one who has just come. */
export const redisNetwork = async (port: number): Promise<Network> => {
  const redis = new (await import("ioredis")).Redis({ host: "127.0.0.1", port, enableAutoPipelining: true })
  return {
    counts: () => ({}),
    follow: (all) => {
      const multi = redis.multi()
      for (const [author, reader] of all) multi.sadd(`followers:${author}`, reader).sadd(`following:${reader}`, author)
      return multi.exec()
    },
    post: async (post) => {
      const readers = await redis.smembers(`followers:${post.author}`)
      const multi = redis.multi().set(`post:${post.id}`, JSON.stringify(post))
      for (const reader of readers) multi.zadd(`timeline:${reader}`, post.id, post.id)
      await multi.exec()
      return readers.length
    },
    timeline: async (reader) => {
      const ids = await redis.zrevrange(`timeline:${reader}`, 0, PAGE - 1)
      return ids.length === 0 ? [] : (await redis.mget(ids.map((id) => `post:${id}`))).map((text) => JSON.parse(text!))
    },
    entries: async (readers) =>
      (await Promise.all(readers.map((reader) => redis.zcard(`timeline:${reader}`)))).reduce((a, b) => a + b)
  }
}
