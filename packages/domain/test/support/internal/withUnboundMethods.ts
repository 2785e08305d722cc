/**
 * Turns an object into one whose methods can be called without it, as in `Effect.forEach(ids, users.get)`. The tests
 * use such objects, which checks that users can pass the methods around like functions.
 */

const originals = new WeakMap<object, object>()

/** Effects, streams and options are results. Any other object that a method returns has methods, too. */
const isHandle = (value: unknown): value is object => typeof value === "object" && value !== null && !("pipe" in value)

export const withUnboundMethods = <A extends object>(handle: A): A => {
  const proxy = new Proxy(handle, {
    get: (target, name) => {
      const member: unknown = Reflect.get(target, name, target)
      if (typeof member !== "function") return member
      return (...args: ReadonlyArray<unknown>) => {
        const result: unknown = Reflect.apply(
          member,
          undefined,
          // A handle may recognise others of its kind by their own properties.
          args.map((arg) => originals.get(arg as object) ?? arg)
        )
        return isHandle(result) ? withUnboundMethods(result) : result
      }
    }
  })
  originals.set(proxy, handle)
  return proxy
}
