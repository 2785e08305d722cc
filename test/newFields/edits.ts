/** The rows of `ordinaryEdits.test.ts`: edits that applications make within one value, and what becomes of each. */
import { Chunk, HashMap, HashSet, Option, Schema, SchemaGetter } from "effect"

/**
 * - `right`: the value is what the new release would have made of it.
 * - `refused`: the write has failed, and nothing has changed.
 * - `lost`: the write has succeeded, but an item lacks its new field.
 * - `needs a migration`: the old release does not accept the new Schema at all.
 */
export type Outcome = "right" | "refused" | "lost" | "needs a migration"

/** The new release adds a field to each item. */
export interface Item {
  readonly id: string
  readonly quantity: number
}

/** Makes an item of the release that runs the edit. */
export type Make = (id: string, quantity?: number) => Item

export type AnySchema = Schema.Codec<any, any>

/** The fields of a value that contain items, and their contents before the edit. */
interface Layout<A> {
  readonly fields: (item: AnySchema) => Readonly<Record<keyof A, AnySchema>>
  readonly start: (make: Make) => A
}

interface Rule {
  /** The outcome with local handles, and in a typed client of a new server. */
  readonly local: Outcome
  readonly typed: Outcome
  /** The outcomes that differ if the new field has a default, and if all items have only that default. */
  readonly withDefault?: Partial<Rule>
  readonly withOnlyDefault?: Partial<Rule>
  /** For a loss: words of the row in the guide that announces it. */
  readonly inGuide?: string
}

export interface Edit extends Layout<any>, Rule {
  readonly name: string
  /** Returns the fields that change. */
  readonly apply: (value: any, make: Make) => object
}

const right: Rule = { local: "right", typed: "right" }
/** A server knows the default, so it notices that nothing is lost. */
const refused: Rule = { local: "refused", typed: "refused", withOnlyDefault: { typed: "right" } }
/** The item replaces another one, whose field is as good as its own if both have the default. */
const refusedUnlessEqual: Rule = { ...refused, withOnlyDefault: right }
const lost = (inGuide: string): Rule => ({ local: "lost", typed: "lost", withOnlyDefault: right, inGuide })

const editOf =
  <A>(layout: Layout<A>) =>
  (name: string, rule: Rule, apply: (value: A, make: Make) => Partial<A>): Edit => ({ ...layout, ...rule, name, apply })

/** For a value whose items are all in one container. */
const inContainer =
  <A>(kind: string, schemaOf: (item: AnySchema) => AnySchema, start: (make: Make) => A) =>
  (name: string, rule: Rule, apply: (container: A, make: Make) => A): Edit =>
    editOf({ fields: (item) => ({ container: schemaOf(item) }), start: (make) => ({ container: start(make) }) })(
      `${kind}: ${name}`,
      rule,
      ({ container }, make) => ({ container: apply(container, make) })
    )

/** Like a spread, but an instance keeps its class. */
const changed = (item: Item, changes: Partial<Item>): Item =>
  Schema.isSchema(item.constructor) ? new (item.constructor as any)({ ...item, ...changes }) : { ...item, ...changes }

const edited = (item: Item) => changed(item, { quantity: 7 })
const three = (make: Make) => [make("a", 1), make("b", 2), make("c", 3)]
const entries = (make: Make) => three(make).map((item) => [item.id, item] as const)
const isNotA = ({ id }: Item) => id !== "a"

const array = inContainer("array", Schema.Array, three)

const inArrays = [
  array("edit beside it", right, (all) => all),
  array("append", right, (all, make) => [...all, make("d")]),
  array("prepend", right, (all, make) => [make("d"), ...all]),
  array("insert in the middle", right, (all, make) => all.toSpliced(1, 0, make("d"))),
  array("filter", right, (all) => all.filter(({ id }) => id !== "b")),
  array("sort", right, (all) => all.toSorted((a, b) => b.quantity - a.quantity)),
  array("move to the front", right, ([a, b, c]) => [c!, a!, b!]),
  array("clear", right, () => []),
  array("append, and keep the last three", refused, (all, make) => [...all, make("d")].slice(-3)),
  array("prepend, and keep the first three", refused, (all, make) => [make("d"), ...all].slice(0, 3)),
  array("replace an element by a new one", refused, (all, make) => all.with(1, make("d"))),
  array("edit an element", refused, (all) => all.with(1, edited(all[1]!))),
  array("edit all", refused, (all) => all.map((item) => changed(item, { quantity: item.quantity * 10 }))),
  array("remove one, and renumber", refused, (all) =>
    all.slice(1).map((item, i) => changed(item, { quantity: i + 1 }))
  ),
  array("repeat an element", refused, (all) => [...all, all[0]!]),
  array("duplicate an element under a new id", lost("a changed copy within the same value"), (all) => [
    ...all,
    changed(all[0]!, { id: "copy of a" })
  ])
]

const record = inContainer(
  "record",
  (item) => Schema.Record(Schema.String, item),
  (make) => Object.fromEntries(entries(make))
)

const inRecords = [
  record("add", right, (all, make) => ({ ...all, d: make("d") })),
  record("remove", right, ({ b: _, ...rest }) => rest),
  record("edit", right, (all) => ({ ...all, b: edited(all["b"]!) })),
  record("rename an entry", refused, ({ a, ...rest }) => ({ ...rest, renamed: a! }))
]

const twoArrays = editOf({
  fields: (item) => ({ todo: Schema.Array(item), done: Schema.Array(item) }),
  start: (make) => ({ todo: three(make), done: [make("z")] })
})
const namedColumns = inContainer(
  "record of arrays",
  (item) => Schema.Record(Schema.String, Schema.Array(item)),
  (make) => ({ todo: three(make), done: [] as Array<Item> })
)
const columns = inContainer(
  "array of arrays",
  (item) => Schema.Array(Schema.Array(item)),
  (make) => [three(make), []]
)
const oneAndOthers = editOf({
  fields: (item) => ({ current: item, others: Schema.Array(item) }),
  start: (make) => ({ current: make("z"), others: three(make) })
})
const liveAndDraft = editOf<{ live: Item; draft: Item | null }>({
  fields: (item) => ({ live: item, draft: Schema.NullOr(item) }),
  start: (make) => ({ live: make("a"), draft: make("b") })
})
const twoFields = editOf({
  fields: (item) => ({ from: item, to: item }),
  start: (make) => ({ from: make("a"), to: make("b") })
})
const withPin = editOf({
  fields: (item) => ({ pinned: Schema.Option(item), all: Schema.Array(item) }),
  start: (make) => ({ pinned: Option.none<Item>(), all: three(make) })
})

const moves = [
  twoArrays("move: to another array", refused, ({ done, todo }) => ({
    todo: todo.slice(1),
    done: [...done, todo[0]!]
  })),
  namedColumns("move to another column", refused, ({ todo }) => ({ todo: todo.slice(1), done: [todo[0]!] })),
  columns("move to another column", refused, ([todo]) => [todo!.slice(1), [todo![0]!]]),
  oneAndOthers("move: the next of a playlist", refusedUnlessEqual, ({ others }) => ({
    current: others[0]!,
    others: others.slice(1)
  })),
  oneAndOthers("move: the current one into a history", refused, ({ current, others }, make) => ({
    current: make("d"),
    others: [...others, current]
  })),
  oneAndOthers("move: choose a saved address", refusedUnlessEqual, ({ others }) => ({ current: others[1]! })),
  liveAndDraft("move: publish a draft", refusedUnlessEqual, ({ draft }) => ({ live: draft!, draft: null })),
  twoFields("move: swap two fields", refusedUnlessEqual, ({ from, to }) => ({ from: to, to: from })),
  withPin("move: pin an element", refused, ({ all }) => ({ pinned: Option.some(all[0]!) }))
]

const one = (make: Make) => make("a")
const struct = inContainer("struct", (item) => item, one)
const nullable = inContainer("NullOr", Schema.NullOr, one)
const option = inContainer("Option", Schema.Option, (make) => Option.some(one(make)))
const payment = inContainer<{ _tag: string; item: Item; iban?: string }>(
  "union",
  (item) =>
    Schema.Union([Schema.TaggedStruct("Card", { item }), Schema.TaggedStruct("Sepa", { item, iban: Schema.String })]),
  (make) => ({ _tag: "Card", item: one(make) })
)

const inStructs = [
  struct("edit", right, edited),
  nullable("edit", right, edited),
  option("edit", right, Option.map(edited)),
  option("set to None", right, () => Option.none()),
  payment("edit", right, (card) => ({ ...card, item: edited(card.item) })),
  payment("change to another member", right, (card) => ({ ...card, _tag: "Sepa", iban: "DE89" }))
]

const tuple = inContainer(
  "Tuple",
  (item) => Schema.Tuple([item, item]),
  (make) => [make("a"), make("b")]
)
const map = inContainer(
  "Map",
  (item) => Schema.ReadonlyMap(Schema.String, item),
  (make) => new Map(entries(make))
)
const hashMap = inContainer(
  "HashMap",
  (item) => Schema.HashMap(Schema.String, item),
  (make) => HashMap.fromIterable(entries(make))
)
const chunk = inContainer("Chunk", Schema.Chunk, (make) => Chunk.fromIterable(three(make)))
const set = inContainer("Set", Schema.ReadonlySet, (make) => new Set(three(make)))
const hashSet = inContainer("HashSet", Schema.HashSet, (make) => HashSet.fromIterable(three(make)))

const inOtherContainers = [
  tuple("edit an element", refused, ([a, b]) => [edited(a!), b!]),
  map("add", refused, (all, make) => new Map(all).set("d", make("d"))),
  map("delete", refused, (all) => new Map([...all].filter(([id]) => id !== "b"))),
  map("edit", refused, (all) => new Map(all).set("b", edited(all.get("b")!))),
  hashMap("add", refused, (all, make) => HashMap.set(all, "d", make("d"))),
  chunk("append", refused, (all, make) => Chunk.append(all, make("d"))),
  set("add", refused, (all, make) => new Set([...all, make("d")])),
  hashSet("remove", refused, HashSet.filter(isNotA))
]

/** An array that decodes to another container, or to another order. */
const arrayAs =
  <A>(target: (item: AnySchema) => AnySchema, decode: (all: Array<Item>) => A, encode: (container: A) => Array<Item>) =>
  (item: AnySchema): AnySchema =>
    (Schema.Array(item) as AnySchema).pipe(
      Schema.decodeTo(target(Schema.toType(item)), {
        decode: SchemaGetter.transform(decode),
        encode: SchemaGetter.transform(encode)
      })
    )

const sortedArray = inContainer(
  "array that is sorted when read",
  arrayAs(
    Schema.Array,
    (all) => all.toSorted((a, b) => a.id.localeCompare(b.id)),
    (all) => all
  ),
  (make) => three(make).toReversed()
)
const arrayAsSet = inContainer(
  "array that decodes to a HashSet",
  arrayAs(Schema.HashSet, HashSet.fromIterable, (all) => [...all]),
  (make) => HashSet.fromIterable(["a", "b", "c", "d", "e", "f"].map((id) => make(id)))
)
const arrayAsRecord = inContainer(
  "array that decodes to a record",
  arrayAs(
    (item) => Schema.Record(Schema.String, item),
    (all) => Object.fromEntries(all.map((item) => [item.id, item])),
    Object.values
  ),
  (make) => Object.fromEntries(entries(make))
)

/** A field with a default changes what such a transformation decodes to. */
const withDefault: Partial<Rule> = { local: "needs a migration" }

const inTransformedArrays = [
  sortedArray("filter", { local: "refused", typed: "right", withDefault }, (all) => all.filter(isNotA)),
  arrayAsSet("remove", { local: "refused", typed: "refused", withDefault }, HashSet.filter(isNotA)),
  arrayAsRecord("remove", { ...right, withDefault }, ({ a: _, ...rest }) => rest)
]

export const edits: ReadonlyArray<Edit> = [
  ...inArrays,
  ...inRecords,
  ...moves,
  ...inStructs,
  ...inOtherContainers,
  ...inTransformedArrays
]
