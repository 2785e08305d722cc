/** A ref. Its model is a table with the one key 0. */
import { Effect } from "effect"
import { DRef } from "@weft/domain"
import { lifetime, suffix, value } from "./arguments.ts"
import { kind, rowsFor } from "./Kind.ts"
import type { Value } from "./schemas.ts"
import * as Table from "./Table.ts"
import { compareAndSet, getVersioned, keepVersion, withVersion } from "./versions.ts"

const { read, write } = rowsFor<DRef.DRef<Value>, Table.Table>()

const contents = read(
  [],
  (h) => h.get,
  (m) => Table.get(m, 0) ?? ""
)

export const ref = kind<DRef.DRef<Value>, Table.Table>({
  declare: ({ makeValue, name, use, values }) => use(DRef.make(name, { ...values, initial: makeValue("") })),
  empty: {},
  staples: ["DRef.update"],
  changes: (h) => h.changes(),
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
      (m) => getVersioned(m, 0)
    ),
    "DRef.compareAndSet": write(
      [value, lifetime],
      (h, ...args) => withVersion(h, 0, (version) => h.compareAndSet(version, ...args)),
      (m, ...args) => compareAndSet(m, 0, ...args)
    ),
    "DRef.set": write(
      [value, lifetime],
      (h, ...args) => h.set(...args),
      (m, ...args) => Table.set(m, 0, ...args)
    ),
    "DRef.getAndSet": write(
      [value, lifetime],
      (h, ...args) => h.getAndSet(...args),
      (m, ...args) => Table.getAndSet(m, 0, ...args) ?? ""
    ),
    "DRef.update": write(
      [suffix],
      (h, append) => h.update(append),
      (m, suffix) => void Table.append(m, 0, suffix)
    ),
    "DRef.updateAndGet": write(
      [suffix],
      (h, append) => h.updateAndGet(append),
      (m, suffix) => Table.append(m, 0, suffix) + suffix
    ),
    "DRef.getAndUpdate": write(
      [suffix],
      (h, append) => h.getAndUpdate(append),
      (m, suffix) => Table.append(m, 0, suffix)
    ),
    "DRef.modify": write(
      [suffix],
      (h, append) => h.modify((old) => [old, append(old)]),
      (m, suffix) => Table.append(m, 0, suffix)
    ),
    "DRef.reset": write([], (h) => h.reset, Table.clear)
  }
})
