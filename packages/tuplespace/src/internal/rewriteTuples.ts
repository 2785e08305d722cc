/** Rewrites the old tuples of a space for `Migrations.migrate`, and moves their index entries. */
import type { Key } from "@weft/domain/core/keys/Key"
import { format, formatEntry } from "@weft/domain/core/keys/KeyDecode"
import { schemaNumberOf } from "@weft/domain/core/values/ValueCodec"
import type { Item, TxView } from "@weft/domain/unstable"
import { entryValue, setTupleAside } from "@weft/domain/internal"
import { undecodable } from "@weft/domain/internal/errors"
import type { SpaceCells } from "./SpaceCells.ts"
import { classesOf, stampOf } from "./SpaceKeys.ts"

type Tuple = ReadonlyArray<unknown>

/** `Hooks.rewrite` of a tuple space. */
export const rewrite = (cells: SpaceCells<any>, tx: TxView, items: ReadonlyArray<Item>): void => {
  const { base, keys } = cells
  const entriesOf = (tuple: Tuple, key: Key) =>
    classesOf(tuple, cells.masks(tx, tuple.length)).map((each) => keys.entries + each + stampOf(key))
  const writes = base.values.convertAll(items, ({ key, value }) => {
    const next = base.values.reencode(tx, value, key)
    const reading = base.values.readingOf(tx, schemaNumberOf(value.bytes))
    if (reading?.how !== "migrate") return { key, next, removed: [], added: [] }
    const tuple: Tuple = base.values.decodeIgnoringSchema(tx, base.codec!, next, key)
    if (keys.isAside(key)) {
      const aside = cells.entriesFor(tuple, stampOf(key), cells.indexes(tx, tuple.length))
      return { key, next, removed: [], added: [], aside }
    }
    const before = entriesOf(base.values.decodeIgnoringSchema(tx, reading.migrations[0]!.codec, value, key), key)
    const after = entriesOf(tuple, key)
    const removed = before.filter((entry) => !after.includes(entry))
    const added = after.filter((entry) => !before.includes(entry))
    // A leased tuple would come back under the index entries that its cleanup action lists, so these must not change.
    if (key.startsWith(keys.inFlight) && removed.length + added.length > 0) throw leasedTupleError(key)
    return { key, next, removed, added }
  })
  for (const { added, aside, key, next, removed } of writes) {
    if (aside === undefined) tx.set(key, next)
    else setTupleAside(tx, keys.meta, key, next, aside)
    for (const entry of removed) tx.delete(entry)
    for (const entry of added) tx.set(entry, entryValue)
  }
}

const leasedTupleError = (key: Key) =>
  undecodable(
    `The tuple ${formatEntry(key)} is leased, and the migration changes its indexed fields. It is unchanged. Wait until the lease has ended`,
    { key: format(key) }
  )
