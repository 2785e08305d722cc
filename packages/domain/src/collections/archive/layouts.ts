/**
 * Defines how the content of each kind of collection is exported as lines of text, and imported again. Sizes and
 * indexes are not exported. An import computes them, so you can add, change and remove lines.
 */
import * as Schema from "effect/Schema"
import type { Key } from "../../core/keys/Key.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import { decodeFrom, decodePart } from "../../core/keys/KeyDecode.ts"
import { deliveriesOf, failureOf, withDeliveries } from "../../core/values/ValueMetadata.ts"
import { fromCounter, toCounter } from "../../core/values/Value.ts"
import { codecOf, type Collection, presenceMarker } from "../Collection.ts"
import { blockBytes } from "../DBytes.ts"
import type { Description } from "../Description.ts"
import { DocNode } from "../doc/DocNode.ts"
import type { QueueCells } from "../queue/QueueCells.ts"
import { KeyOf } from "../schema/Key.ts"
import { jobLayout } from "./jobLayout.ts"
import { expiryField, withExpiry, expiryOf, type Layout, type Line, onlyKey, stampOf, keysWithin } from "./Layout.ts"
import { topicLayout } from "./topicLayout.ts"

const mapLayout = (base: Collection<any>, key: Schema.Constraint, value: Schema.Constraint): Layout => {
  const keys = new KeyOf<unknown>(key, `map ${JSON.stringify(base.name)}`)
  const schema = Schema.Struct({ key, value, ...expiryField })
  return {
    ranges: [keysWithin(base.items)],
    schemaOf: () => schema,
    read: (tx, { key, value }) => ({
      key: keys.decode(key, base.items.length),
      value: base.decode(tx, value, key),
      ...expiryOf(value)
    }),
    cellOf: ({ key }) => keys.encode(base.items, key),
    write: (tx, { expiresMillis, key, value }) => {
      const cellKey = keys.encode(base.items, key)
      const encoded = base.encode(tx, value, cellKey)
      return () => base.write(tx, cellKey, tx.get(cellKey), encoded, expiresMillis, true)
    }
  }
}

const setLayout = (base: Collection<any>, element: Schema.Constraint): Layout => {
  const keys = new KeyOf<unknown>(element, `set ${JSON.stringify(base.name)}`)
  const schema = Schema.Struct({ value: element, ...expiryField })
  return {
    ranges: [keysWithin(base.items)],
    schemaOf: () => schema,
    read: (_, { key, value }) => ({ value: keys.decode(key, base.items.length), ...expiryOf(value) }),
    cellOf: ({ value }) => keys.encode(base.items, value),
    write: (tx, { expiresMillis, value }) => {
      const cellKey = keys.encode(base.items, value)
      base.registerSchema(tx)
      return () => base.write(tx, cellKey, tx.get(cellKey), presenceMarker, expiresMillis)
    }
  }
}

const refLayout = (base: Collection<any>, value: Schema.Constraint): Layout => {
  const schema = Schema.Struct({ value, ...expiryField })
  return {
    ranges: [onlyKey(base.items)],
    schemaOf: () => schema,
    read: (tx, { key, value }) => ({ value: base.decode(tx, value, key), ...expiryOf(value) }),
    write: (tx, line) => {
      const encoded = base.encode(tx, line["value"], base.items)
      return () => tx.set(base.items, withExpiry(base, tx, encoded, line))
    }
  }
}

const counterLayout = (base: Collection<any>): Layout => {
  const schema = Schema.Struct({ value: Schema.Int })
  return {
    ranges: [onlyKey(base.items)],
    schemaOf: () => schema,
    read: (_, { value }) => ({ value: toCounter(value) ?? 0 }),
    write: (tx, { value }) => {
      base.registerSchema(tx)
      return () => tx.set(base.items, fromCounter(value))
    }
  }
}

const structLayout = (base: Collection<any>, given: Readonly<Record<string, Schema.Constraint>>): Layout => {
  const fields = new Map(
    Object.entries(given).map(([name, value]) => [
      name,
      { codec: codecOf(value), schema: Schema.Struct({ field: Schema.String, value }) }
    ])
  )
  return {
    ranges: [keysWithin(base.items)],
    schemaOf: ({ field }) => fields.get(field)?.schema,
    read: (tx, { key, value }) => {
      const field = decodePart(key, base.items.length).part as string
      return { field, value: base.decodeField(tx, value, key, fields.get(field)?.codec) }
    },
    write: (tx, { field, value }) => {
      const cellKey = base.items + encodePart(field)
      const encoded = base.encode(tx, value, cellKey, fields.get(field)!.codec)
      return () => tx.set(cellKey, encoded)
    }
  }
}

const listLayout = (base: Collection<any>, value: Schema.Constraint): Layout => {
  const end = base.meta + encodePart("end")
  const schema = Schema.Struct({ value })
  return {
    ranges: [keysWithin(base.items)],
    schemaOf: () => schema,
    read: (tx, { key, value }) => ({ value: base.decode(tx, value, key) }),
    write: (tx, { value }, index) => {
      const cellKey = base.items + encodePart(index)
      const encoded = base.encode(tx, value, cellKey)
      return () => {
        tx.set(cellKey, encoded)
        tx.set(end, fromCounter(index + 1))
      }
    }
  }
}

const bytesLayout = (base: Collection<any>): Layout => {
  const size = base.meta + encodePart("size")
  const whole = Schema.Struct({ size: Schema.Int.check(Schema.isGreaterThanOrEqualTo(0)) })
  const block = Schema.Struct({
    offset: Schema.Int.check(Schema.isGreaterThanOrEqualTo(0), Schema.isMultipleOf(blockBytes)),
    bytes: Schema.Uint8Array.check(Schema.makeFilter(({ length }) => length <= blockBytes))
  })
  return {
    ranges: [onlyKey(size), keysWithin(base.items)],
    schemaOf: (line) => ("size" in line ? whole : block),
    read: (tx, { key, value }) =>
      key === size
        ? { size: toCounter(value) ?? 0 }
        : {
            offset: (decodePart(key, base.items.length).part as number) * blockBytes,
            bytes: base.decode(tx, value, key)
          },
    write: (tx, line) => {
      const growTo = (end: number): void => {
        if (end > tx.counter(size)) tx.set(size, fromCounter(end))
      }
      // Emptied bytes have a size of 0, and new ones have none.
      if ("size" in line) {
        base.registerSchema(tx)
        return () => tx.set(size, fromCounter(line["size"]))
      }
      const { bytes, offset } = line
      const cellKey = base.items + encodePart(offset / blockBytes)
      const encoded = base.encode(tx, bytes, cellKey)
      return () => {
        tx.set(cellKey, encoded)
        growTo(offset + bytes.length)
      }
    }
  }
}

/** One line per leaf. The line with an empty path says that the object was changed, so that it has no initial value. */
const docLayout = (base: Collection<any>, value: Schema.Constraint): Layout => {
  const root = new DocNode(value.ast)
  const stored = base.meta + encodePart("stored")
  const path = Schema.Array(Schema.String)
  const whole = Schema.Struct({ path })
  const schemas = new WeakMap<DocNode, Schema.Constraint>()
  const leafAt = (keys: unknown): DocNode | undefined =>
    Array.isArray(keys) ? keys.reduce<DocNode | undefined>((node, key) => node?.child(key), root) : undefined
  return {
    ranges: [onlyKey(stored), keysWithin(base.items)],
    schemaOf: ({ path: keys }) => {
      if (Array.isArray(keys) && keys.length === 0) return whole
      const leaf = leafAt(keys)
      if (leaf?.codec === undefined) return undefined
      const schema = schemas.get(leaf) ?? Schema.Struct({ path, value: leaf.schema })
      schemas.set(leaf, schema)
      return schema
    },
    read: (tx, { key, value }) => {
      if (key === stored) return { path: [] }
      const keys = decodeFrom(key, base.items.length) as ReadonlyArray<string>
      return { path: keys, value: base.decodeField(tx, value, key, leafAt(keys)?.codec) }
    },
    write: (tx, { path: keys, value }) => {
      const cellKey: Key = keys.reduce((above: Key, key: string) => above + encodePart(key), base.items)
      const encoded = keys.length === 0 ? undefined : base.encode(tx, value, cellKey, leafAt(keys)!.codec)
      return () => {
        tx.set(stored, presenceMarker)
        if (encoded !== undefined) tx.set(cellKey, encoded)
      }
    }
  }
}

/** Items that are being processed are due at once, as if their process had ended. */
const queueLayout = (base: Collection<any>, cells: QueueCells, value: Schema.Constraint): Layout => {
  const schema = Schema.Struct({
    value,
    // Lower ones are taken first, also if the queue takes the highest priority first. Only its program knows that.
    order: Schema.optionalKey(Schema.Number),
    dueMillis: Schema.optionalKey(Schema.Number),
    isDead: Schema.optionalKey(Schema.Literal(true)),
    deliveries: Schema.optionalKey(Schema.Int),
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
    read: (tx, { key, value }) => {
      const [order, deliveries, failure] = [cells.storedOrderOf(key), deliveriesOf(value), failureOf(value)]
      return {
        value: base.decode(tx, value, key),
        ...(order === 0 ? {} : { order }),
        ...stateOf(key),
        ...(deliveries === 0 ? {} : { deliveries }),
        ...(failure === undefined ? {} : { failure }),
        ...expiryOf(value)
      }
    },
    write: (tx, line, index) => {
      const { deliveries = 0, dueMillis, failure, isDead, order = 0, value } = line
      const encoded = base.encode(tx, value, base.items)
      const delivered = deliveries === 0 ? encoded : withDeliveries(encoded, deliveries, failure)
      return () => {
        const item = withExpiry(base, tx, delivered, line)
        cells.restore(tx, stampOf(index), item, isDead === true ? "dead" : dueMillis, order)
      }
    }
  }
}

/** The layout of a collection. `value`: the Schema of the values in the file. */
export const layoutOf = ({ base, fields, key, kind, queueCells }: Description, value?: Schema.Constraint): Layout => {
  // Each kind has the Schemas that its `make` requires.
  switch (kind) {
    case "DBytes":
      return bytesLayout(base)
    case "DCounter":
      return counterLayout(base)
    case "DDoc":
      return docLayout(base, value!)
    case "DJobs":
      return jobLayout(base, value!)
    case "DList":
      return listLayout(base, value!)
    case "DMap":
      return mapLayout(base, key!, value!)
    case "DPriorityQueue":
    case "DQueue":
      return queueLayout(base, queueCells!, value!)
    case "DRef":
      return refLayout(base, value!)
    case "DSet":
      return setLayout(base, key!)
    case "DStruct":
      return structLayout(base, fields!)
    case "DTopic":
      return topicLayout(base, value!)
  }
}
