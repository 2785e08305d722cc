/** Each count agrees with its list, each problem leads to what it speaks of, and the overview has all dead work. */
import { Array, Effect, Exit, Schedule, Schema, Scope } from "effect"
import type { Page as Tab } from "playwright-core"
import { expect, it, onTestFinished } from "vitest"
import { DJobs, DMap, DSet, DTopic } from "@weft/domain"
import { hangMillis } from "@weft/domain/test/timeouts"
import { until } from "@weft/domain/test/until"
import { isFullScale } from "@weft/domain/testing/scale"
import { labelOf } from "../../../packages/server/dashboard/lists.ts"
import { type JobList, pageRows } from "../../../packages/server/src/protocol/operators/AdminResponses.ts"
import { type WorkState, workStates } from "../../../packages/server/test/admin/workStates.ts"
import type { Suite } from "../operator.ts"

const eventually = <A>(look: () => Promise<A>, message?: string) =>
  expect.poll(look, { timeout: hangMillis, ...(message !== undefined && { message }) })

const tabsIn = (tab: Tab) => tab.getByRole("navigation", { name: "Parts" })

/** The current tab, and the number of rows below it. `undefined` while these are loading. */
const shownList = (tab: Tab) =>
  tab.evaluate<{ title: string; rows: number } | undefined>(`{
    const card = document.querySelector(".tabs")?.parentElement
    const title = card?.querySelector(".tabs [aria-current]")?.textContent.trim()
    title && !card.textContent.includes("Loading…") ? { title, rows: card.querySelectorAll("tbody tr").length } : undefined
  }`)

const listsOf = ({ name, view }: WorkState): ReadonlyArray<string> => {
  if (view === "jobs") return ["waiting", "active", "failing", "planned", "blocked", "completed", "dead", "cancelled"]
  if (view === "workflows") return ["ready", "running", "suspended", "stalled", "failed"]
  if (name.startsWith("topic")) return ["messages", "dead"]
  return name.startsWith("space")
    ? ["available", "delayed", "leased", "dead", "takers"]
    : ["waiting", "delayed", "leased", "dead"]
}

const Mail = Schema.Union([
  Schema.TaggedStruct("Digest", { n: Schema.Int }),
  Schema.TaggedStruct("Welcome", { n: Schema.Int })
])
const mails = DJobs.make("mails", { value: Mail })

export const counts: Suite = (start) => {
  it("each count is the length of its list, and each problem leads to a list with rows", async () => {
    const { service, tab, visit } = await start()
    const scope = Scope.makeUnsafe()
    onTestFinished(() => Effect.runPromise(Scope.close(scope, Exit.void)))
    // The cast is right, because a state needs only a store and a scope.
    for (const { plant } of workStates) await service.runPromise(Scope.provide(plant, scope) as Effect.Effect<unknown>)

    for (const state of workStates) {
      const { collection, counts, name, view } = state
      await visit(`${view}?${new URLSearchParams({ [view === "data" ? "name" : "queue"]: collection })}`)
      await tab.getByRole("heading", { name }).waitFor()
      for (const [i, list] of listsOf(state).entries()) {
        const [title, count] = [view === "jobs" ? labelOf(list as JobList) : list, counts[list] ?? 0]
        await tabsIn(tab).getByRole("link").nth(i).dispatchEvent("click")
        await eventually(() => shownList(tab), name).toEqual({
          title: `${title} ${count}`,
          rows: Math.min(count, pageRows)
        })
      }
    }

    // The last of them appear when their work has been late for a minute.
    await visit("overview")
    const problems = tab.getByRole("region", { name: "Problems" }).getByRole("link")
    const links = async () => {
      const all = await problems.evaluateAll((links: Array<any>) =>
        links.map((link): string => link.getAttribute("href"))
      )
      return all.filter((link) => /[?&](state|section)=/.test(link))
    }
    await eventually(links).toHaveLength(workStates.flatMap(({ leadsTo }) => leadsTo).length)
    for (const link of new Set(await links())) {
      await visit(link.slice(1))
      const params = new URLSearchParams(link.split("?")[1])
      const { counts, name } = workStates.find(
        ({ collection }) => collection === (params.get("queue") ?? params.get("name"))
      )!
      const count = counts[(params.get("state") ?? params.get("section"))!]
      expect(count, link).toBeGreaterThan(0)
      await tab.getByRole("heading", { name }).waitFor()
      // Of a topic's dead letters, a link shows those of one subscription.
      const rows = Math.min(count!, pageRows) / (params.has("subscription") ? 2 : 1)
      await eventually(() => shownList(tab), link).toMatchObject({ rows })
    }
  })

  it("a heading counts a single row in the singular", async () => {
    const { service, tab, visit } = await start()
    const map = DMap.make("map", { key: Schema.Int, value: Schema.Int })
    const set = DSet.make("set", { value: Schema.Int })
    const note = () => tab.locator(".heading .muted").innerText()
    await service.runPromise(Effect.andThen(map.set(1, 1), set.add(1)))
    await visit("data?name=set")
    await eventually(note).toBe("DSet · 1 element")
    await visit("data?name=map")
    await eventually(note).toBe("DMap · 1 entry")
    await service.runPromise(map.set(2, 2))
    await eventually(note).toBe("DMap · 2 entries")
  })

  it("the overview counts the dead jobs of each name by their errors", async () => {
    const { follow, see, service, tab, visit } = await start()
    const digests = isFullScale ? 10_000 : 120
    const die = (_tag: "Digest" | "Welcome", count: number, total: number) =>
      Effect.andThen(
        Effect.forEach(Array.chunksOf(Array.range(1, count), 500), (page) =>
          mails.addMany(page.map((n) => ({ value: { _tag, n }, maxAttempts: 1 })))
        ),
        Effect.raceFirst(
          mails.worker(
            ({ _tag, n }) => Effect.fail(_tag === "Welcome" ? "no template" : n <= 7 ? "mailbox full" : "refused"),
            { concurrency: 32 }
          ),
          until(mails.counts, ({ dead }) => dead === total)
        )
      )
    await service.runPromise(Effect.andThen(die("Welcome", 2, 2), die("Digest", digests, digests + 2)))
    await visit("overview")
    const [all, refused] = [digests, digests - 7].map((n) => n.toLocaleString("en"))
    await see(`mails, jobs "Digest": ${all} dead jobs, ${refused} of them with this error`)
    await tab.getByRole("link", { name: /^error refused .* 7 with: mailbox full/ }).waitFor()
    await follow(/no template mails, jobs "Welcome": 2 dead jobs Job/)
    await eventually(() => shownList(tab)).toMatchObject({ rows: 2 })
  })

  it("the dead letters of a subscription are not behind those of another", async () => {
    const { follow, see, service, tab, visit } = await start()
    const news = DTopic.make("news", { value: Schema.Int })
    const giveUpOn = (name: string, count: number) =>
      Effect.flatMap(news.subscribe(name, { from: "start" }), ({ deadLetters, worker }) =>
        Effect.raceFirst(
          worker(({ value }) => (value > count ? Effect.void : Effect.fail(`${name} is down`)), {
            retry: Schedule.recurs(0)
          }),
          until(deadLetters(), ({ length }) => length === count)
        )
      )
    await service.runPromise(
      Effect.all([news.publishAll(Array.range(1, 55)), giveUpOn("audit", 55), giveUpOn("mail", 2)])
    )
    await visit("overview")
    await see('"audit": 55 dead letters')
    await follow('"mail": 2 dead letters')
    await eventually(() => shownList(tab)).toEqual({ title: "dead 2 of 57", rows: 2 })
    await follow("Show all")
    await eventually(() => shownList(tab)).toEqual({ title: "dead 57", rows: pageRows })
  })
}
