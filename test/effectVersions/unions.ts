/**
 * Unions whose tag is declared after a field, and which also have a member without a tag. One member converts that
 * field by a function that throws on the other member's text.
 */
import { Option, Schema, SchemaGetter } from "effect"

const Digits = Schema.String.pipe(
  Schema.decodeTo(Schema.BigInt, { decode: SchemaGetter.transform(BigInt), encode: SchemaGetter.transform(String) })
)
const Account = Schema.Struct({ id: Digits, type: Schema.Literal("account") })
const Guest = Schema.Struct({ id: Schema.String, type: Schema.Literal("guest") })
const Owner = Schema.NullOr(Schema.Union([Account, Guest]))

class Member extends Schema.Class<Member>("Member")(Account.fields) {}
class Visitor extends Schema.Class<Visitor>("Visitor")(Guest.fields) {}
class Cart extends Schema.Class<Cart>("Cart")({ owner: Owner }) {}

interface Tree {
  readonly owner: typeof Owner.Type
  readonly children: ReadonlyArray<Tree>
}
const Tree: Schema.Codec<Tree, unknown> = Schema.Struct({
  owner: Owner,
  children: Schema.Array(Schema.suspend(() => Tree))
})

export interface Sample {
  readonly schema: Schema.Codec<unknown, unknown>
  readonly value: unknown
}

const sample = <A>(schema: Schema.Codec<A, unknown>, value: NoInfer<A>): Sample => ({ schema, value })

const guest = { id: "ada", type: "guest" } as const
const account = { id: 7n, type: "account" } as const

export const unions = {
  nullable: sample(Owner, guest),
  optional: sample(Schema.Struct({ owner: Schema.optional(Schema.Union([Account, Guest])) }), { owner: guest }),
  "beside a string": sample(Schema.Union([Account, Guest, Schema.String]), guest),
  "in an array": sample(Schema.Array(Owner), [guest, null, account]),
  "in a record": sample(Schema.Record(Schema.String, Owner), { guest, account }),
  "in an option": sample(Schema.Option(Owner), Option.some(guest)),
  "in a map": sample(Schema.ReadonlyMap(Schema.String, Owner), new Map([["a", guest]])),
  "in a class": sample(Cart, new Cart({ owner: guest })),
  "of classes": sample(Schema.NullOr(Schema.Union([Member, Visitor])), new Visitor(guest)),
  suspended: sample(Schema.NullOr(Schema.suspend(() => Schema.Union([Account, Guest]))), guest),
  recursive: sample(Tree, { owner: account, children: [{ owner: guest, children: [] }] })
}
