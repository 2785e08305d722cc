/**
 * Tests that a program gets its own copy of each value that it writes or reads. If it changes the copy in place, later
 * reads do not show that.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import * as DDoc from "../../../src/data/collections/doc/DDoc.ts"
import * as DRef from "../../../src/data/collections/DRef.ts"
import * as DSet from "../../../src/data/collections/DSet.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import { ensure, type Law } from "./concurrentLaws.ts"

const isUnchanged = (read: Uint8Array | undefined): boolean => read?.join() === "1,2,3"

const Nested = Schema.Struct({ name: Schema.String, parts: Schema.Array(Schema.Struct({ data: Schema.Uint8Array })) })

interface Access {
  readonly write: Effect.Effect<unknown, StoreError, Store>
  readonly read: Effect.Effect<Uint8Array | undefined, StoreError, Store>
}

/** Ways to store and read bytes. Each call makes a new handle, as another process would. */
const accessMethods: Readonly<Record<string, (bytes: Uint8Array) => Access>> = {
  "the value of a map": (bytes) => {
    const map = DMap.make("law-copy-map", { key: Schema.String, value: Schema.Uint8Array })
    return { write: map.set("a", bytes), read: Effect.map(map.get("a"), Option.getOrUndefined) }
  },
  "an entry of a map": (bytes) => {
    const map = DMap.make("law-copy-entry", { key: Schema.String, value: Schema.Uint8Array })
    return { write: map.set("a", bytes), read: Effect.map(map.entries(), ([entry]) => entry?.[1]) }
  },
  "a struct in a map": (bytes) => {
    const map = DMap.make("law-copy-nested", { key: Schema.String, value: Nested })
    return {
      write: map.set("a", { name: "a", parts: [{ data: bytes }] }),
      read: Effect.map(map.get("a"), (found) => Option.getOrUndefined(found)?.parts[0]?.data)
    }
  },
  "the key of a map": (bytes) => {
    const map = DMap.make("law-copy-key", { key: Schema.Uint8Array, value: Schema.Int })
    return { write: map.set(bytes, 1), read: Effect.map(map.keys(), ([key]) => key) }
  },
  "an element of a set": (bytes) => {
    const set = DSet.make("law-copy-set", { value: Schema.Uint8Array })
    return { write: set.add(bytes), read: Effect.map(set.values(), ([value]) => value) }
  },
  "a ref": (bytes) => {
    const ref = DRef.make("law-copy-ref", { value: Schema.Uint8Array, initial: new Uint8Array() })
    return { write: ref.set(bytes), read: ref.get }
  },
  "a leaf of a document": (bytes) => {
    const doc = DDoc.make("law-copy-doc", {
      value: Schema.Struct({ data: Schema.Uint8Array }),
      initial: { data: new Uint8Array() }
    })
    return { write: doc.at("data").set(bytes), read: Effect.map(doc.get, ({ data }) => data) }
  },
  "the initial value of a ref": (bytes) => ({
    write: Effect.void,
    read: DRef.make("law-copy-initial", { value: Schema.Uint8Array, initial: Uint8Array.from(bytes) }).get
  }),
  "the initial value of a document": (bytes) => ({
    write: Effect.void,
    read: DDoc.make("law-copy-initial-doc", {
      value: Schema.Struct({ data: Schema.Uint8Array }),
      initial: { data: Uint8Array.from(bytes) }
    }).at("data").get
  }),
  "an item of a queue": (bytes) => {
    const queue = DQueue.make("law-copy-queue", { value: Schema.Uint8Array })
    return { write: queue.offer(bytes), read: Effect.map(queue.peek, Option.getOrUndefined) }
  }
}

export const copyLaws: ReadonlyArray<Law> = [
  {
    name: "values that were written or read are copies: changing them in place changes no later read",
    run: Effect.gen(function* () {
      for (const [what, make] of Object.entries(accessMethods)) {
        const bytes = new Uint8Array([1, 2, 3])
        const writer = make(bytes)
        const otherReader = make(bytes)
        yield* writer.write
        bytes.fill(9)
        for (const { read } of [writer, writer, otherReader, otherReader, writer]) {
          const found = yield* read
          ensure(
            isUnchanged(found),
            `${what} reads ${found?.join()} after bytes that were written or read before were changed`
          )
          found!.fill(9)
        }
      }
    })
  },
  {
    name: "a field can be called __proto__",
    run: Effect.gen(function* () {
      const fields = { ["__proto__"]: Schema.Int, other: Schema.Int }
      const doc = DDoc.make("law-copy-names", { value: Schema.Struct(fields), initial: { ["__proto__"]: 1, other: 2 } })
      yield* doc.at("__proto__").set(3)
      const mapOf = () => DMap.make("law-copy-names-map", { key: Schema.Int, value: Schema.Struct(fields) })
      yield* mapOf().set(1, { ["__proto__"]: 3, other: 2 })
      for (const found of [yield* doc.get, Option.getOrThrow(yield* mapOf().get(1))]) {
        const entries = JSON.stringify(Object.entries(found).sort())
        ensure(entries === '[["__proto__",3],["other",2]]', entries)
      }
    })
  }
]
