/** Tests how a process reads the tickets of other processes. */
import { assert, it } from "@effect/vitest"
import { Templates } from "../src/internal/TakerTickets.ts"

it("a template of a newer version of Weft is left to that version", () => {
  const templates = new Templates({})
  for (const template of [[{ k: "Duration" }], [{ v: ["date", "0"] }]] as const) {
    assert.isUndefined(templates.templateOf({ sid: "a", nonce: "1", template, shown: ["is"] }))
  }
})
