/** The swarm's model of `DRef` (see `Kind.ts`): a `Table` with the single key 0. */
import { Effect } from "effect"
import { DRef } from "@weft/domain"
import { lifetime, suffix, value, valueOrNull } from "./arguments.ts"
import { kind, type Model, rowsFor } from "./Kind.ts"
import type { Value } from "./schemas.ts"
import * as Table from "./Table.ts"
import { compareAndSet, getVersioned, keepVersion, withVersion } from "./versions.ts"

const { read, write } = rowsFor<DRef.DRef<Value>, Table.Table>()

const initial = "initial"
const needsUniqueValues = true

/** Returns the old value. */
const append = (model: Model<Table.Table>, suffix: string): string => {
  const old = Table.get(model, 0) ?? initial
  Table.replace(model, 0, old + suffix)
  return old
}

const contents = read(
  [],
  (h) => h.get,
  (m) => Table.get(m, 0) ?? initial
)

const refWith = (timeToLive?: number) =>
  kind<DRef.DRef<Value>, Table.Table>({
    timeToLive,
    declare: ({ makeValue, name, use, values }) =>
      use(DRef.make(name, { ...values, initial: makeValue(initial), timeToLive })),
    empty: {},
    staples: ["DRef.update"],
    changes: (h, options) => h.changes(options),
    contentsOf: (copy) => copy[0]?.[1] ?? initial,
    rows: {
      contents,
      "DRef.get": contents,
      "DRef.getVersioned": read(
        [],
        (h) =>
          keepVersion(
            h,
            0,
            Effect.map(h.getVersioned, (found) => (found.version === 0 ? undefined : found))
          ),
        (m) => getVersioned(m, 0),
        { needsUniqueValues }
      ),
      "DRef.compareAndSet": write(
        [value, lifetime],
        (h, ...args) => withVersion(h, 0, (version) => h.compareAndSet(version, ...args)),
        (m, ...args) => compareAndSet(m, 0, ...args),
        { needsUniqueValues }
      ),
      "DRef.set": write(
        [valueOrNull, lifetime],
        (h, ...args) => h.set(...args),
        (m, ...args) => Table.set(m, 0, ...args)
      ),
      "DRef.getAndSet": write(
        [valueOrNull, lifetime],
        (h, ...args) => h.getAndSet(...args),
        (m, ...args) => Table.getAndSet(m, 0, ...args) ?? initial
      ),
      "DRef.update": write(
        [suffix],
        (h, append) => h.update(append),
        (m, suffix) => void append(m, suffix)
      ),
      "DRef.updateAndGet": write(
        [suffix],
        (h, append) => h.updateAndGet(append),
        (m, suffix) => append(m, suffix) + suffix
      ),
      "DRef.getAndUpdate": write(
        [suffix],
        (h, append) => h.getAndUpdate(append),
        (m, suffix) => append(m, suffix)
      ),
      "DRef.modify": write(
        [suffix],
        (h, append) => h.modify((old) => [old, append(old)]),
        (m, suffix) => append(m, suffix)
      ),
      "DRef.reset": write([], (h) => h.reset, Table.clear)
    }
  })

export const ref = refWith()
export const expiringRef = refWith(60)
