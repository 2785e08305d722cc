/**
 * Tests `DBytes`, a byte string in a store. Random operations run on it and on a plain string with one character per
 * byte, and must give the same results.
 */
import * as Effect from "effect/Effect"
import { fromBytes } from "../../../../src/core/keys/Key.ts"
import * as DBytes from "../../../../src/data/collections/DBytes.ts"
import type { Step, Subject } from "./Subject.ts"

interface Model {
  text: string
}

const resize = (m: Model, size: number): void => void (m.text = m.text.slice(0, size).padEnd(size, "\0"))

const writeAt = (m: Model, at: number, text: string): void => {
  if (text === "") return
  resize(m, Math.max(m.text.length, at + text.length))
  m.text = m.text.slice(0, at) + text + m.text.slice(at + text.length)
}

/** Writes near block boundaries, because `DBytes` stores its contents in blocks. */
export const bytesSubject: Subject<DBytes.DBytes, Model> = {
  name: "DBytes",
  make: () => DBytes.make("bytes"),
  model: () => ({ text: "" }),
  step: (bytes, { text }, random): Step<Model> => {
    const position = random.pick([0, 16 * 1024, 32 * 1024, Math.min(text.length, 50_000)])
    const offset = Math.max(0, position + random.between(-20, 20))
    const length = random.pick([0, 1, 30, 16 * 1024, 17_000])
    const byte = random.between(1, 255)
    const bytesToWrite = new Uint8Array(length).fill(byte)
    const textToWrite = String.fromCharCode(byte).repeat(length)
    switch (random.below(5)) {
      case 0:
        return {
          text: `write ${length} at ${offset}`,
          effect: bytes.write(offset, bytesToWrite),
          model: (m) => writeAt(m, offset, textToWrite)
        }
      case 1:
        return {
          text: `append ${length}`,
          effect: bytes.append(bytesToWrite),
          model: (m) => writeAt(m, m.text.length, textToWrite)
        }
      case 2:
        return { text: `resize to ${offset}`, effect: bytes.resize(offset), model: (m) => resize(m, offset) }
      default:
        return {
          text: `read ${length} at ${offset}`,
          effect: Effect.map(bytes.read({ from: offset, until: offset + length }), fromBytes),
          model: (m) => m.text.slice(offset, offset + length)
        }
    }
  },
  readEverything: (bytes) => ({
    text: "everything",
    effect: Effect.all([Effect.map(bytes.read({ from: undefined, until: undefined }), fromBytes), bytes.size]),
    model: (m) => [m.text, m.text.length]
  })
}
