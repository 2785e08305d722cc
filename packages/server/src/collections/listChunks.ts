/**
 * For each read operation that returns an array, adds a streaming variant, its twin, that sends the array in chunks. A
 * client calls the twin if the array is too long for one message. The twin runs the operation once, so all chunks have
 * one version.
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
  const toJson = Schema.encodeEffect(JsonCodec.of(wire<ReadonlyArray<A>>(list.success)))
  // The user may choose another serialization, but none is much longer than JSON.
  const sizeOf = (element: A) => Effect.map(Effect.orDie(toJson([element])), (json) => JSON.stringify(json).length)
  const split = (all: ReadonlyArray<A>) =>
    Effect.map(Effect.forEach(all, sizeOf), (sizes) => Stream.fromIterable(chunksOf(all, sizes), { chunkSize: 1 }))
  return {
    ...list,
    mode: "feed",
    run: (payload, server) => Stream.unwrap(Effect.flatMap(list.run(payload, server), split))
  }
}

function* chunksOf<A>(list: ReadonlyArray<A>, sizes: ReadonlyArray<number>): Generator<ReadonlyArray<A>> {
  let start = 0
  let bytes = 0
  for (const [i, size] of sizes.entries()) {
    if (bytes >= chunkBytes) {
      yield list.slice(start, i)
      start = i
      bytes = 0
    }
    bytes += size
  }
  yield list.slice(start)
}
