/** Waits for a condition by polling. Tests use it instead of a sleep, whose length would depend on the machine. */
import * as Effect from "effect/Effect"

export interface Options {
  /** Runs between two polls. Default: a sleep that grows from 1 to 10 ms, on the clock of the test. */
  readonly pause?: Effect.Effect<unknown>
  /** After this many pauses, the wait ends with a defect. By default, the time limit of the test ends it. */
  readonly maxPauses?: number
  /** How that defect names the condition. */
  readonly what?: string
}

/** Waits until a condition is true, or until `holds` accepts the result of `look`. Then returns that result. */
export const until: {
  <E = never, R = never>(
    condition: Effect.Effect<boolean, E, R> | (() => boolean),
    options?: Options
  ): Effect.Effect<void, E, R>
  <A, E, R>(look: Effect.Effect<A, E, R>, holds: (value: A) => boolean, options?: Options): Effect.Effect<A, E, R>
} = Effect.fnUntraced(function* (
  look: Effect.Effect<any, any, any> | (() => boolean),
  second?: Options | ((value: any) => boolean),
  third?: Options
) {
  const [holds, options] = typeof second === "function" ? [second, third] : [undefined, second]
  const { maxPauses = Infinity, pause, what = "the condition" } = options ?? {}
  for (let pauses = 0; ; pauses++) {
    const value = typeof look === "function" ? look() : yield* look
    if (holds === undefined ? value : holds(value)) return holds === undefined ? undefined : value
    if (pauses === maxPauses) return yield* Effect.die(new Error(`Not after ${maxPauses} pauses: ${what}`))
    yield* pause ?? Effect.sleep(Math.min(pauses + 1, 10))
  }
})
