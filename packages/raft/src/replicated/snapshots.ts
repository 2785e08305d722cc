/** Encodes the states of replicated objects for snapshots. */
import * as Schema from "effect/Schema"
import { type ByteCodec, byteCodec, type Codec, type SnapshotCodec } from "./Definition.ts"
import { freezeDecoded } from "./freeze.ts"
import { checkReadBack, mayLose } from "./readBack.ts"

/** A chunk of a snapshot ends at these limits. Then encoding or decoding one takes a few milliseconds. */
const MAX_CHUNK_BYTES = 100 * 1024
const MAX_CHUNK_ELEMENTS = 1024

/** Throws instead of encoding a value that would read back as another one. A restored node would differ from the others. */
const losslessCodec = <A>(schema: Codec<A>): ByteCodec<A> => {
  const { decode, encode } = byteCodec(schema)
  if (!mayLose(schema.ast)) return { decode, encode }
  return {
    decode,
    encode: (value) => {
      const bytes = encode(value)
      checkReadBack("state", schema.ast, value, decode(bytes))
      return bytes
    }
  }
}

/** Encodes a whole state as one chunk. */
export const asOneChunk = <State>(schema: Codec<State>): SnapshotCodec<State> => {
  const { decode, encode } = losslessCodec(schema)
  return {
    *encode(state) {
      yield encode(state)
    },
    decode: (_before, chunk) => decode(chunk)
  }
}

/** Splits elements and encodes them. Begins with small chunks, because elements may have any length. */
export function* encodeChunks<A>(
  elements: Iterable<A>,
  encode: (chunk: ReadonlyArray<A>) => Uint8Array
): Generator<Uint8Array> {
  let chunk: Array<A> = []
  let count = 1
  for (const element of elements) {
    chunk.push(element)
    if (chunk.length < count) continue
    const bytes = encode(chunk)
    yield bytes
    const fitting = Math.floor((count * MAX_CHUNK_BYTES) / bytes.length)
    count = Math.max(1, Math.min(fitting, 2 * count, MAX_CHUNK_ELEMENTS))
    chunk = []
  }
  yield encode(chunk)
}

/**
 * Describes a state that has many elements, for `define`. Snapshots are made and restored in short steps, so the node
 * can do other work in between. `add` returns a state with more elements at the end. It may modify the state that an
 * earlier call has returned. A snapshot is restored by adding to `empty`, which you need only if the initial state has
 * elements.
 */
export const inChunks = <State extends Iterable<A>, A>(
  element: Codec<A>,
  add: (state: State, elements: ReadonlyArray<A>) => State,
  empty?: State
): SnapshotCodec<State> => {
  const { decode, encode } = losslessCodec(Schema.Array(element))
  return {
    encode: (state) => encodeChunks(state, encode),
    decode: (state, chunk) => add(state, freezeDecoded(decode(chunk))),
    element,
    empty,
    isEmpty: (state) => state[Symbol.iterator]().next().done === true
  }
}
