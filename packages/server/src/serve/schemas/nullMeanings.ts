/**
 * Keeps `undefined` from becoming `null` between two releases of an application, and the reverse
 * (`protocol/calls/nulls.ts`).
 *
 * A position is *disputed* if its `null` has another meaning for the client than for the server. Only for such a client
 * does the server look at the JSON of each payload and result. A `null` at a disputed position fails the call, and so its
 * transaction changes nothing. All other values pass.
 */
import * as Effect from "effect/Effect"
import { memoize } from "effect/Function"
import * as Predicate from "effect/Predicate"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { forWire, type Shape } from "@weft/domain/core/values/Shape"
import { Layouts } from "@weft/domain/core/values/ShapeLayout"
import { JsonCodec } from "@weft/domain/internal"
import type { StoreError } from "@weft/domain/StoreError"
import type { Described, FindDisputed, Member, Operation, ServerCall } from "../../collections/Kind.ts"
import { markOf, type NullPosition, nullPositionsOf, partsOf } from "../../protocol/calls/nulls.ts"
import { structOf } from "../../protocol/calls/payloads.ts"
import { disputedInput, disputedOutput } from "../../protocol/protocolError.ts"
import { wire } from "../../protocol/Wire.ts"
import { cachedByText } from "./verdicts.ts"

const layoutOf = memoize((schema: Schema.Constraint) => {
  const shape = forWire(schema)
  const layouts = new Layouts(shape)
  return { shape, layouts, positions: nullPositionsOf(shape, layouts) }
})

/** Removes the first name of a path, which says whether it is in a key, a value, a result and so on. */
const withoutRoot = (path: string): string => path.replace(/^\/[^/]*/, "")

const finderOf = (all: ReadonlyArray<NullPosition>, disputed: ReadonlyArray<NullPosition>): FindDisputed => {
  // A position in a call's Schema stands for those of the collection that share the longest end of its path.
  const disputeAt = ({ kinds, path }: NullPosition) => {
    const ends = all.filter((each) => each.kinds === kinds && path.endsWith(withoutRoot(each.path)))
    const longest = Math.max(...ends.map((each) => withoutRoot(each.path).length))
    return ends.find((each) => withoutRoot(each.path).length === longest && disputed.includes(each))?.path
  }
  const disputesIn = memoize(
    (schema: Schema.Constraint) => new Map(layoutOf(schema).positions.map((each) => [each.shape, disputeAt(each)]))
  )
  return (schema, whole) => {
    const { layouts, shape: root } = layoutOf(schema)
    const disputes = disputesIn(schema)
    const find = (shape: Shape, json: unknown): string | undefined => {
      if (json === null) return disputes.get(shape) ?? disputes.get(layouts.resolve(shape))
      if (!Predicate.isObjectOrArray(json)) return undefined
      const tag = Predicate.hasProperty(json, "$weft") && Predicate.hasProperty(json, "value") ? json : undefined
      const content = tag === undefined ? json : tag.value
      if (!Predicate.isObjectOrArray(content)) return undefined
      for (const member of layouts.stored(shape).filter((each) => mayHave(layouts, each, content)))
        for (const part of partsOf(layouts, member))
          for (const each of part.select(content)) {
            const found = find(part.shape, each)
            if (found !== undefined) return found
          }
      return undefined
    }
    return find(root, whole)
  }
}

/** Whether some JSON may be that of a member of a union, as far as the member's tags tell. */
const mayHave = (layouts: Layouts, member: Shape, json: object): boolean =>
  [...layouts.tags(member)].every(([name, literal]) => {
    const found: unknown = Reflect.get(json, name)
    return !literal.startsWith('"') || found === undefined || JSON.stringify(found) === literal
  })

const cachedFinder = cachedByText<FindDisputed | undefined>()

/** Returns `undefined` if no position is disputed with the client that has this outline. */
export const disputesWith = (own: Described, outline: string | undefined): FindDisputed | undefined => {
  if (outline === undefined || outline === own.nulls().outline) return undefined
  return cachedFinder(own.signature(), outline, () => {
    const { positions } = own.nulls()
    const [marks, ownMarks] = [outline, own.nulls().outline].map((text) => new Set(text.split(" ")))
    const disputed = positions.filter(({ meaning, path }) => {
      const [same, other] = [markOf(path, meaning), markOf(path, meaning === "null" ? "undefined" : "null")]
      // Members of a union may share a path, and differ in its meaning on both sides alike.
      return marks!.has(other) && !(marks!.has(same) && ownMarks!.has(other))
    })
    return disputed.length === 0 ? undefined : finderOf(positions, disputed)
  })
}

/** Returns a function that fails if the JSON of a value has a disputed `null`. */
const checkOf = (schema: Schema.Constraint, errorOf: (path: string) => StoreError) => {
  let encode: ((value: unknown) => Effect.Effect<unknown, unknown>) | undefined
  return (find: FindDisputed, value: unknown): Effect.Effect<void, StoreError> => {
    if (layoutOf(schema).positions.length === 0) return Effect.void
    encode ??= Schema.encodeUnknownEffect(JsonCodec.of(wire(schema)))
    // A value without JSON is not sent under this Schema.
    return Effect.flatMap(
      Effect.orElseSucceed(encode(value), () => undefined),
      (json) => {
        const path = find(schema, json)
        return path === undefined ? Effect.void : Effect.fail(errorOf(path))
      }
    )
  }
}

/** Makes an operation refuse disputed values. Returns the same operation if its collection has no `null` in its JSON. */
export const refusingDisputedNulls = <O extends Operation>({ described, name }: Member, operation: O): O => {
  if (described === undefined || described.nulls().outline === "") return operation
  const checkPayload = checkOf(structOf(operation.payload), (path) => disputedInput(name, path))
  const checkResult = checkOf(operation.success, (path) => disputedOutput(name, path))
  const checkError = checkOf(operation.error ?? Schema.Never, (path) => disputedOutput(name, path))
  const given: Operation = operation
  if (given.mode === "feed") {
    const run = (payload: unknown, server: ServerCall) => {
      const find = server.findDisputed
      if (find === undefined) return given.run(payload, server)
      const elements = Stream.unwrap(Effect.map(checkPayload(find, payload), () => given.run(payload, server)))
      return Stream.tap(elements, (element) => checkResult(find, element))
    }
    return { ...operation, run }
  }
  const checked = (payload: unknown, server: ServerCall) => {
    const find = server.findDisputed
    if (find === undefined) return given.run(payload, server)
    return checkPayload(find, payload).pipe(
      Effect.andThen(() => Effect.tapError(given.run(payload, server), (error) => checkError(find, error))),
      Effect.tap((result) => checkResult(find, result))
    )
  }
  if (given.isSigned !== true) return { ...operation, run: checked }
  const run = (payload: unknown, server: ServerCall) =>
    Effect.flatMapEager(server.learnNulls, () => checked(payload, server))
  return { ...operation, run }
}
