/**
 * Encodes the states of replicated objects for snapshots.
 *
 * Each chunk is decoded again before it is written, so that a restored node gets exactly the same state (`readBack.ts`,
 * `Outline.ts`). A small state is one chunk. `inChunks` splits a large one.
 */
import * as Schema from "effect/Schema"
import { Reader, Writer } from "../core/encoding/Bytes.ts"
import { type ByteCodec, type Codec, type SnapshotCodec, uncheckedCodec } from "./Definition.ts"
import { freezeDecoded } from "./freeze.ts"
import { applyOutline, type Outline, outlineOf } from "./Outline.ts"
import { checkReadBack, mayLose } from "./readBack.ts"
import { withoutChecks } from "./withoutChecks.ts"

/** A chunk of a snapshot ends at these limits. Then encoding or decoding one takes a few milliseconds. */
const MAX_CHUNK_BYTES = 100 * 1024
const MAX_CHUNK_ELEMENTS = 1024

/** A chunk has an outline (`Outline.ts`), and then the bytes of its Schema. */
const partsOf = (chunk: Uint8Array) => {
  const reader = new Reader(chunk)
  return { outline: reader.text(), bytes: reader.blob() }
}

/** Throws instead of encoding a value that would read back as another one. A restored node would differ from the others. */
const losslessCodec = <A>(schema: Codec<A>): ByteCodec<A> => {
  const { decode, encode } = uncheckedCodec(schema)
  const { ast } = withoutChecks(schema)
  const isLossy = mayLose(ast)
  return {
    decode: (chunk) => {
      const { bytes, outline } = partsOf(chunk)
      return applyOutline(decode(bytes), JSON.parse(outline) as Outline)
    },
    encode: (value) => {
      const bytes = encode(value)
      const copy = decode(bytes)
      if (isLossy) checkReadBack("state", ast, value, copy)
      const writer = new Writer()
      writer.text(outlineOf(value, copy))
      writer.blob(bytes)
      return writer.done()
    }
  }
}

/** Returns whether a Schema can decode a chunk from a newer, wider Schema without dropping anything. */
export const readsAll = (schema: Codec, chunk: Uint8Array): boolean => {
  try {
    const { decode, encode } = uncheckedCodec(schema)
    const { bytes } = partsOf(chunk)
    // Decoding skips unknown fields. If there were any, encoding the value again gives fewer bytes.
    return encode(decode(bytes)).length >= bytes.length
  } catch {
    return false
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

/**
 * Splits elements into chunks, and encodes each. The size of the elements is not known, so the first chunk has one
 * element. Each further chunk has up to twice as many, within the limits above.
 */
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
