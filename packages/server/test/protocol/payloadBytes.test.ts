import { Chunk } from "effect"
import { expect, it } from "vitest"
import { payloadBytes } from "../../src/protocol/payloadBytes.ts"

it("counts a cycle once, and a part that only repeats each time", () => {
  const part = Chunk.of("x".repeat(10_000))
  expect(Math.floor(payloadBytes([part, part], 1_000_000) / 10_000)).toBe(2)
})
