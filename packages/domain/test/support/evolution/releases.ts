/** Generates the releases of an application: the Schema of one collection, its migrations and its index. */
import * as Hash from "effect/Hash"
import * as Schema from "effect/Schema"
import { isCompatible, isSame } from "../../../src/core/values/ShapeOrder.ts"
import * as Shape from "../../../src/core/values/Shape.ts"
import { Prng } from "../../../testing/Prng.ts"
import { drawAllowedChange, drawNarrowing, drawNewField, drawNewLiteral, drawOtherChange } from "../schemas/changes.ts"
import { exactText, hasFields } from "../schemas/exactText.ts"
import { build, type Built, drawPlan, drawStruct, fieldNames, formatPlan, leaf, type Plan } from "../schemas/Plan.ts"

/**
 * How a Schema follows from the one before it.
 * - `reordered`, `extended` (a new optional field), `new literal` and `widened` need no migration, by the guide.
 * - `migrated`: any change, with a migration.
 * - `unpromised`: a change that the guide does not allow, without a migration.
 */
export type Edge = "reordered" | "extended" | "new literal" | "widened" | "migrated" | "unpromised"

export interface Version extends Built {
  /** One more than that of the previous version. */
  readonly number: number
  /** How many edges up to it are `migrated`. */
  readonly era: number
  /** Like `era`, but a restart keeps it (`withNewFields`). */
  readonly depth: number
  readonly edge: Edge | undefined
  readonly previous: Version | undefined
  readonly plan: Plan
  readonly shape: Shape.Shape
  /** Whether values are structs with the fields of `Ranks`. */
  readonly hasRanks: boolean
  /** The names of all fields at any depth. A name occurs once in a Schema, and is never reused. */
  readonly fields: ReadonlyArray<string>
}

/** The fields that indexes use. Each migration adds `eraOffset` to both, as one that turns euros into cents would. */
export interface Ranks {
  readonly id: number
  readonly group: number
}

export const eraOffset = 100

export const indexKeys = {
  int: { schema: Schema.Int, of: (rank: number) => rank },
  bigint: { schema: Schema.BigInt, of: (rank: number) => BigInt(rank) },
  string: { schema: Schema.String, of: (rank: number) => String(rank).padStart(4, "0") },
  tuple: { schema: Schema.Tuple([Schema.String, Schema.Number]), of: (rank: number) => ["rank", rank] }
}

/** What the `of` of an index returns, before it becomes a key: one, several or none. */
export const indexFields = {
  id: ({ id }: Ranks) => [id],
  group: ({ group }: Ranks) => [group],
  both: ({ group, id }: Ranks) => [...new Set([id, group])],
  evenIds: ({ id }: Ranks) => (id % 2 === 0 ? [id] : [])
}

export interface Index {
  readonly field: keyof typeof indexFields
  readonly key: keyof typeof indexKeys
  readonly version: number
  readonly unique: boolean
}

/**
 * A reverse migration from a later version. `allows` says with which option it lets its process update later values.
 */
export interface Back {
  readonly from: Version
  readonly allows: "nothing" | "up" | "allowLoss"
}

export interface Release {
  readonly version: Version
  /** The versions that it has a migration from, the oldest first. */
  readonly migrations: ReadonlyArray<Version>
  readonly back?: Back | undefined
  readonly index: Index | undefined
}

/**
 * What a kind of collection requires of the root of its Schema. `document`: a struct. `key`: literals in a tuple, which
 * have no migrations.
 */
export type Root = "any" | "document" | "key"

/** Returns the versions after `older`, up to and including `newer`. */
export const versionsAfter = (older: Version | undefined, newer: Version | undefined): ReadonlyArray<Version> =>
  newer === older || newer === undefined ? [] : [...versionsAfter(older, newer.previous), newer]

export const isAllowed = ({ edge }: Version): boolean => edge !== "migrated" && edge !== "unpromised"

/** Gives each new field a name of its own, and lists all names. So the model can tell which fields a release lacks. */
const withUniqueNames = (plan: Plan, number: number, names: Array<string>): Plan => {
  const inner = (part: Plan) => withUniqueNames(part, number, names)
  if (plan.t === "container") return { ...plan, of: inner(plan.of) }
  if (plan.t === "tuple" || plan.t === "union") return { ...plan, of: plan.of.map(inner) }
  if (plan.t !== "struct") return plan
  const fields = plan.fields.map((field) => {
    const name = fieldNames.includes(field.name) ? `v${number}f${names.length}_` : field.name
    names.push(name)
    return { ...field, name, plan: inner(field.plan) }
  })
  return { ...plan, fields }
}

const isBranch = (plan: Plan) =>
  plan.t === "struct" ? plan.isClass !== true : plan.t === "container" && plan.name === "record"

/** Returns the content of a document, which has no optional object without content, and whether it has a leaf. */
const withoutEmptyObjects = (plan: Plan, value: unknown): { readonly value: unknown; readonly hasLeaf: boolean } => {
  if (!isBranch(plan)) return { value, hasLeaf: true }
  const parts = Object.entries(value ?? {}).flatMap(([name, field]) => {
    const known = plan.t === "struct" ? plan.fields.find((each) => each.name === name) : undefined
    const part = withoutEmptyObjects(plan.t === "container" ? plan.of : (known?.plan ?? int), field)
    return part.hasLeaf || known?.presence === "required" ? [{ ...part, name }] : []
  })
  const entries = parts.map((part) => [part.name, part.value])
  return { value: Object.fromEntries(entries), hasLeaf: parts.some(({ hasLeaf }) => hasLeaf) }
}

/**
 * A migration may change only the fields whose Schema changes, and `convert` changes all. So each migration puts each
 * field into one more union of one member. A document keeps its branches.
 */
const withNewFields = (plan: Plan, root: Root, depth: number): Plan => {
  const wrap = (part: Plan, times = depth): Plan => {
    if (root === "document" && isBranch(part))
      return part.t === "container" ? { ...part, of: wrap(part.of) } : withNewFields(part, root, depth)
    return times === 0 ? part : { t: "union", of: [wrap(part, times - 1)] }
  }
  return plan.t === "struct"
    ? { ...plan, fields: plan.fields.map((field) => ({ ...field, plan: wrap(field.plan) })) }
    : plan
}

const versionOf = (drawn: Plan, root: Root, hasRanks: boolean, previous?: Version, edge?: Edge): Version => {
  const number = previous === undefined ? 0 : previous.number + 1
  const fields: Array<string> = []
  const plan = withUniqueNames(drawn, number, fields)
  const depth = (previous?.depth ?? 0) + Number(edge === "migrated")
  const whole = withNewFields(plan, root, depth)
  const { drawValue: draw, schema } = build(whole)
  const drawValue = root === "document" ? (random: Prng) => withoutEmptyObjects(plan, draw(random)).value : draw
  const era = (previous?.era ?? 0) + Number(edge === "migrated")
  return { schema, drawValue, number, era, depth, edge, previous, plan, shape: Shape.of(schema), hasRanks, fields }
}

/** A document stores the only member of an optional union as a branch, so a second member would need a migration. */
const hasLoneBranch = (plan: Plan): boolean => {
  if (plan.t === "struct") return plan.fields.some((field) => hasLoneBranch(field.plan))
  if (plan.t === "container") return hasLoneBranch(plan.of)
  return plan.t === "union" && plan.of.length === 1 && isBranch(plan.of[0]!)
}

const int = leaf("int")
const rankFields = ["id", "group"].map((name) => ({ name, presence: "required", plan: int }) as const)

/** A struct that may get a new field, alone or in a container. The rules for these differ. */
const drawInnerStruct = (random: Prng): Plan => {
  const of = drawStruct(random, 1)
  const name = random.pick([undefined, "array", "array", "array", "record", "option", "map"] as const)
  return name === undefined ? of : { t: "container", name, of }
}

export const firstVersion = (random: Prng, root: Root): Version => {
  const literals: Plan = { t: "literals", values: random.pick([["a", "007"], [10]]) }
  if (root === "key") return versionOf({ t: "tuple", of: random.shuffle([literals, int]) }, root, false)
  if (root === "any" && random.chance(0.25)) return versionOf(drawPlan(random, 2), root, false)
  const drawn = drawStruct(random, random.chance(0.3) ? 2 : 1)
  const fields = drawn.fields.filter(({ name }) => name !== "next")
  if (random.chance(0.4)) fields.push({ name: "f", presence: "required", plan: literals })
  if (random.chance(0.5)) fields.push({ name: "e", presence: "required", plan: drawInnerStruct(random) })
  if (root === "document" && fields.some(({ plan }) => hasLoneBranch(plan))) return firstVersion(random, root)
  return versionOf(
    { t: "struct", fields: [...fields, ...rankFields], isClass: root === "any" && drawn.isClass },
    root,
    true
  )
}

/** The same Schema, as the first version of a new collection. It keeps its number, which is in the names of new fields. */
export const restarted = (version: Version): Version => ({ ...version, era: 0, edge: undefined, previous: undefined })

const keepsRoot = (plan: Plan, { hasRanks, plan: before }: Version, root: Root): boolean => {
  if (!hasRanks) return true
  if (root === "document" && hasLoneBranch(plan)) return false
  if (plan.t !== "struct" || before.t !== "struct" || (root !== "any" && plan.isClass === true)) return false
  return rankFields.every(({ name }) =>
    plan.fields.some((field) => field.name === name && field.presence === "required" && field.plan === int)
  )
}

const edgeOfKind: Readonly<Record<string, Edge>> = {
  "new optional field": "extended",
  "new literal of the same type": "new literal",
  "fields reordered": "reordered"
}

/** The changes that deserve more than their share of the histories. `undefined` stands for any change. */
const preferredChanges = {
  allowed: [drawNewField, drawNewField, drawNewLiteral, undefined],
  migrated: [undefined],
  unpromised: [drawNarrowing, undefined]
}

/** Draws the next version. Half of the migrations come with a change that old values still fit. */
export const nextVersion = (random: Prng, last: Version, root: Root): Version | undefined => {
  const how =
    root === "key"
      ? "allowed"
      : random.pick([...Array<"allowed">(3).fill("allowed"), "migrated", "migrated", "unpromised"] as const)
  const draw = how === "allowed" || (how === "migrated" && random.chance(0.5)) ? drawAllowedChange : drawOtherChange
  const preferred = root === "key" ? drawNewLiteral : random.pick(preferredChanges[how])
  for (let attempt = 0; attempt < 6; attempt++) {
    const change = preferred?.(random, last.plan) ?? draw(random, last.plan)
    if (change === undefined || !keepsRoot(change.plan, last, root)) continue
    // In a document, that needs a migration if the field is an object that may be empty.
    if (how === "allowed" && root === "document" && change.kind === "field becomes optionalKey") continue
    const edge = how === "allowed" ? (edgeOfKind[change.kind] ?? "widened") : how
    const next = versionOf(change.plan, root, last.hasRanks, last, edge)
    // A store can't tell equal Schemas apart, and refuses a migration between them.
    if (edge === "reordered" || !versionsAfter(undefined, last).some(({ shape }) => isSame(shape, next.shape)))
      return next
  }
  return undefined
}

/**
 * The migrations of a release that converts the values of all versions from `oldest` on. It may leave out one whose
 * values a later migration accepts.
 */
export const drawMigrations = (random: Prng, oldest: Version | undefined, version: Version): ReadonlyArray<Version> =>
  versionsAfter(oldest?.previous, version).flatMap((next) => {
    const from = next.previous
    if (from === undefined || next === oldest || from.era === version.era || next.edge === "reordered") return []
    // Without its own migration, a Schema that first writes after its result would look like a widening of that result.
    const looksNewer = versionsAfter(next, version).some(
      ({ era, shape }) => era > from.era && isCompatible(shape, from.shape)
    )
    return isAllowed(next) && random.chance(0.5) && !looksNewer ? [] : [from]
  })

/** What a migration makes of a value. The result depends on every part of it, so a wrong input shows. */
export const convert = (value: unknown, from: Version, to: Version): unknown => {
  const converted = to.drawValue(new Prng(Hash.string(exactText(value))))
  return to.hasRanks ? Object.assign(converted as object, shifted(value as Ranks, to.era - from.era)) : converted
}

/**
 * A few values of a version, with given ranks. Reverse migrations return them, so their conversions survive the way
 * back.
 */
export const survivorsOf = (version: Version, ranks: Ranks | undefined): ReadonlyArray<unknown> =>
  [1, 2].map((seed) => {
    const value = version.drawValue(new Prng(seed))
    return ranks === undefined ? value : Object.assign(value as object, ranks)
  })

/**
 * What a reverse migration makes of a value. It undoes `convert` for `survivorsOf`, and loses everything of other
 * values.
 */
export const convertBack = (value: unknown, from: Version, to: Version): unknown => {
  const text = exactText(value)
  const survivors = survivorsOf(to, to.hasRanks ? shifted(value as Ranks, to.era - from.era) : undefined)
  const position = survivors.findIndex((each) => exactText(convert(each, to, from)) === text)
  return position < 0 ? convert(value, from, to) : survivors[position]
}

/** Returns an edited copy of a value: with the ranks of `other` and some of its parts, and arrays in another order. */
export const edited = (plan: Plan, seen: unknown, other: unknown, random: Prng): unknown => {
  if (plan.t === "container" && Array.isArray(seen) && Array.isArray(other)) {
    const elements = random.shuffle([...seen.filter(() => random.chance(0.8)), ...other.slice(0, random.below(2))])
    return elements.length > 0 ? elements : other
  }
  if (plan.t !== "struct" || !hasFields(seen) || !hasFields(other)) return random.pick([seen, other])
  const fields = { ...other }
  for (const { name, plan: part } of plan.fields) {
    if (!(name in seen) || name === "id" || name === "group") continue
    fields[name] = name in other && random.chance(0.6) ? edited(part, seen[name], other[name], random) : seen[name]
  }
  return plan.isClass === true ? Reflect.construct(other.constructor, [fields]) : fields
}

export const shifted = ({ group, id }: Ranks, eras: number): Ranks => ({
  id: id + eras * eraOffset,
  group: group + eras * eraOffset
})

/** Adds an index, or changes one thing about it. `version` is higher than all so far. */
export const nextIndex = (random: Prng, index: Index | undefined, version: number): readonly [string, Index] => {
  const field = random.pick(Object.keys(indexFields) as Array<Index["field"]>)
  const key = random.pick(Object.keys(indexKeys) as Array<Index["key"]>)
  if (index === undefined) return ["added", { field, key, version, unique: random.chance(0.25) }]
  return random.pick<readonly [string, Index]>([
    ["field", { ...index, field, version }],
    ["key", { ...index, key }],
    ["version", { ...index, version }],
    ["unique", { ...index, unique: !index.unique }]
  ])
}

export const formatRelease = ({ back, index, migrations, version }: Release): string =>
  [
    `V${version.number} (${version.edge ?? "first"}) ${formatPlan(version.plan)}`,
    ...(migrations.length === 0 ? [] : [`migrations from ${migrations.map(({ number }) => `V${number}`).join(" ")}`]),
    ...(back === undefined ? [] : [`reverse migration from V${back.from.number}, which allows ${back.allows}`]),
    ...(index === undefined ? [] : [`index ${JSON.stringify(index)}`])
  ].join(", ")
