/**
 * Takers that compete for one collection take in another way than a lone one. Items, tuples and jobs must still get the
 * same deliveries.
 *
 * For example, a value has at most 3 deliveries. The handler of "2" fails once, and that of "6" fails three times. So
 * "2" has the deliveries 1 and 2, and "6" has 1, 2 and 3, and is then dead. That holds for one worker as for four
 * servers.
 *
 * `fill` adds values, and `start` starts the takers: by default, two workers on two servers, with 16 slots in all.
 * `finish(n)` expects exactly n runs of handlers, which are then in `runs` (`stage.ts`).
 */
import { Effect, Schema } from "effect"
import { describe, expect, it } from "vitest"
import type { Step } from "../../outages/table.ts"
import { type Handler, items, jobs, tuples } from "../kinds.ts"
import { briefWork, type Layout, maxOvertaken, numbers, onStage, slots, twoServers } from "./stage.ts"

const competitions: Record<string, Layout> = {
  "2 servers": twoServers,
  "4 servers": { side: "remote", processes: 4 },
  "2 servers whose connections break": { ...twoServers, hasCuts: true },
  "loops on 2 servers": { ...twoServers, hasLoops: true },
  "2 local workers": { side: "local", processes: 2 },
  "loops in 4 local processes": { side: "local", processes: 4, hasLoops: true }
}

describe.each(Object.entries({ items, tuples, jobs }))("%s", (kindName, kind) => {
  const backoff = kindName === "jobs" ? {} : { redeliverAfter: 100 }
  const handle = kind.make({ value: Schema.String, maxDeliveries: 3, ...backoff })

  describe("have the results and the deliveries of a lone worker, nearly in its order", () => {
    const values = numbers(78)
    /** How many deliveries of a value fail. After 3, it is dead. */
    const failuresOf = (value: string) => [0, 0, 1, 0, 0, 0, 3, 0, 0, 2, 0, 0, 0][Number(value) % 13]!
    const handler: Handler = (delivery) => {
      const fails = delivery.number <= failuresOf(delivery.value)
      return Effect.andThen(briefWork(delivery), fails ? Effect.fail("failed") : Effect.void)
    }
    const expected = {
      deliveries: values.map((value) => [1, 2, 3].slice(0, failuresOf(value) + 1)),
      dead: values.filter((value) => failuresOf(value) === 3),
      isEmpty: true
    }
    const deadValues: Step =
      kindName === "jobs" ? handle.list("dead", { limit: values.length }) : handle.deadLetters({ limit: values.length })

    const play = (layout: Layout) =>
      onStage(
        kind,
        handle,
        function* ({ fill, finish, local, runs, start }) {
          yield* fill(values)
          yield* start(handler)
          yield* finish(expected.deliveries.flat().length)
          const dead: Array<any> = yield* local(deadValues)
          const next = Effect.timeoutOption(local(kind.ways.process!(handle, briefWork)), "5 seconds")
          // A response that is lost delays its items.
          if (layout.hasCuts !== true) expect(maxOvertaken(runs, values)).toBeLessThanOrEqual(slots)
          return {
            deliveries: values.map((value) => runs.filter((run) => run.value === value).map(({ number }) => number)),
            dead: dead
              .map((each) => String((each.value ?? each.tuple).value))
              .toSorted((a, b) => Number(a) - Number(b)),
            isEmpty: (yield* next)._tag === "None"
          }
        },
        layout
      )

    it.each(["local", "remote"] as const)("with one %s worker", async (side) => {
      expect(await play({ side, processes: 1 })).toEqual(expected)
    })

    it.each(Object.entries(competitions))("with %s", async (_, layout) => {
      expect(await play(layout)).toEqual(expected)
    })
  })

  it("that have expired in a backlog never run", () =>
    onStage(kind, handle, function* ({ fill, finish, runs, start }) {
      const values = numbers(150)
      const expires = (i: number) => i % 3 === 1 || (i >= 80 && i < 110)
      yield* fill(values, (value, i) => kind.put(handle, value, expires(i) ? 50 : "1 hour"))
      yield* Effect.delay(start(), 100)
      const live = values.filter((_, i) => !expires(i))
      yield* finish(live.length)
      expect(runs.map(({ value }) => value).toSorted()).toEqual(live.toSorted())
    }))

  it("that one client can't decode go to the other, and lose no delivery", () => {
    // The second client has this release, which refuses the values that begin with "new".
    const older = kind.make({ value: Schema.String.check(Schema.isPattern(/^\d/)), maxDeliveries: 3, ...backoff })
    return onStage(
      kind,
      handle,
      function* ({ fill, finish, runs, runsOf, start }) {
        const values = numbers(80).map((value, i) => (i % 5 === 4 ? `new ${value}` : value))
        yield* fill(values)
        yield* start()
        yield* finish(values.length)
        expect(runs.map(({ number, value }) => `${value} ${number}`).toSorted()).toEqual(
          values.map((value) => `${value} 1`).toSorted()
        )
        expect(runsOf("new").filter(({ process }) => process !== 0)).toEqual([])
      },
      twoServers,
      (process) => (process === 0 ? handle : older)
    )
  })
})
