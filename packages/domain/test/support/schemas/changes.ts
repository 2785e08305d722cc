/**
 * Generates changes of a Schema. Each changes one part of a plan, at any depth.
 */
import type { Prng } from "../../../testing/Prng.ts"
import type { LeafName } from "./leaves.ts"
import {
  containerNames,
  drawPlan,
  fieldNames,
  type FieldPlan,
  formatPlan,
  isStorable,
  leaf,
  literalPools,
  type Plan,
  type StructPlan
} from "./Plan.ts"

export interface Change {
  /** The plan after the change. A collection accepts it. */
  readonly plan: Plan
  /** The kind of change, such as "new optional field". */
  readonly kind: string
  /** The part before and after, for messages. */
  readonly text: string
}

/** Changes a part. Returns `undefined` if it does not apply to the part. */
type Edit = (plan: Plan, random: Prng) => Plan | undefined

const ofStruct =
  (edit: (plan: StructPlan, random: Prng) => Partial<StructPlan> | undefined): Edit =>
  (plan, random) => {
    const changed = plan.t === "struct" ? edit(plan, random) : undefined
    return changed && { ...(plan as StructPlan), ...changed }
  }

/** Changes one of the fields that have the given presence. */
const ofField = (presence: FieldPlan["presence"], changed: Partial<FieldPlan>): Edit =>
  ofStruct(({ fields }, random) => {
    const chosen = random.shuffle(fields).find((field) => field.presence === presence && field.name !== "next")
    return chosen && { fields: fields.map((field) => (field === chosen ? { ...field, ...changed } : field)) }
  })

const newField = (presences: ReadonlyArray<FieldPlan["presence"]>): Edit =>
  ofStruct(({ fields }, random) => {
    const name = fieldNames.find((each) => fields.every((field) => field.name !== each))
    if (name === undefined) return undefined
    return { fields: [...fields, { name, presence: random.pick(presences), plan: drawPlan(random, 1) }] }
  })

const newLiteral =
  (isOfSameType: boolean): Edit =>
  (plan, random) => {
    if (plan.t !== "literals") return undefined
    const hasType = (literal: unknown) => plan.values.some((value) => typeof value === typeof literal)
    const free = literalPools.flat().filter((each) => !plan.values.includes(each) && hasType(each) === isOfSameType)
    return free.length === 0 ? undefined : { ...plan, values: random.shuffle([...plan.values, random.pick(free)]) }
  }

const otherLeaf =
  (table: Partial<Record<LeafName, ReadonlyArray<LeafName>>>): Edit =>
  (plan, random) => {
    const names = plan.t === "leaf" ? table[plan.name] : undefined
    return names && leaf(random.pick(names))
  }

const tagOf = (plan: Plan) => (plan.t === "struct" ? plan.tag : undefined)

/** The changes that need no migration, wherever the part is. */
const allowedEdits: Readonly<Record<string, Edit>> = {
  "new optional field": newField(["optionalKey", "optional"]),
  "field becomes optionalKey": ofField("required", { presence: "optionalKey" }),
  "fields reordered": ofStruct(({ fields }) => (fields.length < 2 ? undefined : { fields: fields.toReversed() })),
  "new literal of the same type": newLiteral(true),
  "new tagged member": (plan, random) => {
    if (plan.t !== "union" || plan.of.every((member) => tagOf(member) === undefined)) return undefined
    const fields = [{ name: "a", presence: "required", plan: drawPlan(random, 1) } as const]
    const member: Plan = { t: "struct", tag: `T${plan.of.length}`, isClass: random.chance(0.5), fields }
    return { ...plan, of: random.shuffle([...plan.of, member]) }
  },
  "check dropped or loosened": otherLeaf({
    nonEmptyString: ["string"],
    shortString: ["string", "longString"],
    longString: ["string"],
    finite: ["number"],
    natural: ["int"]
  })
}

const leafOfType = { string: "string", number: "number", boolean: "boolean", bigint: "bigint" } as const

/** Changes after which a release reads some or all of the stored values, although it lacks a migration. */
const narrowingEdits: Readonly<Record<string, Edit>> = {
  "optional field removed": ofStruct(({ fields }) => {
    const gone = fields.findIndex(({ name, presence }) => presence !== "required" && name !== "next")
    return gone < 0 || fields.length < 2 ? undefined : { fields: fields.toSpliced(gone, 1) }
  }),
  "literal removed": (plan) =>
    plan.t === "literals" && plan.values.length > 1 ? { ...plan, values: plan.values.slice(1) } : undefined
}

/** Changes that need a migration, always or in some parts of a Schema. */
const otherEdits: Readonly<Record<string, Edit>> = {
  "new required field": newField(["required"]),
  "field removed": ofStruct(({ fields }) => (fields.length < 2 ? undefined : { fields: fields.slice(1) })),
  "field renamed": ofStruct(({ fields }) => ({
    fields: fields.with(0, { ...fields[0]!, name: `${fields[0]!.name}2` })
  })),
  "field becomes required": ofField("optionalKey", { presence: "required" }),
  "field becomes optional": ofField("required", { presence: "optional" }),
  "optional becomes optionalKey": ofField("optional", { presence: "optionalKey" }),
  "struct becomes class, or back": ofStruct(({ isClass }) => ({ isClass: isClass !== true })),
  "tag renamed": ofStruct(({ tag }) => (tag === undefined ? undefined : { tag: `${tag}2` })),
  "new literal of another type": newLiteral(false),
  "literal removed": narrowingEdits["literal removed"]!,
  "literals become their type": (plan) =>
    plan.t === "literals" ? leaf(leafOfType[typeof plan.values[0] as keyof typeof leafOfType]) : undefined,
  "becomes nullable": (plan) => ({ t: "union", of: [plan, leaf("null")] }),
  "new plain member": (plan, random) =>
    plan.t === "union"
      ? { ...plan, of: [leaf(random.pick(["string", "int", "bytes", "undefined"])), ...plan.of] }
      : undefined,
  "member removed": (plan) =>
    plan.t === "union" && plan.of.length > 1 && plan.of.every(({ t }) => t !== "self")
      ? { ...plan, of: plan.of.slice(1) }
      : undefined,
  "new element": (plan) => (plan.t === "tuple" ? { ...plan, of: [...plan.of, leaf("string")] } : undefined),
  "other container": (plan, random) => {
    if (plan.t !== "container" || plan.of.t === "self") return undefined
    const others = containerNames.filter((name) => name !== plan.name)
    return { ...plan, name: plan.name === "nonEmptyArray" ? "array" : random.pick(others) }
  },
  "similar type": otherLeaf({
    string: ["nonEmptyString", "stringFromHex", "symbol"],
    longString: ["shortString"],
    template: ["string"],
    int: ["number", "finite", "int32", "natural"],
    int32: ["int", "uint32"],
    number: ["int", "finite"],
    enum: ["number"],
    bigint: ["int64"],
    int64: ["bigint"],
    date: ["utc"],
    json: ["unknown"],
    bytesFromHex: ["bytesFromBase64"],
    stringFromHex: ["stringFromBase64"]
  }),
  "other type": (plan, random) => (plan.t === "leaf" ? drawPlan(random, 1) : undefined)
}

/** A part of a plan, and how to make the whole plan with another part in its place. */
interface Site {
  readonly part: Plan
  readonly replace: (part: Plan) => Plan
}

const sitesOf = (part: Plan, replace: Site["replace"]): ReadonlyArray<Site> => [
  { part, replace },
  ...childrenOf(part).flatMap((child) => sitesOf(child.part, (other) => replace(child.replace(other))))
]

const childrenOf = (plan: Plan): ReadonlyArray<Site> => {
  switch (plan.t) {
    case "struct":
      return plan.fields.map((field, i) => ({
        part: field.plan,
        replace: (part) => ({ ...plan, fields: plan.fields.with(i, { ...field, plan: part }) })
      }))
    case "tuple":
    case "union":
      return plan.of.map((part, i) => ({ part, replace: (other) => ({ ...plan, of: plan.of.with(i, other) }) }))
    case "container":
      return [{ part: plan.of, replace: (of) => ({ ...plan, of }) }]
    default:
      return []
  }
}

const drawChange = (random: Prng, whole: Plan, edits: Readonly<Record<string, Edit>>): Change | undefined => {
  const sites = random.shuffle(sitesOf(whole, (part) => part)).filter(({ part }) => part.t !== "self")
  for (const [kind, edit] of random.shuffle(Object.entries(edits))) {
    for (const { part, replace } of sites) {
      const changed = edit(part, random)
      if (changed === undefined || !isStorable(replace(changed))) continue
      return { plan: replace(changed), kind, text: `${formatPlan(part)} -> ${formatPlan(changed)}` }
    }
  }
  return undefined
}

/** Draws a change that needs no migration. Returns `undefined` if there is none, as for `Schema.Boolean`. */
export const drawAllowedChange = (random: Prng, plan: Plan): Change | undefined =>
  drawChange(random, plan, allowedEdits)

/** Adds an optional field to a struct, preferably an inner one. Returns `undefined` if there is none. */
export const drawNewField = (random: Prng, plan: Plan): Change | undefined => {
  const draw = () => drawChange(random, plan, { "new optional field": allowedEdits["new optional field"]! })
  const first = draw()
  return first?.text.startsWith(formatPlan(plan)) === true ? draw() : first
}

/** Adds a literal to a part that has literals. Returns `undefined` if there is none. */
export const drawNewLiteral = (random: Prng, plan: Plan): Change | undefined =>
  drawChange(random, plan, { "new literal of the same type": newLiteral(true) })

/** Draws a change that allows fewer values. Returns `undefined` if there is none. */
export const drawNarrowing = (random: Prng, plan: Plan): Change | undefined => drawChange(random, plan, narrowingEdits)

/** Draws a change that is not promised to work. Most need a migration: `differences` says which. */
export const drawOtherChange = (random: Prng, plan: Plan): Change | undefined => drawChange(random, plan, otherEdits)
