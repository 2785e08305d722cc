/**
 * Freezes the states of replicated objects, so that neither a command nor a reader can modify them. Code that tries to
 * modify a state gets a `TypeError`, and does so on every node alike.
 */
import * as Option from "effect/Option"
import * as Redacted from "effect/Redacted"
import * as Result from "effect/Result"

/** Objects that are frozen with everything in them. `Object.isFrozen` tells only about the object itself. */
const frozen = new WeakSet<object>()

type Parts = Readonly<Record<PropertyKey, unknown>>

/**
 * Freezes a value with everything in it: objects, arrays, instances of classes, `Map`, `Set` and `Date`. Returns `false`
 * if a part can't be frozen, such as a byte array or a private field.
 *
 * Cost: it visits only the objects that are new. `before` is an earlier version of the value. Parts that are at the
 * same position in both cost one comparison.
 */
export const freeze = (value: unknown, before?: unknown): boolean => {
  if (!isObject(value)) return true
  const visited: Array<object> = []
  let isComplete = true
  // No recursion: whether a deep value overflows the stack would differ between nodes.
  const pending: Array<readonly [object, unknown]> = [
    [value, isObject(before) && frozen.has(before) ? before : undefined]
  ]
  for (let next = pending.pop(); next !== undefined; next = pending.pop()) {
    const [object, earlier] = next
    if (frozen.has(object)) continue
    frozen.add(object)
    visited.push(object)
    const kind = kindOf(object)
    if (kind === "hidden" || (kind === "ordinary" && !freezeOne(object))) isComplete = false
    if (kind === "hidden" || kind === "time") continue
    forEachPart(object, earlier, (part, earlierPart) => {
      if (part !== earlierPart && isObject(part)) pending.push([part, earlierPart])
    })
  }
  if (!isComplete) for (const object of visited) frozen.delete(object)
  return isComplete
}

/** Freezes what can be frozen of a value that was just decoded, and returns it. Cheaper than `freeze`. */
export const freezeDecoded = <A>(value: A): A => {
  if (!isObject(value) || Object.isFrozen(value)) return value
  const kind = kindOf(value)
  if (kind === "hidden" || kind === "time") return value
  if (kind === "ordinary") freezeOne(value)
  for (const part of value instanceof Map || value instanceof Set ? value : Object.values(value)) freezeDecoded(part)
  return value
}

const isObject = (value: unknown): value is object => typeof value === "object" && value !== null

const forEachPart = (object: object, earlier: unknown, visit: (part: unknown, earlierPart: unknown) => void): void => {
  if (Array.isArray(object)) {
    const others: ReadonlyArray<unknown> = Array.isArray(earlier) ? earlier : []
    for (let i = 0; i < object.length; i++) visit(object[i], others[i])
    return
  }
  if (object instanceof Map) for (const entry of object) for (const part of entry) visit(part, undefined)
  if (object instanceof Set) for (const part of object) visit(part, undefined)
  if (Redacted.isRedacted(object)) visit(Redacted.value(object), undefined)
  const others = isObject(earlier) && !ArrayBuffer.isView(earlier) ? earlier : {}
  for (const name of Reflect.ownKeys(object)) visit(dataOf(object, name), dataOf(others, name))
}

/** The value of a field. A getter is not run. */
const dataOf = (object: object, name: PropertyKey): unknown => Object.getOwnPropertyDescriptor(object, name)?.value

/**
 * How an object can be frozen.
 * - "ordinary": the object and its content are frozen.
 * - "hidden": it has content that freezing does not protect.
 * - "effect": one of Effect's immutable types. It may cache results in its own fields, so only its content is frozen.
 * - "time": Effect's `DateTime`, which has no content.
 */
type Kind = "ordinary" | "hidden" | "effect" | "time"

const kinds = new WeakMap<object, Kind>(
  [Object, Array, Map, Set, Date, Error].map(({ prototype }) => [prototype, "ordinary"])
)

const kindOf = (object: object): Kind => {
  const prototype = Object.getPrototypeOf(object) as Parts | null
  if (prototype === null) return "ordinary"
  if (!kinds.has(prototype)) kinds.set(prototype, kindOfPrototype(prototype))
  return kinds.get(prototype)!
}

const kindOfPrototype = (prototype: Parts): Kind => {
  const source = Object.hasOwn(prototype, "constructor") ? Function.prototype.toString.call(prototype.constructor) : ""
  const ids = Object.getOwnPropertyNames(prototype).filter((name) => name.startsWith("~effect/"))
  const inherited = kindOf(prototype)
  // Built-in types keep their content inside the JavaScript engine, and private fields can't be frozen either. A class
  // with private fields is recognized by `.#` in its source text.
  const isBuiltIn = /\{\s*\[native code\]\s*\}$/.test(source) && !(prototype instanceof Error)
  if (inherited === "hidden" || isBuiltIn || source.includes(".#") || ids.some((id) => id.includes("Mutable")))
    return "hidden"
  // A subclass of `Map`, `Set` or `Date` could bypass the replaced methods (`freezeOne`) through `super`.
  if (prototype instanceof Map || prototype instanceof Set || prototype instanceof Date) return "hidden"
  if (ids.some((id) => id.startsWith("~effect/Schema"))) return "ordinary"
  if (Option.isOption(prototype) || Result.isResult(prototype)) return "ordinary"
  if (ids.some((id) => id.endsWith("/DateTime"))) return "time"
  // The inner nodes of Effect's `HashMap` have no type id, so they are recognized by `subtreeHash`. They cache their
  // hash.
  return ids.length > 0 || "subtreeHash" in prototype ? "effect" : inherited
}

const refuse = (): never => {
  throw new TypeError("The state of a replicated object is immutable. Change a copy, and assign it to `state`")
}

const throwingMethods = (names: ReadonlyArray<string>): PropertyDescriptorMap =>
  Object.fromEntries(names.map((name) => [name, { value: refuse }]))

const mapOverrides = throwingMethods(["set", "delete", "clear", "getOrInsert", "getOrInsertComputed"])
const setOverrides = throwingMethods(["add", "delete", "clear"])
const dateOverrides = throwingMethods(
  Object.getOwnPropertyNames(Date.prototype).filter((name) => name.startsWith("set"))
)

/**
 * Freezes one object, and returns whether that has worked. `Object.freeze` does not stop the methods of a `Map`, `Set`
 * or `Date`, so these are first replaced by methods that throw.
 */
const freezeOne = (object: object): boolean => {
  const methods =
    object instanceof Map
      ? mapOverrides
      : object instanceof Set
        ? setOverrides
        : object instanceof Date
          ? dateOverrides
          : undefined
  if (methods !== undefined) {
    // The application may have frozen the object itself. Then its methods can't be replaced any more.
    if (!Object.isExtensible(object)) return Object.keys(methods).every((name) => dataOf(object, name) === refuse)
    Object.defineProperties(object, methods)
  }
  Object.freeze(object)
  return true
}
