/** Runs the body of a `Tx.fn`, which is a generator function, or returns an Effect. */
import * as Effect from "effect/Effect"
import { isPromise, returnedPromise } from "../../backend/input/promises.ts"

const iteratorOf = (name: string, result: any): Iterator<any> => {
  if (Effect.isEffect(result)) return result[Symbol.iterator]()
  if (typeof result?.next === "function") return result
  if (isPromise(result)) return returnedPromise.transaction()[Symbol.iterator]()
  throw new TypeError(
    `The body of Tx.fn(${JSON.stringify(name)}) did not return an Effect. Nothing was written. Return one, or use function*`
  )
}

/** Returns a function that makes the effect of a call. Each attempt calls `body` again. */
export const functionBody = (
  name: string,
  body: (...args: Array<any>) => any
): ((...args: Array<any>) => Effect.Effect<any, any, any>) =>
  // A generator function skips `iteratorOf`, whose checks would slow a transaction in memory by 3 %.
  Reflect.get(body, Symbol.toStringTag) === "GeneratorFunction"
    ? Effect.fnUntraced(body)
    : Effect.fnUntraced(function (this: unknown, ...args: Array<unknown>) {
        // The cast is right, because Effect calls only `next`.
        return iteratorOf(name, body.apply(this, args)) as Generator<any>
      })
