/**
 * Gives each operation that reads a list a twin that sends the list in chunks. A client calls the twin if the list is too
 * long for one message. The twin runs the operation once, so all chunks have one version.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"
import * as Stream from "effect/Stream"
import { JsonCodec } from "@weft/domain/internal"
import { chunkBytes, inChunks } from "../protocol/store/readChunks.ts"
import { wire } from "../protocol/Wire.ts"
import type { Call, Feed, Table } from "./Kind.ts"

export const withListChunks = (table: Table): Table => {
  const twins = Object.entries(table).flatMap(([name, operation]) =>
    operation.mode === "read" && SchemaAST.isArrays(operation.success.ast) ? [[inChunks(name), twinOf(operation)]] : []
  )
  return { ...table, ...Object.fromEntries(twins) }
}

const twinOf = <P, A, E>(list: Call<P, ReadonlyArray<A>, E>): Feed<P, ReadonlyArray<A>, E> => {
  const toJson = Schema.encodeSync(JsonCodec.of(wire<ReadonlyArray<A>>(list.success)))
  // The serialization is the user's choice. No other one is much longer than JSON.
  const sizeOf = (element: A) => JSON.stringify(toJson([element])).length
  return {
    ...list,
    mode: "feed",
    run: (payload, server) =>
      Stream.unwrap(
        Effect.map(list.run(payload, server), (all) => Stream.fromIterable(chunksOf(all, sizeOf), { chunkSize: 1 }))
      )
  }
}

function* chunksOf<A>(list: ReadonlyArray<A>, sizeOf: (element: A) => number): Generator<ReadonlyArray<A>> {
  let start = 0
  let bytes = 0
  for (const [i, element] of list.entries()) {
    if (bytes >= chunkBytes) {
      yield list.slice(start, i)
      start = i
      bytes = 0
    }
    bytes += sizeOf(element)
  }
  yield list.slice(start)
}
