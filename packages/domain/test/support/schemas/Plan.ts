/**
 * Generates Schemas of every kind that a collection accepts, and values for them. A plan describes a Schema as data, so
 * a test can change it (`changes.ts`) and print it. Compare values with `exactText.ts`.
 *
 * ```ts
 * const plan = drawPlan(random)
 * const { drawValue, schema } = build(plan)
 * const next = build(drawAllowedChange(random, plan)?.plan ?? plan)
 * ```
 */
import * as Chunk from "effect/Chunk"
import * as Exit from "effect/Exit"
import * as HashMap from "effect/HashMap"
import * as HashSet from "effect/HashSet"
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"
import * as SchemaBinary from "effect/encoding/SchemaBinary"
import type { Prng } from "../../../testing/Prng.ts"
import { type LeafName, leafNames, leaves } from "./leaves.ts"

export type Literal = string | number | boolean | bigint

export type Plan =
  | { readonly t: "leaf"; readonly name: LeafName }
  | { readonly t: "literals"; readonly values: ReadonlyArray<Literal> }
  | StructPlan
  | { readonly t: "tuple" | "union"; readonly of: ReadonlyArray<Plan> }
  | { readonly t: "container"; readonly name: ContainerName; readonly of: Plan }
  /** The closest struct around it that has `isRecursive`. */
  | { readonly t: "self" }

export interface StructPlan {
  readonly t: "struct"
  readonly fields: ReadonlyArray<FieldPlan>
  /** The literal of the field `_tag`. */
  readonly tag?: string | undefined
  readonly isClass?: boolean | undefined
  readonly isRecursive?: boolean | undefined
}

export interface FieldPlan {
  readonly name: string
  readonly presence: "required" | "optionalKey" | "optional"
  readonly plan: Plan
}

/** A Schema, and values for it. */
export interface Built {
  readonly schema: Schema.Codec<unknown, unknown>
  readonly drawValue: (random: Prng) => unknown
}

interface Container {
  readonly schema: (item: Schema.Top) => Schema.Top
  /** `items` are none to three values. `item` draws one more. */
  readonly value: (items: ReadonlyArray<unknown>, item: () => unknown) => unknown
}

const recordKeys = ["k", "é", "__proto__"]
const keyed = (items: ReadonlyArray<unknown>) => items.map((item, i) => [recordKeys[i]!, item] as const)

const containers = {
  array: { schema: (item) => Schema.Array(item), value: (items) => items },
  nonEmptyArray: { schema: (item) => Schema.NonEmptyArray(item), value: (items, item) => [item(), ...items] },
  record: { schema: (item) => Schema.Record(Schema.String, item), value: (items) => Object.fromEntries(keyed(items)) },
  option: { schema: (item) => Schema.Option(item), value: (items) => Option.fromIterable(items) },
  result: {
    schema: (item) => Schema.Result(item, Schema.String),
    value: (items) => (items.length === 0 ? Result.fail("no") : Result.succeed(items[0]))
  },
  exit: {
    schema: (item) => Schema.Exit(item, Schema.String, Schema.String),
    value: (items) => (items.length === 0 ? Exit.fail("no") : Exit.succeed(items[0]))
  },
  map: { schema: (item) => Schema.ReadonlyMap(Schema.String, item), value: (items) => new Map(keyed(items)) },
  // One item at most: two equal ones would be one or two, depending on their identity.
  set: { schema: (item) => Schema.ReadonlySet(item), value: (items) => new Set(items.slice(0, 1)) },
  hashMap: { schema: (item) => Schema.HashMap(Schema.String, item), value: (items) => HashMap.make(...keyed(items)) },
  hashSet: { schema: (item) => Schema.HashSet(item), value: (items) => HashSet.fromIterable(items.slice(0, 1)) },
  chunk: { schema: (item) => Schema.Chunk(item), value: (items) => Chunk.fromIterable(items) }
} satisfies Record<string, Container>

export type ContainerName = keyof typeof containers

export const containerNames = Object.keys(containers) as ReadonlyArray<ContainerName>

/** Makes the Schema of a plan. Each call makes new classes, so values belong to the Schema that they came with. */
export const build = (plan: Plan): Built => {
  const { draw, schema } = partOf(plan, undefined)
  return { schema: schema as Schema.Codec<unknown, unknown>, drawValue: (random) => draw(random, 0) }
}

interface Part {
  readonly schema: Schema.Top
  readonly draw: (random: Prng, depth: number) => unknown
}

/** From this depth on, containers are empty and optional fields absent. So recursive values end. */
const maxValueDepth = 6

const partOf = (plan: Plan, self: (() => Part) | undefined): Part => {
  switch (plan.t) {
    case "leaf":
      return { schema: leaves[plan.name].schema, draw: (random) => random.pick(leaves[plan.name].values) }
    case "literals":
      return { schema: Schema.Literals(plan.values), draw: (random) => random.pick(plan.values) }
    case "struct":
      return structOf(plan, self)
    case "tuple": {
      const parts = plan.of.map((each) => partOf(each, self))
      const schema = Schema.Tuple(parts.map((part) => part.schema))
      return { schema, draw: (random, depth) => parts.map((part) => part.draw(random, depth + 1)) }
    }
    case "union": {
      const parts = plan.of.map((each) => partOf(each, self))
      // A union of only `self` is in an optional field or a container, which ends the recursion one level deeper.
      const finite = parts.filter((_, i) => plan.of.length === 1 || plan.of[i]!.t !== "self")
      return {
        schema: Schema.Union(parts.map((part) => part.schema)),
        draw: (random, depth) => random.pick(depth < maxValueDepth ? parts : finite).draw(random, depth + 1)
      }
    }
    case "container": {
      const { schema, value }: Container = containers[plan.name]
      const part = partOf(plan.of, self)
      const draw = (random: Prng, depth: number) => {
        const item = () => part.draw(random, depth + 1)
        return value(Array.from({ length: depth < maxValueDepth ? random.below(4) : 0 }, item), item)
      }
      return { schema: schema(part.schema), draw }
    }
    case "self":
      return { schema: Schema.suspend(() => self!().schema), draw: (random, depth) => self!().draw(random, depth + 1) }
  }
}

const structOf = (plan: StructPlan, outer: (() => Part) | undefined): Part => {
  const self = plan.isRecursive === true ? () => whole : outer
  const parts = plan.fields.map((field) => ({ ...field, ...partOf(field.plan, self) }))
  const fields: Schema.Struct.Fields = Object.fromEntries([
    ...(plan.tag === undefined ? [] : [["_tag", Schema.tag(plan.tag)]]),
    ...parts.map(({ name, presence, schema }) => [name, presence === "required" ? schema : Schema[presence](schema)])
  ])
  const schema: Schema.Top =
    plan.isClass === true ? Schema.Class<object>(`Class${plan.tag ?? ""}`)(fields) : Schema.Struct(fields)
  const draw = (random: Prng, depth: number) => {
    const value: Record<string, unknown> = plan.tag === undefined ? {} : { _tag: plan.tag }
    for (const part of parts) {
      if (part.presence !== "required" && (depth >= maxValueDepth || random.chance(0.3))) continue
      value[part.name] = part.presence === "optional" && random.chance(0.2) ? undefined : part.draw(random, depth + 1)
    }
    return plan.isClass === true ? schema.make(value) : value
  }
  const whole: Part = { schema, draw }
  return whole
}

/**
 * Whether a collection accepts the Schema and all its values. It refuses a union of two members that are both stored as
 * strings, for example.
 */
export const isStorable = (plan: Plan): boolean => {
  try {
    SchemaBinary.toCodec(build(plan).schema)
    return !hasAmbiguousUnion(plan)
  } catch {
    return false
  }
}

const membersOf = (plan: Plan): ReadonlyArray<Plan> => (plan.t === "union" ? plan.of.flatMap(membersOf) : [plan])

const acceptsAnyObject = (plan: Plan): boolean =>
  plan.t === "struct"
    ? plan.tag === undefined && plan.fields.every(({ presence }) => presence !== "required")
    : plan.t === "container" && plan.name === "record"

const isObject = (plan: Plan): boolean =>
  plan.t === "leaf" ? typeof leaves[plan.name].values[0] === "object" : plan.t !== "literals"

/** Some values of such a union would read back as another member, so a collection refuses to write them. */
const hasAmbiguousUnion = (plan: Plan): boolean => {
  if (plan.t === "struct") return plan.fields.some((field) => hasAmbiguousUnion(field.plan))
  if (plan.t === "container") return hasAmbiguousUnion(plan.of)
  if (plan.t !== "union") return plan.t === "tuple" && plan.of.some(hasAmbiguousUnion)
  const members = membersOf(plan).filter((each) => each.t !== "leaf" || !["null", "undefined"].includes(each.name))
  const names = members.flatMap((member) => (member.t === "leaf" ? [member.name] : []))
  const stored = new Set(names.map((name) => SchemaAST.toEncoded(leaves[name].schema.ast)))
  const hasJson = members.length > 1 && names.some((name) => name === "json" || name === "unknown")
  const hasOpenObject = members.some(acceptsAnyObject) && members.filter(isObject).length > 1
  return hasJson || hasOpenObject || stored.size < new Set(names).size || members.some(hasAmbiguousUnion)
}

/** Draws a plan that a collection accepts, with at most `depth` levels below its root. */
export const drawPlan = (random: Prng, depth = 3): Plan => until(() => drawPart(random, depth))

/** Draws the plan of a struct or class that a collection accepts. */
export const drawStruct = (random: Prng, depth = 3): StructPlan => until(() => drawFields(random, depth))

const until = <P extends Plan>(draw: () => P): P => {
  for (;;) {
    const plan = draw()
    if (isStorable(plan)) return plan
  }
}

export const leaf = (name: LeafName): Plan => ({ t: "leaf", name })

/** Literals of each type. */
export const literalPools: ReadonlyArray<ReadonlyArray<Literal>> = [
  ["a", "007", "guest", "", "é"],
  [10, 100, -1, 0.5, 2 ** 50],
  [true, false],
  [1n, -7n, 10n ** 20n]
]

const commonLeaves: ReadonlyArray<LeafName> = ["string", "number", "int", "boolean"]

const drawLeaf = (random: Prng): Plan => {
  if (random.chance(0.75)) return leaf(random.pick(random.chance(0.4) ? commonLeaves : leafNames))
  const some = () => random.shuffle(random.pick(literalPools)).slice(0, random.between(1, 3))
  return { t: "literals", values: [...new Set([...some(), ...(random.chance(0.2) ? some() : [])])] }
}

const drawPart = (random: Prng, depth: number): Plan => {
  const inner = () => drawPart(random, depth - 1)
  switch (depth <= 0 ? -1 : random.below(12)) {
    case 0:
    case 1:
    case 2:
      return drawFields(random, depth)
    case 3:
      return { t: "container", name: "array", of: random.chance(0.5) ? drawFields(random, depth - 1) : inner() }
    case 4:
    case 5:
      return { t: "container", name: random.pick(containerNames), of: inner() }
    case 6:
      return { t: "tuple", of: Array.from({ length: random.between(1, 3) }, inner) }
    case 7:
      return { t: "union", of: [inner(), leaf("null")] }
    case 8: {
      const tagged = ["A", "B", "C"]
        .slice(0, random.between(1, 3))
        .map((tag) => ({ ...drawFields(random, depth), tag }))
      return { t: "union", of: random.chance(0.2) ? [...tagged, leaf(random.pick(commonLeaves))] : tagged }
    }
    case 9:
      return { t: "union", of: Array.from({ length: random.between(2, 3) }, () => drawLeaf(random)) }
    default:
      return drawLeaf(random)
  }
}

export const fieldNames = ["a", "b", "c", "d", "e", "f"]

const selves: ReadonlyArray<Omit<FieldPlan, "name">> = [
  { presence: "required", plan: { t: "container", name: "array", of: { t: "self" } } },
  { presence: "required", plan: { t: "union", of: [{ t: "self" }, leaf("null")] } },
  { presence: "optionalKey", plan: { t: "self" } }
]

const drawFields = (random: Prng, depth: number): StructPlan => {
  const fields = fieldNames.slice(0, random.between(1, 3)).map((name) => ({
    name,
    presence: random.pick(["required", "required", "optionalKey", "optional"] as const),
    plan: drawPart(random, depth - 1)
  }))
  const isClass = random.chance(0.25)
  if (random.chance(0.9)) return { t: "struct", fields, isClass }
  return { t: "struct", fields: [...fields, { name: "next", ...random.pick(selves) }], isClass, isRecursive: true }
}

/** Prints a plan for the message of a failed test. */
export const formatPlan = (plan: Plan): string => {
  switch (plan.t) {
    case "leaf":
      return plan.name
    case "literals":
      return plan.values.map((value) => (typeof value === "bigint" ? `${value}n` : JSON.stringify(value))).join(" | ")
    case "struct": {
      const marks = { required: "", optionalKey: "?", optional: "??" }
      const fields = plan.fields.map((field) => `${field.name}${marks[field.presence]}: ${formatPlan(field.plan)}`)
      return `${plan.isClass === true ? "class " : ""}${plan.tag ?? ""}{ ${fields.join(", ")} }`
    }
    case "container":
      return `${plan.name}<${formatPlan(plan.of)}>`
    case "self":
      return "self"
    default:
      return `${plan.t}(${plan.of.map(formatPlan).join(", ")})`
  }
}
