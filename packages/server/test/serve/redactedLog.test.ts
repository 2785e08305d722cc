/** A server logs the error messages that it hides from its clients, at a limited rate. */
import { expect, it } from "@effect/vitest"
import { Array, Effect, Logger } from "effect"
import { TestClock } from "effect/testing"
import { invalidInput } from "@weft/domain/internal/errors"
import { redactErrors } from "../../src/serve/errors/redactErrors.ts"

it.effect("redactErrors logs up to 10 distinct hidden messages in 10 seconds, and counts the rest", () => {
  const lines: Array<string> = []
  const redact = redactErrors("pay")
  const fail = (n: number) => redact(invalidInput(`${"details ".repeat(100)}of key ${n}`))
  return Effect.gen(function* () {
    yield* Effect.forEach([1, 1, ...Array.range(2, 30)], fail)
    expect(lines.map((line) => Number(line.split(" ").at(-1)))).toEqual(Array.range(1, 10))
    yield* TestClock.adjust("10 seconds")
    yield* fail(1)
    // The log reports redacted errors as refusals. It counts the calls since its last line: 11 to 30, and this one.
    expect(lines[10]).toContain("Refused 21 calls")
  }).pipe(Effect.provide(Logger.layer([Logger.make(({ message }) => lines.push(String(message)))])))
})
