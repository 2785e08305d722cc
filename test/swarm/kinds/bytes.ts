/** The swarm's model of `DBytes` (see `Kind.ts`). It stores only the bytes that are not zero. */
import { Effect } from "effect"
import { DBytes } from "@weft/domain"
import { someOf } from "../../ownWrites/subject.ts"
import { type Argument, plain } from "./arguments.ts"
import { overwrite } from "./details.ts"
import { kind, type Model, rowsFor } from "./Kind.ts"

interface Sparse {
  size: number
  readonly at: Record<number, number>
}

const { read, write } = rowsFor<DBytes.DBytes, Sparse>()

/** Offsets near the boundaries of blocks. */
const offset = plain((dice) => dice.pick([0, 16_382, 32_766]) + dice.below(4))
const range = plain((dice) => someOf(dice, { from: offset.draw(dice), until: offset.draw(dice) }, 0.8))

/** A few bytes, or about a block of zeros between two others. */
const someBytes: Argument<Sparse, Uint8Array> = {
  draw: (dice) => {
    const size = dice.below(4) + dice.pick([0, 1, 1, 1, 16_382])
    const filled = [0, 1, size - 1].filter((i) => i >= 0 && i < size)
    return { size, at: Object.fromEntries(filled.map((i) => [i, dice.pick([0, 1, 1, 1]) * dice.between(128, 255)])) }
  },
  pass: ({ at, size }) => Object.assign(new Uint8Array(size), at)
}

const toSparse = (bytes: Uint8Array): Sparse => {
  const at: Sparse["at"] = {}
  for (let i = 0; i < bytes.length; i++) if (bytes[i] !== 0) at[i] = bytes[i]!
  overwrite(bytes)
  return { size: bytes.length, at }
}

const writeAt = ({ data }: Model<Sparse>, offset: number, { at, size }: Sparse) => {
  for (const i of Object.keys(data.at).map(Number)) if (i >= offset && i < offset + size) delete data.at[i]
  for (const [i, byte] of Object.entries(at)) if (byte !== 0) data.at[offset + Number(i)] = byte
  if (size > 0) data.size = Math.max(data.size, offset + size)
}

const slice = ({ at, size }: Sparse, from = 0, until = size): Sparse => ({
  size: Math.max(0, Math.min(size, until) - from),
  at: Object.fromEntries(
    Object.entries(at).flatMap(([i, byte]) =>
      Number(i) >= from && Number(i) < until ? [[Number(i) - from, byte]] : []
    )
  )
})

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
      [range],
      (h, range) => Effect.map(h.read(range), toSparse),
      ({ data }, { from, until }) => slice(data, from, until)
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
      (m, size) => void (m.data = { ...slice(m.data, 0, size), size })
    )
  }
})
