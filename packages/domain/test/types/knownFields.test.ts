/** The compiler runs these tests: each `@ts-expect-error` must have an error, and no other line may. */
import { assert, it } from "@effect/vitest"
import { Effect, Option, Schema } from "effect"
import { type DDoc, DMap, type DRef, Store } from "@weft/domain"

const Address = Schema.Struct({ city: Schema.String, zip: Schema.optionalKey(Schema.String) })
const User = Schema.Struct({
  name: Schema.String,
  role: Schema.Literals(["guest", "admin"]),
  note: Schema.optional(Schema.String),
  home: Address,
  work: Schema.NullOr(Address),
  past: Schema.Array(Address),
  next: Schema.Option(Address),
  byName: Schema.Record(Schema.String, Address),
  point: Schema.Tuple([Schema.Int, Schema.Int]),
  born: Schema.Date,
  extra: Schema.Unknown,
  json: Schema.Json
})
type User = typeof User.Type

const key = Schema.Int
const users = DMap.make("users", { key, value: User })

export const misspelt = (ada: User, ref: DRef.DRef<User>, doc: DDoc.DDoc<User>, isSo: boolean) => [
  // @ts-expect-error misspelt
  users.update(1, (user) => ({ ...user, nmae: "Eve" })),
  // @ts-expect-error misspelt
  users.modify(1, (user) => ({ ...user, nmae: "Eve" })),
  // @ts-expect-error misspelt
  users.modifyAt(1, (found) => Option.map(found, (user) => ({ ...user, nmae: "Eve" }))),
  users.modifyAt(
    1,
    // @ts-expect-error misspelt
    Option.map((user) => ({ ...user, nmae: "Eve" }))
  ),
  // @ts-expect-error misspelt
  users.modifyAt(1, () => (isSo ? Option.some({ ...ada, nmae: "Eve" }) : Option.none())),
  // @ts-expect-error misspelt
  users.getOrSet(1, () => ({ ...ada, ntoe: "new" })),
  // @ts-expect-error misspelt
  users.update(1, (user) => (isSo ? { ...user, nmae: "Eve" } : user)),
  // @ts-expect-error misspelt
  users.update(1, (user) => {
    if (isSo) return user
    return { ...user, nmae: "Eve" }
  }),
  // @ts-expect-error misspelt
  users.update(1, (user) => ({ ...user, ...(isSo && { nmae: "Eve" }) })),
  // @ts-expect-error misspelt
  users.update(1, (user) => ({ ...user, home: { ...user.home, ctiy: "Rome" } })),
  // @ts-expect-error misspelt
  users.update(1, (user) => ({ ...user, work: user.work && { ...user.work, ctiy: "Rome" } })),
  // @ts-expect-error misspelt
  users.update(1, (user) => ({ ...user, past: user.past.map((each) => ({ ...each, ctiy: "Rome" })) })),
  // @ts-expect-error misspelt
  users.update(1, (user) => ({ ...user, past: user.past.map((each) => (isSo ? { ...each, ctiy: "Rome" } : each)) })),
  // @ts-expect-error misspelt
  users.update(1, (user) => ({ ...user, past: [...user.past, { city: "Rome", zpi: "1" }] })),
  // @ts-expect-error misspelt
  users.update(1, (user) => ({ ...user, next: Option.some({ city: "Rome", zpi: "1" }) })),
  // @ts-expect-error misspelt
  users.update(1, (user) => ({ ...user, byName: { ...user.byName, a: { city: "Rome", zpi: "1" } } })),
  // @ts-expect-error misspelt
  users.update(1, (user) => ({ ...user, byName: { ...user.byName, [user.name]: { city: "Rome", zpi: "1" } } })),
  // @ts-expect-error misspelt
  ref.update((user) => ({ ...user, nmae: "Eve" })),
  // @ts-expect-error misspelt
  ref.updateAndGet((user) => ({ ...user, nmae: "Eve" })),
  // @ts-expect-error misspelt
  ref.getAndUpdate((user) => ({ ...user, nmae: "Eve" })),
  // @ts-expect-error misspelt
  ref.modify((user) => [1, { ...user, nmae: "Eve" }]),
  // @ts-expect-error misspelt
  doc.update((user) => ({ ...user, nmae: "Eve" })),
  // @ts-expect-error misspelt
  doc.at("home").update((home) => ({ ...home, ctiy: "Rome" }))
]

type Tags = ReadonlySet<string>

export const emptySets = (map: DMap.DMap<number, Tags>, ref: DRef.DRef<Tags>, doc: DDoc.DDoc<{ tags: Tags }>) => [
  map.getOrSet(1, () => new Set()),
  map.update(1, () => new Set()),
  map.modify(1, () => new Set()),
  ref.update(() => new Set()),
  ref.updateAndGet(() => new Set()),
  ref.getAndUpdate(() => new Set()),
  ref.modify(() => [1, new Set()]),
  doc.at("tags").update(() => new Set())
]

interface Admin extends User {
  readonly level: number
}

export const correct = (admin: Admin, ref: DRef.DRef<User>, form: Partial<User>, field: "name" | "note") => [
  users.update(1, (user) => ({ ...user, role: "admin", note: undefined, work: null, point: [1, 2], past: [] })),
  users.update(1, (user) => ({ ...user, home: { city: "Rome", zip: "1" }, next: Option.none(), born: new Date(0) })),
  users.update(1, (user) => ({ ...user, extra: { any: { thing: 1 } }, json: { any: [{ thing: 1 }] } })),
  users.update(1, (user) => ({ ...user, byName: { ...user.byName, a: user.home, 7: user.home } })),
  users.update(1, (user) => ({ ...user, ...form, [field]: "x" })),
  users.update(1, ({ note: _, ...rest }) => rest),
  users.update(1, () => admin),
  users.update(1, (user): any => user),
  users.update(1, () => assert.fail("never returns")),
  users.modifyAt(1, () => Option.none()),
  users.modifyAt(
    1,
    Option.map((user) => ({ ...user, role: "admin" }))
  ),
  users.modifyAt(
    1,
    Option.filter((user) => user.role === "admin")
  ),
  ref.modify<string>((user) => [user.name, { ...user, role: "guest" }])
]

export const generic = <V, C extends { readonly count: number }>(
  any: DMap.DMap<string, V>,
  counted: DMap.DMap<string, C>,
  boxed: DRef.DRef<{ readonly items: ReadonlyArray<V>; readonly last?: V }>,
  f: (value: V) => V,
  value: V
) => [
  any.update("a", f),
  any.modify("a", () => value),
  any.modifyAt("a", Option.map(f)),
  any.getOrSet("a", () => value),
  counted.update("a", (each) => ({ ...each, count: each.count + 1 })),
  boxed.update(({ items }) => ({ items: [...items, value], last: value }))
]

class Point extends Schema.Class<Point>("Point")({ x: Schema.Int }) {}
interface Tree {
  readonly children: ReadonlyArray<Tree>
}
const Order = Schema.TaggedUnion({ Open: { dueAt: Schema.Int }, Paid: { paidAt: Schema.Int } })

export const others = (
  points: DRef.DRef<Point>,
  tree: DRef.DRef<Tree>,
  flag: DRef.DRef<boolean>,
  object: DRef.DRef<object>,
  counts: DRef.DRef<Record<string, number>>
) => [
  points.update(({ x }) => new Point({ x: x + 1 })),
  tree.update((root) => ({ children: [root, { children: [] }] })),
  // @ts-expect-error misspelt
  tree.update((root) => ({ children: [{ ...root, chlidren: [] }] })),
  flag.update((is) => !is),
  object.update(() => ({ any: { thing: 1 } })),
  counts.update((all) => ({ ...all, tea: 1 }))
]

export const stateMachines = (order: DRef.DRef<typeof Order.Type>, orders: DMap.DMap<number, typeof Order.Type>) => [
  order.modify((old) =>
    old._tag === "Open" ? [true, { _tag: "Paid", paidAt: 1 }] : [false, { _tag: "Open", dueAt: 1 }]
  ) satisfies Effect.Effect<boolean, unknown, Store>,
  // @ts-expect-error misspelt
  order.modify((old) => (old._tag === "Open" ? [true, { ...old, deuAt: 1 }] : [false, { _tag: "Paid", paidAt: 1 }])),
  orders.modifyAt(1, (old) =>
    Option.isSome(old) ? Option.some({ _tag: "Paid", paidAt: 1 }) : Option.some({ _tag: "Open", dueAt: 1 })
  ),
  users.modifyAt(1, (old) => {
    if (Option.isNone(old)) return old
    if (old.value.role === "guest") return Option.some({ ...old.value, role: "admin" })
    return Option.some({ ...old.value, role: "guest" })
  })
]

it.effect("an update may turn a value into another member of its union, which drops the fields of the first", () =>
  Effect.gen(function* () {
    const orders = DMap.make("orders", { key, value: Order })
    yield* orders.set(1, { _tag: "Open", dueAt: 5 })
    yield* orders.update(1, (order) => ({ ...order, _tag: "Paid", paidAt: 7 }))
    assert.deepStrictEqual(yield* orders.values(), [{ _tag: "Paid", paidAt: 7 }])
  }).pipe(Effect.provide(Store.layerMemory))
)
