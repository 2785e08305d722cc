import { Chunk } from "effect"
import { expect, it } from "vitest"
import { payloadBytes } from "../../src/protocol/calls/payloadBytes.ts"

it("counts a Chunk, which has cycles, by its items", () => {
  const part = Chunk.of("x".repeat(10_000))
  expect(Math.floor(payloadBytes(part, 1_000_000) / 10_000)).toBe(1)
})
