/** A sequence of bytes. The model keeps only those that are not zero. */
import { Effect } from "effect"
import { DBytes } from "@weft/domain"
import { type Argument, plain } from "./arguments.ts"
import { kind, type Model, rowsFor } from "./Kind.ts"

interface Sparse {
  size: number
  readonly at: Record<number, number>
}

const { read, write } = rowsFor<DBytes.DBytes, Sparse>()

/** Near the borders of blocks. */
const offset = plain((dice) => dice.pick([0, 16_382, 32_766]) + dice.below(4))

const someBytes: Argument<Array<number>, Uint8Array> = {
  draw: (dice) => dice.times(1, 3, () => dice.between(128, 255)),
  pass: (bytes) => Uint8Array.from(bytes)
}

const toSparse = (bytes: Uint8Array): Sparse => {
  const at: Sparse["at"] = {}
  for (let i = 0; i < bytes.length; i++) if (bytes[i] !== 0) at[i] = bytes[i]!
  return { size: bytes.length, at }
}

const writeAt = ({ data }: Model<Sparse>, offset: number, bytes: ReadonlyArray<number>) => {
  for (const [i, byte] of bytes.entries()) data.at[offset + i] = byte
  data.size = Math.max(data.size, offset + bytes.length)
}

export const bytes = kind<DBytes.DBytes, Sparse>({
  declare: ({ name, use }) => use(DBytes.make(name)),
  empty: { size: 0, at: {} },
  staples: ["DBytes.write"],
  rows: {
    contents: read(
      [],
      (h) => Effect.map(h.read(), toSparse),
      ({ data }) => data
    ),
    "DBytes.read": read(
      [offset],
      (h, from) => Effect.map(h.read({ from, until: from + 3 }), (bytes) => [...bytes]),
      ({ data }, from) => [from, from + 1, from + 2].filter((i) => i < data.size).map((i) => data.at[i] ?? 0)
    ),
    "DBytes.size": read(
      [],
      (h) => h.size,
      ({ data }) => data.size
    ),
    "DBytes.write": write([offset, someBytes], (h, ...args) => h.write(...args), writeAt),
    "DBytes.append": write(
      [someBytes],
      (h, bytes) => h.append(bytes),
      (m, bytes) => writeAt(m, m.data.size, bytes)
    ),
    "DBytes.resize": write(
      [offset],
      (h, size) => h.resize(size),
      (m, size) => {
        m.data = { size, at: Object.fromEntries(Object.entries(m.data.at).filter(([i]) => Number(i) < size)) }
      }
    )
  }
})
