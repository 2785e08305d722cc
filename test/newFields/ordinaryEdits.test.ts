/**
 * What becomes of a new field when an old release edits within one value (`edits.ts`)? The oracle applies the same edit
 * to the whole value, as the new release would. No outcome allows a wrong known field, or the field of another item.
 */
import { Effect, Hash, HashMap, HashSet, Layer, Logger, Option, Predicate, Result, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { DDoc, DMap, DRef, Store, type StoreError, Tx } from "@weft/domain"
import { Client, Collections, ServerFunction } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"
import { portOf } from "../../packages/server/test/support/endUsers.ts"
import { type AnySchema, type Edit, edits, type Make, type Outcome } from "./edits.ts"

/** How the new release declares the field `x`, and whether its items have a value of their own there. */
interface NewField {
  readonly name: string
  readonly hasDefault?: boolean
  readonly isUnused?: boolean
  readonly isInClass?: boolean
}

const newFields: ReadonlyArray<NewField> = [
  { name: "an optional field" },
  { name: "a field with a default", hasDefault: true },
  { name: "a field that has only its default", hasDefault: true, isUnused: true },
  { name: "an optional field of a class", isInClass: true }
]

const itemsOf = ({ hasDefault, isInClass }: NewField, isNew: boolean) => {
  const x = hasDefault
    ? Schema.String.pipe(Schema.withDecodingDefaultKey(Effect.succeed("default")))
    : Schema.optionalKey(Schema.String)
  const fields = { id: Schema.String, quantity: Schema.Int, ...(isNew && { x }) }
  class Item extends Schema.Class<Item>("Item")(fields) {
    /** Effect's own hash of an instance differs in each process, and with it the order of a `HashSet`. */
    [Hash.symbol]() {
      return Hash.hash(Object.fromEntries(Object.entries(this)))
    }
  }
  // The cast is right: no field needs a service.
  const schema = (isInClass ? Item : Schema.Struct(fields)) as unknown as AnySchema
  const make: Make = (id, quantity = 1) => schema.make({ id, quantity, ...(isNew && hasDefault && { x: "default" }) })
  const makeUsed: Make = (id, quantity = 1) => schema.make({ id, quantity, x: `of ${id}` })
  return { schema, make, makeUsed }
}

/** Each edit also counts up `revision`, so that it changes the value. */
const releaseOf = (edit: Edit, name: string, { make, schema }: ReturnType<typeof itemsOf>) => {
  const value: AnySchema = Schema.Struct({ revision: Schema.Int, ...edit.fields(schema) })
  const initial = { revision: 0, ...edit.start(make) }
  return {
    map: DMap.make(`map ${name}`, { key: Schema.String, value }),
    ref: DRef.make(`ref ${name}`, { value, initial }),
    doc: DDoc.make(`doc ${name}`, { value, initial }),
    update: (before: any) => ({ ...before, ...edit.apply(before, make), revision: before.revision + 1 })
  }
}

type Release = ReturnType<typeof releaseOf>
type Program<A = unknown> = Effect.Effect<A, any, any>

/** A way in which the old release writes. `isTyped` says that it is a typed client of a new server. */
interface Way {
  readonly name: string
  readonly kind: "map" | "ref" | "doc"
  readonly isTyped?: boolean
  readonly write: (old: Release) => Program
}

const updateMap = ({ map, update }: Release) => map.update("k", update)
const updateDoc = ({ doc, update }: Release) => doc.update(update)
const getEntry = ({ map }: Release) => Effect.map(map.get("k"), Option.getOrThrow)

const ways: ReadonlyArray<Way> = [
  { name: "a map's update", kind: "map", write: updateMap },
  {
    name: "get and set in a transaction",
    kind: "map",
    write: (old) => Tx.transact(Effect.flatMap(getEntry(old), (value) => old.map.set("k", old.update(value))))
  },
  { name: "a ref's update", kind: "ref", write: ({ ref, update }) => ref.update(update) },
  { name: "a document's update", kind: "doc", write: updateDoc },
  { name: "a typed client's update of a map", kind: "map", isTyped: true, write: updateMap },
  { name: "a typed client's update of a document", kind: "doc", isTyped: true, write: updateDoc },
  {
    name: "a server function",
    kind: "map",
    write: (old) =>
      ServerFunction.make("edit", { payload: {}, error: DMap.KeyNotFound, run: () => Effect.asVoid(updateMap(old)) })(
        {}
      )
  }
]

/** Returns the contents of a value as text. A field with its default counts as absent. */
const textOf = (root: unknown, fields: "all" | "known" = "all"): string => {
  const isShown = ([name, field]: [string, unknown]) => name !== "x" || (fields === "all" && field !== "default")
  const show = (value: unknown): string => {
    if (!Predicate.isObjectKeyword(value)) return JSON.stringify(value)
    if (HashSet.isHashSet(value) || HashMap.isHashMap(value)) return `[${Array.from(value, show).toSorted().join()}]`
    if (Option.isOption(value)) return show(Option.toArray(value))
    if (Predicate.isIterable(value)) return `[${Array.from(value, show).join()}]`
    const shown = Object.entries(value).filter(isShown)
    return `{${shown
      .map(([name, field]) => `${name}:${show(field)}`)
      .toSorted()
      .join()}}`
  }
  return show(root)
}

/** Whether an item has the field of another. In the text of an item, `x` follows its `id` and `quantity`. */
const hasForeignField = (text: string) =>
  [...text.matchAll(/id:"(\w)",quantity:\d+,x:"of (\w)"/g)].some(([, id, owner]) => id !== owner)

/** Returns an `Outcome`, or else says what has gone wrong. */
const outcomeOf = Effect.fnUntraced(function* ({ kind, write }: Way, old: Release, next: Release, start: object) {
  const read: Program = kind === "map" ? getEntry(next) : next[kind].get
  yield* kind === "map" ? next.map.set("k", start) : next[kind].set(start)
  const before = yield* read
  const written: Result.Result<unknown, StoreError> = yield* Effect.result(write(old))
  const [after, expected] = [yield* read, next.update(before)]
  if (Result.isFailure(written)) {
    const { message, reason } = written.failure
    if (textOf(after) !== textOf(before)) return `failed, but left ${textOf(after)}`
    if (reason._tag === "SchemaMismatch") return "needs a migration"
    return reason._tag === "Undecodable" ? "refused" : message
  }
  if (textOf(after) === textOf(expected)) return "right"
  const isLost = textOf(after, "known") === textOf(expected, "known") && !hasForeignField(textOf(after))
  return isLost ? "lost" : `left ${textOf(after)}`
})

const expectedOf = (edit: Edit, { hasDefault, isUnused }: NewField, { isTyped }: Way): Outcome => {
  const rule = { ...edit, ...(hasDefault && edit.withDefault), ...(isUnused && edit.withOnlyDefault) }
  return isTyped ? rule.typed : rule.local
}

type Cell = { readonly old: Release; readonly next: Release }

/** One server of the new release serves all cells to one client. Returns the old release with that client's handles. */
const connect = Effect.fnUntraced(function* (cells: ReadonlyArray<Cell>, kind: Way["kind"]) {
  const apiOf = (release: keyof Cell): {} => Object.fromEntries(cells.map((cell, i) => [`c${i}`, cell[release][kind]]))
  const server = yield* Layer.build(StoreServer.layerWith(apiOf("next"), { port: 0 }))
  const client = yield* Layer.build(Client.layer(apiOf("old"), `weft://127.0.0.1:${portOf(server)}`))
  const remote: Readonly<Record<string, unknown>> = Collections.remote(apiOf("old"))
  return { client, releases: cells.map(({ old }, i): Release => ({ ...old, [kind]: remote[`c${i}`] })) }
})

describe.for(newFields)("after a release has added $name", (field) => {
  const [oldItems, newItems] = [itemsOf(field, false), itemsOf(field, true)]
  const cells = edits.map((edit, i) => ({
    old: releaseOf(edit, `${i}`, oldItems),
    next: releaseOf(edit, `${i}`, newItems),
    start: { revision: 1, ...edit.start(field.isUnused ? newItems.make : newItems.makeUsed) }
  }))

  it.for(ways)("each edit has its outcome in $name", async (way) => {
    const program: Program<ReadonlyArray<string>> = Effect.gen(function* () {
      const typed = way.isTyped ? yield* connect(cells, way.kind) : undefined
      const all = Effect.forEach(cells, ({ next, old, start }, i) =>
        outcomeOf(way, typed?.releases[i] ?? old, next, start)
      )
      return yield* typed === undefined ? all : Effect.provideContext(all, typed.client)
    })
    const inStore = Effect.provide(Effect.scoped(program), [Store.layerMemory, Logger.layer([])])
    // The store and the client are all that the edits need.
    const outcomes = await Effect.runPromise(inStore as Effect.Effect<ReadonlyArray<string>>)
    expect(edits.map(({ name }, i) => `${name}: ${outcomes[i]}`)).toEqual(
      edits.map((edit) => `${edit.name}: ${expectedOf(edit, field, way)}`)
    )
  })
})

it("refusals leave at least 570 edits right", () => {
  const outcomes = edits.flatMap((edit) =>
    newFields.flatMap((field) => ways.map((way) => expectedOf(edit, field, way)))
  )
  expect(outcomes.filter((outcome) => outcome === "right").length).toBeGreaterThanOrEqual(570)
})
