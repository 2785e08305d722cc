/** `payloadBytes` estimates the size of a call's payload. */
import { Chunk } from "effect"
import { expect, it } from "vitest"
import { payloadBytes } from "../../src/protocol/calls/payloadBytes.ts"

it("payloadBytes measures a Chunk by its items, although its internals are cyclic", () => {
  const part = Chunk.of("x".repeat(10_000))
  expect(Math.floor(payloadBytes(part, 1_000_000) / 10_000)).toBe(1)
})
