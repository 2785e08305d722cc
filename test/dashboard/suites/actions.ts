/** A click hits only what the person saw and meant, and the notice says what it has done. */
import { Effect, Fiber, Latch, Option, Schema } from "effect"
import type { Locator, Page as Tab } from "playwright-core"
import { describe, expect, it } from "vitest"
import { DJobs, Tx } from "@weft/domain"
import * as Lock from "@weft/domain/Lock"
import { until } from "@weft/domain/test/until"
import {
  addDeadMails,
  chargesView,
  failItems,
  failMail,
  holdCalls,
  mails,
  quietly,
  type Started,
  startCharges,
  uploads
} from "../incidents.ts"
import type { Start, Suite } from "../operator.ts"

const tooSoon = "had only just appeared or moved"

const button = (within: Tab | Locator, name: string) => within.getByRole("button", { name, exact: true }).first()

/** Waits until a click on it would count, and leaves the pointer there. */
const aimAt = async (target: Locator) => {
  await target.click({ trial: true })
  await target.hover()
}

const clickAgain = async ({ mouse }: Tab) => {
  await mouse.down({ clickCount: 2 })
  await mouse.up({ clickCount: 2 })
}

const deadUploads = ({ service }: Started) =>
  service.runPromise(Effect.map(uploads.deadLetters(), (all) => all.map(({ value }) => Option.getOrThrow(value))))

const stateOf = ({ service }: Started, id: string) =>
  service.runPromise(Effect.map(mails.get(id), (job) => Option.getOrUndefined(job)?.state))

const withDeadUploads = async (start: Start) => {
  const started = await start()
  await started.service.runPromise(failItems(uploads, ["a.pdf", "b.pdf", "c.pdf"]))
  await started.visit("data?name=uploads&section=dead")
  return started
}

/**
 * Uses what is at the middle of `target`, right after `text` has left the view. This runs in the page, so it is in time
 * however slow the test is.
 */
const useOnceGone = async (tab: Tab, target: Locator, text: string, how: "touch" | "key", within = "main") => {
  const { height, width, x, y } = (await target.boundingBox())!
  await tab.evaluate(`void (window.used = new Promise((resolve) => {
    const observer = new MutationObserver(() => {
      if (document.querySelector("${within}").textContent.includes(${JSON.stringify(text)})) return
      observer.disconnect()
      const element = document.elementFromPoint(${x + width / 2}, ${y + height / 2})
      if (${how === "touch"}) element.dispatchEvent(new PointerEvent("pointerdown", { bubbles: true, pointerType: "touch" }))
      element.dispatchEvent(new MouseEvent("click", { bubbles: true, cancelable: true, detail: ${Number(how === "touch")} }))
      resolve(element.textContent)
    })
    observer.observe(document.body, { subtree: true, childList: true, characterData: true })
  }))`)
}

const clicks: Suite = (start) => {
  it("a double click on Retry retries one dead letter, however slow it is", async () => {
    const started = await withDeadUploads(start)
    const { press, see, tab } = started
    await button(tab, "Retry").click()
    await tab.getByRole("row", { name: "a.pdf" }).waitFor({ state: "detached" })
    await aimAt(button(tab, "Retry"))
    await clickAgain(tab)
    // A later action shows that the page has handled the click.
    await button(tab.getByRole("row", { name: "c.pdf" }), "Remove").click()
    await press("Yes")
    await see(/^Removed/)
    expect(await deadUploads(started)).toEqual(["b.pdf"])
  })

  it("on a phone, a tap on Retry retries one dead letter, and the rest of a double tap nothing", async () => {
    const started = await withDeadUploads(start)
    const { see, tab } = started
    await tab.setViewportSize({ width: 390, height: 800 })
    const screen = await tab.context().newCDPSession(tab)
    await screen.send("Emulation.setTouchEmulationEnabled", { enabled: true })
    await aimAt(button(tab, "Retry"))
    const { height, width, x, y } = (await button(tab, "Retry").boundingBox())!
    await useOnceGone(tab, button(tab, "Retry"), "a.pdf", "touch")
    const touchPoints = [{ x: x + width / 2, y: y + height / 2 }]
    await screen.send("Input.dispatchTouchEvent", { type: "touchStart", touchPoints })
    await screen.send("Input.dispatchTouchEvent", { type: "touchEnd", touchPoints: [] })
    expect(await tab.evaluate("window.used")).toBe("Retry")
    await see(tooSoon)
    expect(await deadUploads(started)).toEqual(["b.pdf", "c.pdf"])
  })

  it("a tap misses the button that a poll has just moved under the finger", async () => {
    const started = await withDeadUploads(start)
    const { see, service, tab } = started
    await aimAt(button(tab, "Retry"))
    await useOnceGone(tab, button(tab, "Retry"), "a.pdf", "touch")
    await service.runPromise(uploads.removeDeadLetters(1))
    expect(await tab.evaluate("window.used")).toBe("Retry")
    await see(tooSoon)
    expect(await deadUploads(started)).toEqual(["b.pdf", "c.pdf"])
  })

  it("a tap misses the button that a notice has just uncovered", async () => {
    const started = await withDeadUploads(start)
    const { see, service, tab } = started
    await button(tab, "Remove").click()
    await service.runPromise(uploads.removeDeadLetters(1))
    await see("withdrawn")
    const { height, y } = (await button(tab, "Retry").boundingBox())!
    await tab.setViewportSize({ width: 1_280, height: Math.round(y + height / 2) + 40 })
    await tab.getByRole("button", { name: "Retry", exact: true, disabled: false }).nth(1).waitFor()
    await useOnceGone(tab, button(tab, "Retry"), "withdrawn", "touch", ".notice")
    await tab.getByText("withdrawn").dispatchEvent("click")
    expect(await tab.evaluate("window.used")).toBe("Retry")
    await see(tooSoon)
    expect(await deadUploads(started)).toEqual(["b.pdf", "c.pdf"])
  })

  it("a tap opens no job that a poll has just moved under the finger", async () => {
    const { see, service, tab, visit } = await start()
    await service.runPromise(Effect.forEach(["first", "later"], (id) => mails.add(id, { id })))
    await visit("jobs?queue=mails")
    const link = tab.getByRole("link", { name: "first" })
    await aimAt(link)
    await useOnceGone(tab, link, "first", "touch")
    await service.runPromise(mails.remove("first"))
    expect(await tab.evaluate("window.used")).toBe("later")
    await see(tooSoon)
    expect(tab.url()).not.toContain("job=")
  })

  it("a click on Pause does not resume a queue that a colleague has paused meanwhile", async () => {
    const { see, service, tab, visit } = await start()
    await service.runPromise(mails.add("hello"))
    await visit("jobs?queue=mails")
    await aimAt(button(tab, "Pause"))
    await tab.mouse.down()
    await service.runPromise(mails.pause)
    await tab.getByRole("button", { name: "Resume", disabled: false }).waitFor()
    await tab.mouse.up()
    await see(tooSoon)
    expect(await service.runPromise(mails.controls)).toMatchObject({ isPaused: true })
  })

  it("a key does not press a toggle that has just swapped, and does not repeat", async () => {
    const { service, tab, visit } = await start()
    await service.runPromise(mails.add("hello"))
    await visit("jobs?queue=mails")
    const changes: Array<string> = []
    tab.on("request", (request) => changes.push(...(request.postData()?.match(/(?<="action":")\w+/) ?? [])))
    await aimAt(button(tab, "Pause"))
    await useOnceGone(tab, button(tab, "Pause"), "Pause", "key")
    await service.runPromise(mails.pause)
    expect(await tab.evaluate("window.used")).toBe("Resume")
    await aimAt(button(tab, "Resume"))
    await button(tab, "Resume").focus()
    await tab.keyboard.down("Enter")
    await aimAt(button(tab, "Pause"))
    await button(tab, "Pause").focus()
    await tab.keyboard.down("Enter")
    await aimAt(button(tab, "Pause"))
    expect(changes).toEqual(["resume"])
  })

  it("a double click on a row opens its panel, and presses nothing there", async () => {
    const started = await start()
    const { service, tab, visit } = started
    await service.runPromise(addDeadMails("m1"))
    await visit("jobs?queue=mails")
    await tab.getByRole("link", { name: "m1" }).click()
    await clickAgain(tab)
    await aimAt(button(tab, "Retry"))
    await clickAgain(tab)
    await aimAt(button(tab, "Retry"))
    expect(await stateOf(started, "m1")).toBe("dead")
  })
}

const questions: Suite = (start) => {
  it("a question names its row, and a double click does not answer it", async () => {
    const started = await withDeadUploads(start)
    const { press, see, tab } = started
    await button(tab.getByRole("row", { name: "b.pdf" }), "Remove").click()
    await see("Remove “b.pdf” permanently?")
    await aimAt(button(tab, "Yes"))
    await clickAgain(tab)
    await press("No")
    expect(await deadUploads(started)).toHaveLength(3)
  })

  it("No answers a question whose row a poll has just moved", async () => {
    const { service, tab } = await withDeadUploads(start)
    await button(tab.getByRole("row", { name: "c.pdf" }), "Remove").click()
    await aimAt(button(tab, "No"))
    await useOnceGone(tab, button(tab, "No"), "a.pdf", "touch")
    await service.runPromise(uploads.removeDeadLetters(1))
    expect(await tab.evaluate("window.used")).toBe("No")
    expect(await tab.getByRole("alertdialog").count()).toBe(0)
  })

  it("a question about a dead job is withdrawn once a colleague has retried it", async () => {
    const started = await start()
    const { press, see, service, tab, visit } = started
    await service.runPromise(addDeadMails("m1"))
    await visit("jobs?queue=mails&job=m1")
    await press("Remove")
    await see("Remove the dead job “m1” of mails permanently?")
    await service.runPromise(mails.retry("m1"))
    await see("The question was withdrawn")
    expect(await button(tab, "Yes").count()).toBe(0)
    expect(await stateOf(started, "m1")).toBe("waiting")
  })

  it("a question about a session is withdrawn when another process gets the lock", async () => {
    const { press, process, see, tab, visit } = await start()
    const hold = (name: string) => process(name).runFork(Lock.write("/exports").withLock(Effect.never))
    const first = hold("web-2")
    await visit("locks")
    await press("End session")
    await see("End the session of web-2?")
    hold("web-3")
    await Effect.runPromise(Fiber.interrupt(first))
    await see("The question was withdrawn")
    expect(await button(tab, "Yes").count()).toBe(0)
  })

  it("Escape answers a question in a panel, which names the execution, and leaves the panel open", async () => {
    const started = await start()
    const { follow, press, see, tab, visit } = started
    await (await startCharges(started)).fail("A-17")
    await visit(chargesView)
    await follow(/A-17/)
    await press("Interrupt")
    await see("Undo the steps of the execution “order: A-17”")
    await tab.keyboard.press("Escape")
    await button(tab, "Yes").waitFor({ state: "detached" })
    await aimAt(button(tab, "Interrupt"))
  })

  it("Retry does not repeat a job that has completed since it was shown as dead", async () => {
    const started = await start()
    const { press, see, service, tab, visit } = started
    await service.runPromise(addDeadMails("m1"))
    await visit("jobs?queue=mails&job=m1")
    await aimAt(button(tab, "Retry"))
    const polls = await holdCalls(tab, "Admin.job")
    await polls.isHeld
    await service.runPromise(
      Effect.andThen(
        mails.retry("m1"),
        mails.process(() => Effect.void)
      )
    )
    await press("Retry")
    await see("The job is no longer in that state")
    expect(await stateOf(started, "m1")).toBe("completed")
  })
}

const notices: Suite = (start) => {
  it.each([
    ["Cancel job", "&job=m1"],
    ["Remove", "&job=m1"],
    ["Cancel all", ""],
    ["Remove all", ""]
  ])("%s says that an active job has yet to stop", async (name, panel) => {
    const { press, see, service, tab, visit } = await start()
    const mayEnd = Latch.makeUnsafe()
    await service.runPromise(mails.add("hello", { id: "m1" }))
    service.runFork(quietly(mails.process(() => Effect.uninterruptible(mayEnd.await))))
    try {
      await service.runPromise(until(mails.counts, ({ active }) => active === 1))
      await visit(`jobs?queue=mails&state=active${panel}`)
      await press(name)
      await press("Yes")
      const notice = tab.locator(".notice span").filter({ visible: true })
      expect(await notice.innerText()).toMatch(/^Asked (the|1) job to stop/)
      await see("cancelling")
    } finally {
      mayEnd.openUnsafe()
    }
  })

  it.each([
    ["paused", mails.pause],
    ["on hold until", mails.hold("1 day")]
  ])("a retry says that nothing starts in a queue that is %s", async (words, stop) => {
    const { press, see, service, visit } = await start()
    await service.runPromise(Effect.all([addDeadMails("m1"), mails.add("hello", { id: "m2", delay: "1 day" }), stop]))
    await visit("jobs?queue=mails&job=m2")
    await press("Run now")
    await see(`The job is ready. Nothing starts while the queue is ${words}`)
    await visit("jobs?queue=mails&state=dead")
    await press("Retry all")
    await press("Yes")
    await see(`Retried 1 job. Nothing starts while the queue is ${words}`)
  })

  it("a resume says that nothing starts in a paused workflow", async () => {
    const started = await start()
    const { follow, press, see, tab, visit } = started
    await (await startCharges(started)).fail("A-17")
    await visit(chargesView)
    await press("Pause")
    await button(tab, "Unpause").waitFor()
    await follow(/A-17/)
    await press("Resume")
    await see("Nothing starts while the queue is paused")
  })

  it("a parent shows its dead child as dead, with the error", async () => {
    const { service, tab, visit } = await start()
    const digests = DJobs.make("digests", { value: Schema.String })
    const children = [mails.ref("m1"), mails.ref("m2")]
    const add = [mails.add("a", { id: "m1", delay: "1 day" }), mails.add("b", { id: "m2", maxAttempts: 1 })]
    await service.runPromise(Tx.transact(Effect.all([...add, digests.add("all", { id: "d1", children })])))
    await service.runPromise(failMail)
    await visit("jobs?queue=digests&job=d1")
    const rows = tab.getByRole("dialog").getByRole("row", { name: "child" })
    await rows.first().waitFor()
    expect(await rows.allTextContents()).toEqual([
      expect.stringMatching(/m2.*dead.*mailbox full/),
      expect.stringMatching(/m1.*pending/)
    ])
  })
}

export const actions: Suite = (start) => {
  describe("clicks", () => clicks(start))
  describe("questions", () => questions(start))
  describe("notices", () => notices(start))
}
