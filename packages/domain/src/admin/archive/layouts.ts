/**
 * Defines how the content of each kind of collection is exported as lines of text, and imported again. Sizes and
 * indexes are not exported. An import computes them, so you can add, change and remove lines.
 */
import * as Schema from "effect/Schema"
import { type Key, keysWithin, onlyKey, type Part } from "../../core/keys/Key.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import { decodeFrom, decodePart } from "../../core/keys/KeyDecode.ts"
import { blockBytes, lengthKey } from "../../core/values/blockBytes.ts"
import { jsonOf } from "../../core/values/JsonValue.ts"
import { historyOf, withHistory } from "../../core/values/ValueMetadata.ts"
import { fromCounter, toCounter, Value } from "../../core/values/Value.ts"
import { encodeString, schemaNumberOf } from "../../core/values/ValueCodec.ts"
import { type Collection, presenceMarker } from "../../data/collections/base/Collection.ts"
import { listEndKey } from "../../data/collections/base/Items.ts"
import type { Description } from "../../data/collections/base/Description.ts"
import type { CounterCells, Period } from "../../data/collections/counters/CounterCells.ts"
import { markerKeyOf } from "../../data/collections/doc/DocMigration.ts"
import { isPrefetched } from "../../data/leases/redelivery.ts"
import * as JsonCodec from "../../data/schema/json/JsonCodec.ts"
import type { QueueCells } from "../../data/collections/queue/QueueCells.ts"
import { KeyOf, StampSchema } from "../../data/schema/keys/Key.ts"
import { jobLayout } from "./jobLayout.ts"
import {
  expiryField,
  withLineExpiry,
  expiryFieldOf,
  hasCellOf,
  type Layout,
  type Line,
  stampOf,
  storedValue as value,
  wholeValue
} from "./Layout.ts"
import { topicLayout } from "./topicLayout.ts"

const AnyPart: Schema.Codec<unknown, unknown> = Schema.Union([
  Schema.String,
  Schema.Number,
  Schema.Boolean,
  Schema.Null,
  Schema.BigInt,
  Schema.Uint8Array,
  StampSchema,
  Schema.Array(Schema.suspend(() => AnyPart))
])

/** The JSON of a key. An encoded key includes the types of its parts, so it can be decoded without a Schema. */
export const PartJson = JsonCodec.of(AnyPart)

/** Returns a function that appends a part to a key. It throws `StoreError` if the key would be too long. */
const makeKeyEncoder = (base: Collection<any>): ((part: Part) => Key) => {
  const keys = new KeyOf<Part>(Schema.Any, JSON.stringify(base.name))
  return (part) => keys.encodeOwn(base.items, part)
}

const mapLayout = (base: Collection<any>): Layout => {
  const cellOf = makeKeyEncoder(base)
  const schema = Schema.Struct({ key: PartJson, value, ...expiryField })
  return {
    ranges: [keysWithin(base.items)],
    schemaOf: () => schema,
    pathOf: wholeValue,
    keyOf: ({ key }) => key,
    read: ({ key, value }) => ({ key: decodePart(key, base.items.length).part, value, ...expiryFieldOf(value) }),
    cellOf: ({ key }) => cellOf(key),
    overwrites: hasCellOf(({ key }) => cellOf(key)),
    write: (tx, { expiresMillis, key, value }) => {
      const cellKey = cellOf(key)
      base.write(tx, cellKey, tx.get(cellKey), value, expiresMillis, "import")
    }
  }
}

const setLayout = (base: Collection<any>): Layout => {
  const cellOf = makeKeyEncoder(base)
  const schema = Schema.Struct({ value: PartJson, ...expiryField })
  return {
    ranges: [keysWithin(base.items)],
    schemaOf: () => schema,
    keyOf: ({ value }) => value,
    read: ({ key, value }) => ({ value: decodePart(key, base.items.length).part, ...expiryFieldOf(value) }),
    cellOf: ({ value }) => cellOf(value),
    overwrites: hasCellOf(({ value }) => cellOf(value)),
    write: (tx, { expiresMillis, value }) => {
      const cellKey = cellOf(value)
      base.write(tx, cellKey, tx.get(cellKey), presenceMarker, expiresMillis)
    }
  }
}

const refLayout = (base: Collection<any>): Layout => {
  const schema = Schema.Struct({ value, ...expiryField })
  return {
    ranges: [onlyKey(base.items)],
    schemaOf: () => schema,
    pathOf: wholeValue,
    read: ({ value }) => ({ value, ...expiryFieldOf(value) }),
    overwrites: hasCellOf(() => base.items),
    write: (tx, line) => tx.set(base.items, withLineExpiry(base, tx, line["value"], line))
  }
}

const counterLayout = (base: Collection<any>): Layout => {
  const schema = Schema.Struct({ value: Schema.Int })
  return {
    ranges: [onlyKey(base.items)],
    schemaOf: () => schema,
    read: ({ value }) => ({ value: toCounter(value) ?? 0 }),
    overwrites: hasCellOf(() => base.items),
    write: (tx, { value }) => tx.set(base.items, fromCounter(value))
  }
}

/**
 * A counter that expires has a second line, with its expiry time. These lines come after all counts. Otherwise the
 * eviction of an expired counter could run before its count is imported, and that count would never expire.
 */
const counterByKeyLayout = (cells: CounterCells): Layout => {
  const { base, periods } = cells
  const counterKeyOf = makeKeyEncoder(base)
  const count = Schema.Struct({ key: PartJson, value: Schema.Int })
  const period = Schema.Struct({ key: PartJson, expiresMillis: Schema.Finite })
  return {
    ranges: [keysWithin(base.items), keysWithin(periods)],
    schemaOf: (line) => ("value" in line ? count : period),
    keyOf: ({ key }) => key,
    read: ({ key, value }) =>
      key.startsWith(periods)
        ? { key: decodePart(key, periods.length).part, expiresMillis: (jsonOf(value) as Period).endMillis }
        : { key: decodePart(key, base.items.length).part, value: toCounter(value) ?? 0 },
    cellOf: ({ key }) => cells.counterAt(counterKeyOf(key)).period,
    overwrites: hasCellOf(({ key, value }) => (value === undefined ? undefined : counterKeyOf(key))),
    write: (tx, { expiresMillis, key, value }) => {
      if (value !== undefined) tx.set(counterKeyOf(key), fromCounter(value))
      else cells.setPeriod(tx, cells.counterAt(counterKeyOf(key)), { endMillis: expiresMillis })
    }
  }
}

const listLayout = (base: Collection<any>): Layout => {
  const end = listEndKey(base)
  const schema = Schema.Struct({ value })
  return {
    ranges: [keysWithin(base.items)],
    schemaOf: () => schema,
    pathOf: wholeValue,
    read: ({ value }) => ({ value }),
    overwrites: (tx, _, index) => tx.counter(end) !== index,
    write: (tx, { value }, index) => {
      tx.set(base.items + encodePart(index), value)
      tx.set(end, fromCounter(index + 1))
    }
  }
}

const bytesLayout = (base: Collection<any>): Layout => {
  const size = lengthKey(base.name)
  const whole = Schema.Struct({ size: Schema.Int.check(Schema.isGreaterThanOrEqualTo(0)) })
  const block = Schema.Struct({
    offset: Schema.Int.check(Schema.isGreaterThanOrEqualTo(0), Schema.isMultipleOf(blockBytes)),
    bytes: Schema.Uint8Array.check(Schema.makeFilter(({ length }) => length <= blockBytes))
  })
  const blockAt = (offset: number): Key => base.items + encodePart(offset / blockBytes)
  return {
    ranges: [onlyKey(size), keysWithin(base.items)],
    schemaOf: (line) => ("size" in line ? whole : block),
    read: ({ key, value }) =>
      key === size
        ? { size: toCounter(value) ?? 0 }
        : {
            offset: (decodePart(key, base.items.length).part as number) * blockBytes,
            bytes: base.codec!.decode(value, key)
          },
    overwrites: hasCellOf((line) => ("size" in line ? size : blockAt(line["offset"]))),
    write: (tx, line) => {
      // Even a size of 0 is written. It tells a `DBytes` that was emptied from one that was never written.
      if ("size" in line) return tx.set(size, fromCounter(line["size"]))
      const { bytes, offset, schema } = line
      const cellKey = blockAt(offset)
      tx.set(cellKey, base.codec!.encode(bytes, schema, cellKey))
      if (offset + bytes.length > tx.counter(size)) tx.set(size, fromCounter(offset + bytes.length))
    }
  }
}

/**
 * One line for each leaf of a `DDoc`. A line with an empty path stands for the marker cell (`DocMigration.ts`). That
 * cell says that the object no longer has its initial value, and up to which schema the object is migrated.
 */
const docLayout = (base: Collection<any>): Layout => {
  const marker = markerKeyOf(base)
  const whole = Schema.Struct({ path: Schema.Tuple([]) })
  const leaf = Schema.Struct({ path: Schema.NonEmptyArray(Schema.String), value })
  const pathOf = ({ path }: Line): ReadonlyArray<string> => path
  const leafAt = (path: ReadonlyArray<string>): Key => base.items + path.map((key) => encodePart(key)).join("")
  return {
    ranges: [onlyKey(marker), keysWithin(base.items)],
    schemaOf: ({ path }) => (path?.length === 0 ? whole : leaf),
    pathOf,
    read: ({ key, value }) => {
      if (key === marker)
        return schemaNumberOf(value.bytes) === 0 ? undefined : { path: [], schema: schemaNumberOf(value.bytes) }
      return { path: decodeFrom(key, base.items.length), value }
    },
    overwrites: hasCellOf(({ path }) => leafAt(path)),
    write: (tx, line) => {
      const path = pathOf(line)
      if (path.length === 0) return tx.set(marker, new Value(encodeString("", line["schema"])))
      if (tx.get(marker) === undefined) tx.set(marker, presenceMarker)
      tx.set(leafAt(path), line["value"])
    }
  }
}

/** Items that are in flight are exported as due immediately, as if the process that has taken them had ended. */
const queueLayout = (base: Collection<any>, cells: QueueCells): Layout => {
  const schema = Schema.Struct({
    value,
    // Items with a lower `order` are taken first, even if the queue takes the highest priority first.
    order: Schema.optionalKey(Schema.Number),
    dueMillis: Schema.optionalKey(Schema.Number),
    isDead: Schema.optionalKey(Schema.Literal(true)),
    deliveries: Schema.optionalKey(Schema.Int),
    crashes: Schema.optionalKey(Schema.Natural),
    failure: Schema.optionalKey(Schema.String),
    ...expiryField
  })
  const stateOf = (key: Key): Line => {
    if (key.startsWith(cells.dead)) return { isDead: true }
    if (key.startsWith(cells.inFlight)) return { dueMillis: 0 }
    return key.startsWith(cells.delayed) ? { dueMillis: cells.dueMillis(key) } : {}
  }
  return {
    ranges: [keysWithin(cells.inFlight), keysWithin(cells.delayed), keysWithin(cells.dead), keysWithin(cells.items)],
    schemaOf: () => schema,
    pathOf: wholeValue,
    read: ({ key, value }) => {
      const order = cells.storedOrderOf(key)
      const { crashes, deliveries, error } = historyOf(value)
      const failure = isPrefetched(value) ? undefined : error
      return {
        value,
        ...(order === 0 ? {} : { order }),
        ...stateOf(key),
        ...(deliveries === 0 ? {} : { deliveries }),
        ...(crashes === 0 ? {} : { crashes }),
        ...(failure === undefined ? {} : { failure }),
        ...expiryFieldOf(value)
      }
    },
    write: (tx, line, index) => {
      const { crashes = 0, deliveries = 0, dueMillis, failure, isDead, order = 0, value } = line
      const history = { deliveries, crashes, interruptions: 0, error: failure }
      const item = withLineExpiry(base, tx, deliveries === 0 ? value : withHistory(value, history), line)
      cells.restore(tx, stampOf(index), item, isDead === true ? "dead" : dueMillis, order)
    }
  }
}

/** The layout of a collection. */
export const layoutOf = ({ base, counterCells, kind, queueCells }: Description): Layout => {
  switch (kind) {
    case "DBytes":
      return bytesLayout(base)
    case "DCounter":
      return counterLayout(base)
    case "DCounterByKey":
      return counterByKeyLayout(counterCells!)
    case "DDoc":
      return docLayout(base)
    case "DJobs":
      return jobLayout(base)
    case "DList":
      return listLayout(base)
    case "DMap":
      return mapLayout(base)
    case "DPriorityQueue":
    case "DQueue":
      return queueLayout(base, queueCells!)
    case "DRef":
      return refLayout(base)
    case "DSet":
      return setLayout(base)
    case "DTopic":
      return topicLayout(base)
  }
}
