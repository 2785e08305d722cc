/** Tests how a process reads the tickets of other processes. */
import { assert, it } from "@effect/vitest"
import { Templates } from "../src/internal/TakerTickets.ts"

it("templateOf returns undefined for a ticket whose template only a newer Weft understands", () => {
  const templates = new Templates({})
  for (const template of [[{ k: "Duration" }], [{ v: ["date", "0"] }]] as const) {
    assert.isUndefined(templates.templateOf({ sid: "a", nonce: "1", template, shown: ["is"] }))
  }
})
