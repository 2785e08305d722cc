/**
 * Gives each operation that reads a list a twin that sends the list in chunks. A client calls the twin if the list is too
 * long for one message. The twin runs the operation once, so all chunks have one version.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"
import * as Stream from "effect/Stream"
import { JsonCodec } from "@weft/domain/internal"
import { chunkBytes, inChunks } from "../protocol/readChunks.ts"
import { wire } from "../protocol/Wire.ts"
import type { OperationTable, RemoteOperation } from "./call.ts"

export const withListChunks = (table: OperationTable): OperationTable => {
  const lists = Object.entries(table).filter(([, operation]) => readsList(operation))
  return { ...table, ...Object.fromEntries(lists.map(([name, operation]) => [inChunks(name), twinOf(operation)])) }
}

const readsList = ({ mode, success: { ast } }: RemoteOperation): boolean => mode === "read" && SchemaAST.isArrays(ast)

const twinOf = ({ payload, run, success }: RemoteOperation): RemoteOperation => {
  const toJson = Schema.encodeSync(JsonCodec.of(wire<ReadonlyArray<unknown>>(success)))
  // The serialization is the user's choice. No other one is much longer than JSON.
  const sizeOf = (element: unknown) => JSON.stringify(toJson([element])).length
  return {
    mode: "feed",
    payload,
    success,
    run: (...call) =>
      Stream.unwrap(
        // Only the mode `feed` returns a stream.
        Effect.map(run(...call) as Effect.Effect<ReadonlyArray<unknown>, unknown>, (list) =>
          Stream.fromIterable(chunksOf(list, sizeOf), { chunkSize: 1 })
        )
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
