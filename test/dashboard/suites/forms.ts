/** The editor shows and reads each field in one form, and says which. So it never saves damaged text. */
import { Duration, Option, Schema } from "effect"
import { expect, it } from "vitest"
import { DMap } from "@weft/domain"
import type { Start, Suite } from "../operator.ts"
import { photographer } from "../photographer.ts"

const Note = Schema.Struct({
  alias: Schema.Option(Schema.String),
  settings: Schema.Json,
  extra: Schema.Unknown,
  tags: Schema.Union([Schema.String, Schema.Array(Schema.String)]),
  code: Schema.Union([Schema.Int, Schema.String]),
  body: Schema.String,
  rank: Schema.Int,
  wait: Schema.Duration,
  due: Schema.Date,
  sent: Schema.Struct({ at: Schema.DateFromMillis })
})
const notes = DMap.make("notes", { key: Schema.Int, value: Note })
const note: typeof Note.Type = {
  alias: Option.some("ada"),
  settings: { theme: "dark" },
  extra: ["a"],
  tags: ["red"],
  code: "7",
  body: "Dear Ada,\r\n\r\nthanks.\nPS",
  rank: 1,
  wait: Duration.nanos(90_000_000_000n),
  due: new Date(0),
  sent: { at: new Date(0) }
}

const openNote = async (start: Start, hasMap: boolean) => {
  const options = { allowAnyone: true, collections: hasMap ? [notes] : [] }
  const started = await start(options, { timezoneId: "America/New_York" })
  const { press, service, tab, visit } = started
  await service.runPromise(notes.set(1, note))
  await visit("data?name=notes&entry=1")
  return {
    ...started,
    field: (name: string) => tab.locator(`[name=${name}]`),
    stored: async () => Option.getOrThrow(await service.runPromise(notes.get(1))),
    /** Returns the notice or the refusal. */
    save: async () => {
      await press("Save")
      await tab.locator("form[aria-busy=false]").waitFor()
      return (await tab.locator(".editor [role=alert]").allInnerTexts()).join() || "Saved."
    }
  }
}

export const forms: Suite = (start) => {
  it.each([true, false])("refuses JSON that lacks a quote at its field; with the map: %s", async (hasMap) => {
    const { field, press, save, stored } = await openNote(start, hasMap)
    for (const name of ["alias", "settings", "extra", "tags"])
      for (const isAsJson of [false, true]) {
        await field(name).fill((await field(name).inputValue()).replace('"', ""))
        if (isAsJson) await press("Edit as JSON")
        expect(await save(), name).toContain("not valid JSON")
        if (!isAsJson) expect(await field(name).getAttribute("aria-invalid")).toBe("true")
        await press("Discard")
      }
    expect(await stored()).toEqual(note)
  })

  it("adds a line to a text with CRLF, and keeps its other line ends", async () => {
    const { field, save, stored, tab } = await openNote(start, true)
    await field("body").press("Control+Home")
    await tab.keyboard.type("Hello\n")
    await tab.keyboard.press("Control+End")
    await tab.keyboard.type("\nBao")
    expect(await save()).toBe("Saved.")
    expect(await stored()).toEqual({ ...note, body: `Hello\r\n${note.body}\r\nBao` })
  })

  it("says the form of each field, and reads it in that form", async () => {
    const { field, save, stored, tab } = await openNote(start, true)
    await field("body").waitFor()
    await photographer(tab)("forms")
    expect(await tab.locator(".editor label").allInnerTexts()).toEqual([
      "alias JSON",
      "settings JSON",
      "extra JSON",
      "tags JSON",
      "code text",
      "body text",
      "rank number",
      "wait duration",
      "due date: 1969-12-31 19:00:00",
      "sent JSON"
    ])
    expect(await field("wait").inputValue()).toBe("90 seconds")
    for (const [name, text] of Object.entries({ code: "8", body: '{"a":1}', settings: '"8"', wait: "2 minutes" }))
      await field(name).fill(text)
    expect(await save()).toBe("Saved.")
    const saved = { ...note, code: "8", body: '{"a":1}', settings: "8", wait: Duration.nanos(120_000_000_000n) }
    expect(await stored()).toEqual(saved)
    await tab.getByLabel("Save code as").selectOption("JSON")
    expect(await save()).toBe("Saved.")
    expect(await stored()).toEqual({ ...saved, code: 8 })
  })

  it.each([true, false])("reads a day in the zone in which a search finds it; with the map: %s", async (hasMap) => {
    const { field, save, see, stored, visit } = await openNote(start, hasMap)
    await field("due").fill("2026-03-14")
    await field("sent").fill('{"at":"2026-07-01"}')
    expect(await save()).toBe("Saved.")
    const [due, at] = [new Date("2026-03-14T04:00Z"), new Date("2026-07-01T04:00Z")]
    expect(await stored()).toEqual({ ...note, due, sent: { at } })
    await visit("data?name=notes&search=due%3D2026-03-14")
    await see("1 match in 1 entry")
  })
}
