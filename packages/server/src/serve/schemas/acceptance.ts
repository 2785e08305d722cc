/**
 * Predicts whether a client's Schema accepts a value that the server's own Schema has accepted. The server has only the
 * client's *shape*, which describes a Schema without the code of its transformations and custom checks.
 *
 * Each `testOf` function compares one node of the two shapes, and returns a test for the values at that node. It
 * returns `undefined` if there is nothing to test. The parts of a value have tests of their own (`Pairing.ts`).
 *
 * For example, the server has `String`, and the client `String.check(isMaxLength(3))`. Then "abc" is `accepted`, and
 * "abcd" is `rejected`. If the client also has a custom check, "abcd" is still `rejected`, but "abc" is `uncertain`.
 */
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"
import { equal, isClassShape, type Shape, type ShapeOf } from "@weft/domain/core/values/Shape"
import { newChecks } from "@weft/domain/core/values/ShapeChecks"
import { jsonDifferences } from "@weft/domain/core/values/ShapeDifference"
import { mayGetTypeTag } from "@weft/domain/core/values/ShapeJson"
import { childrenOf, kindOf, type Layouts } from "@weft/domain/core/values/ShapeLayout"
import { restoreSchema } from "@weft/domain/internal"
import { haveSameFields, isPrimitive } from "./counterparts.ts"

/**
 * The server removes a value for a client that accepts it, and lets a client overwrite one that it rejects. So a wrong
 * `accepted` or `rejected` can lose data. `uncertain` is always safe.
 */
export type Acceptance = "accepted" | "rejected" | "uncertain"

export type Test = (value: any) => Acceptance

export const alwaysUncertain: Test = () => "uncertain"

const alwaysRejected: Test = () => "rejected"

const acceptedIf = (condition: boolean): Acceptance => (condition ? "accepted" : "rejected")

const checksOf = (shape: Shape): ReadonlyArray<string> => ("checks" in shape && shape.checks) || []

/** The server runs at most this many of a client's checks on one part of a value. */
const maxChecks = 4

/** A tiny divisor needs arithmetic with huge integers. */
const isCostly = (check: string): boolean => check.startsWith("effect/schema/isMultipleOf")

/** Runs the checks that only the client has. A client may be malicious, so the server runs none that may be slow. */
const testOfNewChecks = (own: ReadonlyArray<string>, client: ReadonlyArray<string>): Test | undefined => {
  const checks = newChecks(own, client)
  if (checks.length === 0) return undefined
  if (checks.length > maxChecks || checks.some(isCostly)) return alwaysUncertain
  const restored = Result.try(() => restoreSchema({ t: "leaf", kind: "Unknown", checks }, "bounded"))
  if (Result.isFailure(restored)) return alwaysUncertain
  const passes = Schema.is(restored.success.schema)
  // The restored Schema is not exact if it leaves out a check, such as a pattern or a custom one.
  const ifPassed = restored.success.isExact ? "accepted" : "uncertain"
  return (value) => (passes(value) ? ifPassed : "rejected")
}

/** Whether a check of this node may look at the fields below it. A check of a length or a size does not. */
const checksFields = (shape: Shape): boolean =>
  shape.t === "coded"
    ? checksFields(shape.type)
    : !isPrimitive(shape) && checksOf(shape).some((check) => !/^effect\/schema\/is\w*(Length|Size)/.test(check))

export const hasCheckOfFields = (shape: Shape): boolean =>
  checksFields(shape) || childrenOf(shape).some(hasCheckOfFields)

/**
 * The client drops unknown fields before its checks run, so a check may give another result there. Even a shared
 * `isUnique` may fail, and `isMaxProperties` may pass.
 */
export const testOfDroppedFields = (own: Shape, client: Shape): Test | undefined =>
  checksFields(client) && !haveSameFields(own, client) ? alwaysUncertain : undefined

/** Tests the checks of the node itself. */
export const testOfChecks = (own: Shape, client: Shape): Test | undefined =>
  testOfDroppedFields(own, client) ?? testOfNewChecks(checksOf(own), checksOf(client))

/** The kinds whose values are their own JSON. */
const nativeKinds = ["String", "Number", "Boolean", "Null"]

const kindOfValue = (value: unknown): string | undefined =>
  nativeKinds.find((kind) => kind.toLowerCase() === (value === null ? "null" : typeof value))

/** Tests a primitive against all members of the client's union. One member that accepts it is enough. */
export const testOfPrimitive = (own: Shape, members: ReadonlyArray<Shape>): Test | undefined => {
  const acceptsAll = (member: Shape) => isPrimitive(member) && jsonDifferences(own, member, "").length === 0
  if (members.some(acceptsAll)) return undefined
  const tests = members.map((member) => testOfNativeValue(own, member))
  return (value) => {
    // The client gets the JSON, which for a value such as a bigint has another type.
    if (kindOfValue(value) === undefined) return "uncertain"
    const results = tests.map((test) => test(value))
    if (results.includes("accepted")) return "accepted"
    return results.includes("uncertain") ? "uncertain" : "rejected"
  }
}

/** Tests a string, a number, a boolean or `null` against one member. */
const testOfNativeValue = (own: Shape, member: Shape): Test => {
  if (member.t === "struct" || member.t === "array") return alwaysRejected
  const kind = kindOf(member)
  const isTemplate = member.t === "leaf" && member.kind !== kind
  // A member such as a date parses the JSON, and a template is a pattern. The server runs neither.
  if (!nativeKinds.includes(kind) || isTemplate) return alwaysUncertain
  if (member.t === "literal") return (value) => acceptedIf(JSON.stringify(value) === member.value)
  const ofChecks = testOfChecks(own, member)
  return (value) => (kindOfValue(value) === kind ? (ofChecks?.(value) ?? "accepted") : "rejected")
}

/** Tests what belongs to a union as a whole: its type tags and its checks. Any other shape is a union of one member. */
export const testOfUnion = (layouts: Layouts, own: Shape, client: Shape): Test | undefined => {
  const unionsIn = (shape: Shape) => layouts.flatten(shape).filter(({ t }) => t === "union")
  const mayCheckDroppedFields = unionsIn(client).some(checksFields) && !haveSameFields(own, client)
  if (mayCheckDroppedFields || !haveSameTypeTags(layouts, own, client)) return alwaysUncertain
  return testOfNewChecks(unionsIn(own).flatMap(checksOf), unionsIn(client).flatMap(checksOf))
}

/** If the JSON of two members could look alike, `JsonCodec` gives one a type tag. Both sides must expect the same. */
const haveSameTypeTags = (layouts: Layouts, own: Shape, client: Shape): boolean => {
  // The type tag of a bigint literal has its position among the others.
  const nameOf = (member: Shape) =>
    member.t === "literal" && !nativeKinds.includes(kindOf(member))
      ? member.value
      : kindOf(member) + [...layouts.tags(member)].join()
  // One more member of a native kind, such as another string literal, changes no type tag.
  const outline = (union: Shape) => {
    const names = layouts.stored(union).map(nameOf)
    return names.filter((name, i) => !nativeKinds.includes(name) || names.indexOf(name) === i).join()
  }
  const mayHaveTags = (members: ReadonlyArray<Shape>) =>
    members.some((member) => members.some((other) => other !== member && mayGetTypeTag(layouts, member, other, [])))
  return outline(own) === outline(client) || ![own, client].some((union) => mayHaveTags(layouts.members(union)))
}

/** Whether a Schema may recover from a failure of one of its parts, as with `catchDecoding`. */
export const mayRecover = (shape: Shape): boolean =>
  (shape.t === "coded" && shape.isMiddleware === true) || childrenOf(shape).some(mayRecover)

/** For a node that matches no member of the client's union. The JSON of a type such as a date may still fit one. */
export const testOfUnmatched = (layouts: Layouts, own: Shape): Test =>
  layouts.stored(own).every(({ t }) => t === "struct" || t === "array") ? alwaysRejected : alwaysUncertain

/** A transformation that only the client has may fail. A class without checks accepts all that its struct accepts. */
export const testOfClientTransformation = (client: ShapeOf<"coded">): Test | undefined =>
  isClassShape(client) && checksOf(client.type).length === 0 ? undefined : alwaysUncertain

/** Assumes that both sides transform with the same code, unless `storedAs` or the shapes show a change. */
export const testOfSharedTransformation = (own: ShapeOf<"coded">, client: ShapeOf<"coded">): Test | undefined => {
  // If only the encoded side has changed, so has the code. A class is exempt, because only that side has its fields.
  const isRecoded = !isClassShape(own) && equal(own.type, client.type) && !equal(own.encoded, client.encoded)
  return own.storedAs !== client.storedAs || isRecoded ? alwaysUncertain : undefined
}

/** Tests that a struct has the fields that only the client requires. `ast` is the Schema of `own`. */
export const testOfStruct = (ast: SchemaAST.Objects, own: ShapeOf<"struct">, client: ShapeOf<"struct">): Test => {
  const ownField = (name: string) => (Object.hasOwn(own.fields, name) ? own.fields[name] : undefined)
  const recordKeys = ({ index }: ShapeOf<"struct">) => JSON.stringify(index.map(([key]) => key))
  const names = Object.keys(client.fields)
  // The entries of a record are tested only against the client's record with the same keys, and never against a field.
  if (recordKeys(own) !== recordKeys(client)) return alwaysUncertain
  if (own.index.length > 0 && names.some((name) => ownField(name) === undefined)) return alwaysUncertain
  const required = names.filter((name) => !client.fields[name]!.optional && ownField(name)?.optional !== false)
  // The test sees the decoded value. A field that is required there, but optional in the JSON, may not be sent.
  const mayBeOmitted = ({ name, type }: SchemaAST.PropertySignature) =>
    required.includes(name as string) && (!SchemaAST.isOptional(type) || ownField(name as string)!.mayBeOmitted)
  if (ast.propertySignatures.some(mayBeOmitted)) return alwaysUncertain
  return (value) => acceptedIf(required.every((name) => Object.hasOwn(value, name)))
}

/** Tests the length of an array. `elements` has the leading positions, and `rest` the repeated and trailing ones. */
export const testOfArray = (own: ShapeOf<"array">, client: ShapeOf<"array">): Test => {
  if (!areAligned(own, client)) return alwaysUncertain
  const min = client.elements.filter(({ optional }) => !optional).length
  const max = client.rest.length > 0 ? Number.POSITIVE_INFINITY : client.elements.length
  return ({ length }) => acceptedIf(length >= min && length <= max)
}

/** Whether each part of the server's array has a single counterpart. `Pairing.ts` tests it against only one. */
const areAligned = (own: ShapeOf<"array">, client: ShapeOf<"array">): boolean => {
  const hasTrailing = own.rest.length > 1 || client.rest.length > 1
  if (hasTrailing) return own.rest.length === client.rest.length && own.elements.length === client.elements.length
  // The server's rest may cover leading elements of the client. Those must be like its rest, as in `NonEmptyArray`.
  return own.rest.length === 0 || own.elements.length >= client.elements.length || client.isUniform === true
}
