/**
 * The swarm's model (see `Kind.ts`) of a `DDoc` with two levels. Its field names are digits, so that JSON orders them
 * alike in Weft and in the model.
 */
import { Effect, Record, Schema } from "effect"
import { DDoc } from "@weft/domain"
import { type Argument, field, oneOf, suffix } from "./arguments.ts"
import { fails, kind, type Model, rowsFor } from "./Kind.ts"
import type { Value } from "./schemas.ts"

type Tree<Leaf> = Record<string, Record<string, Leaf>>

const { read, write } = rowsFor<DDoc.DDoc<Tree<Value>>, Tree<string>>()

const name = oneOf("0", "0", "1", "2")

const recordOf = <A, B>(item: Argument<A, B>): Argument<Record<string, A>, Record<string, B>> => ({
  draw: (dice) => Object.fromEntries(dice.subset(["0", "1"], 0.6).map((name) => [name, item.draw(dice)])),
  pass: (record, schemas) => Record.map(record, (each) => item.pass(each, schemas))
})

const fieldSuffix: typeof suffix = {
  ...suffix,
  pass: (text, schemas) => suffix.pass(text, { ...schemas, makeValue: schemas.makeField })
}

const removeLeaf = ({ data }: Model<Tree<string>>, part: string, leaf: string) =>
  data[part] === undefined ? fails("InvalidInput") : void delete data[part][leaf]

/** Removes the leaves of a part one by one, and returns what is left. */
const emptyPart = Effect.fnUntraced(function* (h: DDoc.DDoc<Tree<Value>>, name: string, how: "set" | "update") {
  const part = h.at(name)
  for (const leaf of Object.keys((yield* part.get) ?? {}))
    yield* how === "set" ? part.at(leaf).set(undefined) : part.at(leaf).update(() => undefined)
  return yield* part.get
})

export const document = kind<DDoc.DDoc<Tree<Value>>, Tree<string>>({
  declare: ({ field, makeField, name, use }) => {
    const value = Schema.Record(Schema.String, Schema.Record(Schema.String, field))
    return use(DDoc.make(name, { value, initial: { 0: { 0: makeField("initial") } } }))
  },
  empty: { 0: { 0: "initial" } },
  staples: ["DDoc.update"],
  rows: {
    contents: read(
      [],
      (h) => h.get,
      ({ data }) => data
    ),
    "DDoc.get a part": read(
      [name],
      (h, part) => h.at(part).get,
      ({ data }, part) => data[part]
    ),
    "DDoc.get a leaf": read(
      [name, name],
      (h, part, leaf) => h.at(part).at(leaf).get,
      ({ data }, part, leaf) => data[part]?.[leaf]
    ),
    "DDoc.set": write(
      [recordOf(recordOf(field))],
      (h, tree) => h.set(tree),
      (m, tree) => void (m.data = tree)
    ),
    "DDoc.set a part": write(
      [name, recordOf(field)],
      (h, part, leaves) => h.at(part).set(leaves),
      ({ data }, part, leaves) => void (data[part] = leaves)
    ),
    "DDoc.set no part": write(
      [name],
      (h, part) => h.at(part).set(undefined),
      ({ data }, part) => void delete data[part]
    ),
    "DDoc.set a leaf": write(
      [name, name, field],
      (h, part, leaf, value) => h.at(part).at(leaf).set(value),
      ({ data }, part, leaf, value) =>
        data[part] === undefined ? fails("InvalidInput") : void (data[part][leaf] = value)
    ),
    "DDoc.set no leaf": write([name, name], (h, part, leaf) => h.at(part).at(leaf).set(undefined), removeLeaf),
    "DDoc.update to no part": write(
      [name],
      (h, part) => h.at(part).update(() => undefined),
      ({ data }, part) => void delete data[part]
    ),
    "DDoc.getAndSet": write(
      [name],
      (h, part) => h.at(part).getAndSet({}),
      ({ data }, part) => {
        const before = data[part]
        data[part] = {}
        return before
      }
    ),
    "DDoc.update a leaf": write(
      [name, name, fieldSuffix],
      (h, part, leaf, append) => h.at(part).at(leaf).update(append),
      ({ data }, part, leaf, suffix) =>
        data[part] === undefined ? fails("InvalidInput") : void (data[part][leaf] = (data[part][leaf] ?? "") + suffix)
    ),
    "DDoc.update to no leaf": write(
      [name, name],
      (h, part, leaf) =>
        h
          .at(part)
          .at(leaf)
          .update(() => undefined),
      removeLeaf
    ),
    "DDoc.update a part to fewer leaves": write(
      [name, name],
      (h, part, leaf) => h.at(part).update((old) => old && Record.remove(old, leaf)),
      ({ data }, part, leaf) => void delete data[part]?.[leaf]
    ),
    emptyPart: write([name, oneOf("set", "update")], emptyPart, ({ data }, part) => data[part] && (data[part] = {}), {
      runsOnly: "inTransaction"
    }),
    "DDoc.update the whole": write(
      [name, name],
      (h, from, to) =>
        h.update((old) => (old[from] === undefined ? old : { ...Record.remove(old, from), [to]: old[from] })),
      ({ data }, from, to) => {
        const part = data[from]
        delete data[from]
        if (part !== undefined) data[to] = part
      }
    ),
    "DDoc.update": write(
      [name, name, fieldSuffix],
      (h, part, leaf, append) => h.at(part).update((old) => ({ ...old, [leaf]: append(old?.[leaf]) })),
      ({ data }, part, leaf, suffix) => {
        data[part] = { ...data[part], [leaf]: (data[part]?.[leaf] ?? "") + suffix }
      }
    )
  }
})
