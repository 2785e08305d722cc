/** The editor of a map's entry saves what was typed, or refuses. It loses no draft, and shows no hidden secret. */
import { BigDecimal, Option, Redacted, Schema } from "effect"
import type { Page } from "playwright-core"
import { expect, it } from "vitest"
import { DCounter, DMap } from "@weft/domain"
import { hangMillis } from "@weft/domain/test/timeouts"
import type { Start, Suite } from "../operator.ts"
import { photographer } from "../photographer.ts"

const Person = Schema.Struct({
  name: Schema.NonEmptyString,
  email: Schema.String,
  born: Schema.Date,
  balance: Schema.BigDecimal,
  nickname: Schema.NullOr(Schema.String),
  note: Schema.optionalKey(Schema.String),
  rank: Schema.optional(Schema.Int),
  address: Schema.Struct({ city: Schema.String, since: Schema.Date })
})
const people = DMap.indexed("people", {
  key: Schema.Int,
  value: Person,
  indexes: { login: { fields: ["email"], unique: true } }
})
const ada: typeof Person.Type = {
  name: "Ada",
  email: "ada@example.org",
  born: new Date("1985-03-04"),
  balance: BigDecimal.fromStringUnsafe("1.25"),
  nickname: "A",
  address: { city: "Oslo", since: new Date(0) }
}

const logins = DMap.make("logins", {
  key: Schema.Int,
  value: Schema.Struct({
    name: Schema.String,
    password: Schema.Redacted(Schema.String),
    token: Schema.optionalKey(Schema.Redacted(Schema.String))
  })
})

const eventually = <A>(read: () => Promise<A>) => expect.poll(read, { timeout: hangMillis })

/** Holds back the requests of an RPC until `release`, and counts them. */
const hold = async (tab: Page, rpc: string) => {
  const [released, held] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  const requests = { count: 0, isHeld: held.promise, release: released.resolve }
  await tab.route(/\/rpc/, async (route) => {
    if (route.request().postData()?.includes(`"${rpc}"`) !== true) return route.fallback()
    requests.count++
    held.resolve()
    await released.promise
    return route.continue()
  })
  return requests
}

const openAda = async (start: Start) => {
  const started = await start({ allowAnyone: true, collections: [people] })
  const { press, see, service, tab, visit } = started
  await service.runPromise(people.set(1, ada))
  await visit("data?name=people&entry=1")
  const field = (name: string) => tab.locator(`[name=${name}]`)
  await field("name").waitFor()
  return {
    ...started,
    field,
    stored: async () => Option.getOrUndefined(await service.runPromise(people.get(1))),
    save: async () => {
      await press("Save")
      await tab.getByRole("button", { name: "Save", disabled: true }).waitFor()
      await see("Saved.")
    }
  }
}

const typedText: Suite = (start) => {
  it("refuses a number or a date that is not plainly meant, and saves null for null", async () => {
    const { field, press, save, see, stored } = await openAda(start)
    for (const [name, text, why] of [
      ["balance", "", "but it is empty"],
      ["born", "1985-02-30", "not a day of the calendar"],
      ["born", "03.04.1985", "is ambiguous"],
      ["born", "3", "is not a date"],
      ["born", "1985-03-04 10:00", "has no time zone"]
    ] as const) {
      await field(name).fill(text)
      await press("Save")
      await see(why)
      await press("Discard")
    }
    expect(await stored()).toEqual(ada)
    await field("nickname").fill("null")
    await save()
    expect(await stored()).toEqual({ ...ada, nickname: null })
  })

  it("sets and removes optional fields, and tells null from the text null", async () => {
    const { field, save, stored, tab } = await openAda(start)
    const choice = (name: string) => tab.getByLabel(`Save ${name} as`)
    expect(await field("note").getAttribute("placeholder")).toBe("absent")
    await field("note").fill('"new"')
    await field("rank").fill("3")
    await choice("nickname").selectOption("null")
    await save()
    expect(await stored()).toStrictEqual({ ...ada, note: '"new"', rank: 3, nickname: null })
    expect([await field("nickname").inputValue(), await choice("nickname").inputValue()]).toEqual(["", "null"])
    expect(await choice("rank").locator("option").allInnerTexts()).toEqual(["value", "absent"])

    await field("nickname").fill("null")
    await tab.getByText("will be null").waitFor()
    await photographer(tab)("editor")
    await choice("nickname").selectOption("exact text")
    await field("note").fill("")
    await choice("note").selectOption("exact text")
    await choice("rank").selectOption("absent")
    await save()
    expect(await stored()).toStrictEqual({ ...ada, note: "", nickname: "null" })
    expect([await field("nickname").inputValue(), await choice("nickname").inputValue()]).toEqual(["null", "text"])

    await choice("note").selectOption("absent")
    await field("rank").fill("4")
    await tab.getByRole("button", { name: "Edit as JSON" }).click()
    await save()
    expect(await stored()).toStrictEqual({ ...ada, nickname: "null", rank: 4 })
  })

  it("says what a field will be by the struct of the union that the entry is", async () => {
    const value = Schema.Union([
      Schema.TaggedStruct("Letter", { to: Schema.String, note: Schema.String }),
      Schema.TaggedStruct("Parcel", { to: Schema.NullOr(Schema.String), grams: Schema.Int })
    ])
    const post = DMap.make("post", { key: Schema.Int, value })
    const { press, service, tab, visit } = await start({ allowAnyone: true, collections: [post] })
    await service.runPromise(post.set(1, { _tag: "Letter", to: "Ada", note: "urgent" }))
    await visit("data?name=post&entry=1")
    const save = async (typed: Record<string, string>) => {
      for (const [name, text] of Object.entries(typed)) await tab.locator(`[name=${name}]`).fill(text)
      expect(await tab.getByText("will be").count()).toBe(0)
      await press("Save")
      await tab.getByRole("button", { name: "Save", disabled: true }).waitFor()
      return Option.getOrThrow(await service.runPromise(post.get(1)))
    }
    expect(await save({ to: "null", note: "" })).toEqual({ _tag: "Letter", to: "null", note: "" })
    await tab.getByLabel("Save note as").selectOption("absent")
    expect(await save({ _tag: "Parcel", to: "Bao", grams: "20" })).toEqual({ _tag: "Parcel", to: "Bao", grams: 20 })
  })

  it("shows and sets null in a record", async () => {
    const labels = DMap.make("labels", {
      key: Schema.Int,
      value: Schema.Record(Schema.String, Schema.NullOr(Schema.String))
    })
    const { press, see, service, tab, visit } = await start({ allowAnyone: true, collections: [labels] })
    await service.runPromise(labels.set(1, { team: "billing", owner: null }))
    await visit("data?name=labels&entry=1")
    expect(await tab.getByLabel("Save owner as").inputValue()).toBe("null")
    await tab.getByLabel("Save team as").selectOption("null")
    await press("Save")
    await see("Saved.")
    expect(Option.getOrThrow(await service.runPromise(labels.get(1)))).toEqual({ team: null, owner: null })
  })

  it("shows a refusal at its field, on the screen of a phone", async () => {
    const { field, press, service, stored, tab } = await openAda(start)
    await service.runPromise(people.set(2, { ...ada, email: "bao@example.org" }))
    await tab.setViewportSize({ width: 390, height: 420 })
    const refused = tab.locator("[aria-invalid=true]:focus")
    const isRefused = async (name: string | null, why: string, selected = "") => {
      await press("Save")
      expect(await refused.getAttribute("name")).toBe(name)
      const alert = tab.locator(`[id="${await refused.getAttribute("aria-describedby")}"]`)
      expect(await alert.innerText()).toContain(why)
      await photographer(tab)(`refused-${name}`)
      for (const box of [await refused.boundingBox(), await alert.boundingBox()])
        expect([box!.y >= 0, box!.y + box!.height <= 420]).toEqual([true, true])
      const selection =
        "document.activeElement.value.slice(document.activeElement.selectionStart, document.activeElement.selectionEnd)"
      if (selected !== "") expect(await tab.evaluate(selection)).toBe(selected)
      await press("Discard")
    }
    await field("name").fill("")
    await isRefused("name", "a length of at least 1")
    await field("email").fill("bao@example.org")
    await field("name").fill("Ada L.")
    await isRefused("email", "has the same login")
    await field("address").fill('{"city":"Oslo","since":"2025-02-30"}')
    await isRefused("address", "address.since", '"2025-02-30"')
    await field("born").fill("3.4.1985")
    await press("Edit as JSON")
    await isRefused(null, "is ambiguous", '"3.4.1985"')
    expect(await stored()).toEqual(ada)
  })
}

const secrets: Suite = (start) =>
  void it("hides the secrets in a draft, and saves them as they were typed", async () => {
    const { press, see, service, tab, visit } = await start()
    await service.runPromise(logins.set(1, { name: "Ada", password: Redacted.make("hunter1") }))
    await visit("data?name=logins&entry=1")
    const json = tab.getByLabel("Value as JSON")
    const toggle = (name: string) => tab.getByRole("dialog").getByRole("button", { name }).click()
    const shown = () =>
      tab.evaluate<string>(
        "[...document.querySelectorAll('.editor :is(input, textarea)')].map((it) => it.value).join()"
      )
    const hide = async (expected: string) => {
      await toggle("Hide secrets")
      await eventually(shown).toBe(expected.replaceAll("*", "••••••••"))
    }
    const show = async (expected: string) => {
      await toggle("Show secrets")
      await eventually(shown).toBe(expected)
    }
    await tab.locator("[name=name]").fill("Ada L.")
    await show("Ada L.,hunter1,")
    await tab.locator("[name=token]").fill("hunter2")
    await hide("Ada L.,*,*")
    await show("Ada L.,hunter1,hunter2")
    await press("Edit as JSON")
    expect(JSON.parse(await json.inputValue())).toEqual({ name: "Ada L.", password: "hunter1", token: "hunter2" })
    for (const [typed, hidden] of [
      ['{"name": "B", "password": "hunter3', "*"],
      ['{"name": "B", "pasword": ["hunter3"]}', '{"name": "B", "pasword": *}'],
      ['{"name": "B", "password": "hunter3", "token": "hunter4"}', '{"name": "B", "password": *, "token": *}']
    ] as const) {
      await json.fill(typed)
      await hide(hidden)
      expect(await json.isDisabled()).toBe(true)
      await show(typed)
    }
    // Hiding needs no server.
    const polls = await hold(tab, "Admin.entry")
    await hide('{"name": *, "password": *, "token": *}')
    polls.release()
    await eventually(shown).toContain('"B"')
    await photographer(tab)("hidden-json")
    await press("Save")
    await see("Saved.")
    expect(await shown()).toBe("B,••••••••,••••••••")
    const { name, password, token } = Option.getOrThrow(await service.runPromise(logins.get(1)))
    expect([name, Redacted.value(password), Redacted.value(token!)]).toEqual(["B", "hunter3", "hunter4"])
  })

const drafts: Suite = (start) => {
  it("saves once for a double click or a second Enter, and keeps what is typed meanwhile", async () => {
    const { field, save, see, stored, tab } = await openAda(start)
    const edits = await hold(tab, "Admin.edit")
    await field("name").fill("Ada L.")
    await tab.getByRole("button", { name: "Save", exact: true }).dblclick()
    await edits.isHeld
    await field("email").fill("new@example.org")
    await tab.keyboard.press("Enter")
    // The next save must not depend on a poll.
    const polls = await hold(tab, "Admin.entry")
    edits.release()
    await see("Saved. What you have typed since is not saved yet.")
    expect([edits.count, await stored()]).toEqual([1, { ...ada, name: "Ada L." }])
    expect([await field("name").inputValue(), await field("email").inputValue()]).toEqual(["Ada L.", "new@example.org"])
    await save()
    expect(await stored()).toEqual({ ...ada, name: "Ada L.", email: "new@example.org" })
    // A save that changes nothing leaves a version that the next one can use.
    await field("name").fill("Ada")
    await field("name").fill("Ada L.")
    await save()
    await field("name").fill("Ada K.")
    await save()
    expect(await tab.getByRole("alert").count()).toBe(0)
    polls.release()
  })

  it("asks before it drops a draft, and keeps it if the entry is removed", async () => {
    const { field, follow, see, service, tab } = await openAda(start)
    const isAsked = async (leave: () => Promise<unknown>, answer: "accept" | "dismiss" = "dismiss") => {
      const asked = tab.waitForEvent("dialog").then((dialog) => dialog[answer]())
      await Promise.all([asked, leave()])
    }
    await field("name").click()
    await field("name").fill("Ada L.")
    for (const leave of [
      () => tab.mouse.click(20, 400),
      () => tab.keyboard.press("Escape"),
      () => tab.keyboard.press("Escape"),
      () => follow("Close"),
      () => tab.evaluate("setTimeout(() => location.reload())")
    ]) {
      await isAsked(leave)
      await eventually(() => tab.evaluate("location.hash")).toContain("entry=1")
      await field("name").waitFor()
      expect(await field("name").inputValue()).toBe("Ada L.")
    }
    await service.runPromise(people.remove(1))
    await see("Someone has removed this entry")
    expect(await field("name").inputValue()).toBe("Ada L.")
    await isAsked(() => follow("Close"), "accept")
    await field("name").waitFor({ state: "detached" })
  })
}

const removals: Suite = (start) => {
  it("refuses to remove an entry that has changed since it was shown", async () => {
    const { field, press, see, service, stored, tab } = await openAda(start)
    await press("Remove entry")
    await service.runPromise(people.set(1, { ...ada, name: "Ada K." }))
    await see("The question was withdrawn")
    expect(await field("name").inputValue()).toBe("Ada K.")

    const removal = await hold(tab, "Admin.change")
    await press("Remove entry")
    await press("Yes")
    await removal.isHeld
    await service.runPromise(people.set(1, { ...ada, name: "Ada L." }))
    removal.release()
    await see("The entry was changed since you opened it. Nothing was removed")
    expect(await stored()).toMatchObject({ name: "Ada L." })

    await eventually(() => field("name").inputValue()).toBe("Ada L.")
    await press("Remove entry")
    await press("Yes")
    await see("There is no such entry.")
    expect(await stored()).toBeUndefined()
  })

  it("refuses to remove a counter that has changed since it was shown", async () => {
    const { press, see, service, tab, visit } = await start()
    const sales = DCounter.byKey("sales", { key: Schema.String })
    await service.runPromise(sales.add("tea", 5))
    await visit("data?name=sales")
    const removal = await hold(tab, "Admin.change")
    await press("Remove")
    await press("Yes")
    await removal.isHeld
    await service.runPromise(sales.add("tea", 2))
    removal.release()
    await see("The counter has changed from 5 to 7. Nothing was removed")
    await tab.getByRole("cell", { name: "7", exact: true }).waitFor()
    await press("Remove")
    await press("Yes")
    await see(/^Removed/)
    expect(await service.runPromise(sales.entries())).toEqual([])
  })
}

export const editor: Suite = (start) => [typedText, secrets, drafts, removals].forEach((suite) => suite(start))
