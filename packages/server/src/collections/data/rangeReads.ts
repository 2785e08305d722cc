/**
 * The reads of ranges over RPC, such as `entries` and `page`. `map.ts` adds this table and this handle to those of a
 * map and of each index.
 */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import type { MapIndex, RangeReads } from "@weft/domain/DMap"
import { undecodable } from "@weft/domain/internal/errors"
import { StoreError } from "@weft/domain/StoreError"
import type { Remote } from "../../client/Remote.ts"
import { defectAsIssue } from "../../protocol/decoderDefects.ts"
import { omittable, rangeOf, type Wire } from "../../protocol/Wire.ts"
import { feed, rpc, type Stub } from "../Kind.ts"

type Reads<I, K, V, R> = RangeReads<I, K, V, R> & Pick<MapIndex<I, K, V, R>, "results">

/** `i` is the Schema of the keys that give the order. */
export const rangeReadsTable = <I, K, V>(h: Reads<I, K, V, any>, i: Wire<I>, k: Wire<K>, v: Wire<V>) => {
  const range = { range: omittable(rangeOf(i)) }
  const entry = Schema.Tuple([k, v])
  // A value that only the client can't decode is a failure at its position, too.
  const result = Schema.Result(v, StoreError).pipe(
    Schema.middlewareDecoding((decoding) =>
      Effect.catchEager(defectAsIssue(decoding), (issue) =>
        Effect.succeedSome(
          Result.fail(
            undecodable(
              `The value does not decode with this client's Schema: ${new Schema.SchemaError(issue).message}`,
              {
                key: ""
              }
            )
          )
        )
      )
    )
  )
  const results = Schema.Array(Schema.Tuple([k, result]))
  const span = { cursor: omittable(Schema.String), untilCursor: omittable(Schema.String) }
  const page = Schema.Struct({
    entries: Schema.Array(entry),
    next: Schema.UndefinedOr(Schema.String),
    previous: Schema.UndefinedOr(Schema.String),
    splitAt: omittable(Schema.String)
  })
  return {
    entries: rpc("read", range, Schema.Array(entry), (p) => h.entries(p.range)),
    results: rpc("read", range, results, (p) => h.results(p.range)),
    keys: rpc("read", range, Schema.Array(k), (p) => h.keys(p.range)),
    first: rpc("read", range, Schema.Option(entry), (p) => h.first(p.range)),
    count: rpc("read", range, Schema.Int, (p) => h.count(p.range)),
    // `page` refuses a range without a limit.
    page: rpc("read", { ...range, ...span }, page, ({ range, ...span }) =>
      h.page({ ...range, limit: range?.limit ?? Number.NaN, ...span })
    ),
    stream: feed(range, entry, (p) => h.stream(p.range))
  }
}

type RangeReadsTable<I, K, V> = ReturnType<typeof rangeReadsTable<I, K, V>>

export const rangeReadsHandle = <I, K, V>({
  listen,
  send
}: Stub<RangeReadsTable<I, K, V>>): Reads<I, K, V, Remote> => ({
  entries: (range) => send("entries", { range }),
  results: (range) => send("results", { range }),
  values: (range) => Effect.map(send("entries", { range }), (all) => all.map(([, value]) => value)),
  keys: (range) => send("keys", { range }),
  first: (range) => send("first", { range }),
  count: (range) => send("count", { range }),
  page: ({ cursor, untilCursor, ...range }) => send("page", { range, cursor, untilCursor }),
  stream: (range) => listen("stream", { range })
})
