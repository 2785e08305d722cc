/** Tests that no operation treats an undecodable value as absent, and that each kind of collection can remove it. */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { DList, DMap, DPriorityQueue, DQueue, DRef, DSet, Migrations } from "../../../src/index.ts"
import type { Law } from "./concurrentLaws.ts"
import { fails, gives } from "./migrationLaws.ts"

const older = { value: Schema.Literals(["a", "z"]) }
const newer = { value: Schema.Literals(["a", "new", "z"]) }

export const unreadableLaws: ReadonlyArray<Law> = [
  {
    name: "an operation that would return or update an unreadable entry fails, and leaves it",
    run: Effect.gen(function* () {
      const old = DMap.make("law-unread-map", { key: older.value, ...older })
      const next = DMap.make(old.name, { key: newer.value, ...newer })
      yield* next.setMany([
        ["a", "new"],
        ["new", "a"],
        ["z", "z"]
      ])
      const { version } = Option.getOrThrow(yield* next.getVersioned("a"))
      for (const operation of [
        old.remove("a"),
        old.getAndSet("a", "a"),
        old.getOrSet("a", () => "a"),
        old.compareAndSet("a", version, "a"),
        old.modifyAt("a", Option.none),
        old.takeFirst()
      ]) {
        yield* fails(operation, "Undecodable")
      }
      yield* gives(next.values(), ["new", "a", "z"])
      yield* gives(Effect.all([Migrations.removeUnreadable(old), old.entries(), old.size]), [2, [["z", "z"]], 1])
      const set = DSet.make("law-unread-set", older)
      yield* DSet.make(set.name, newer).addMany(["new", "z"])
      yield* fails(set.takeFirst(), "Undecodable")
      yield* gives(Effect.all([Migrations.removeUnreadable(set), set.values(), set.size]), [1, ["z"], 1])
      const ref = DRef.make("law-unread-ref", { ...older, initial: "a" })
      yield* fails(Migrations.removeUnreadable(ref), "InvalidInput", /reset/)
    })
  },
  {
    name: "a list neither replaces nor returns an unreadable item, and keeps its order without them",
    run: Effect.gen(function* () {
      const old = DList.make("law-unread-list", older)
      const items = Array.from({ length: 300 }, (_, i) =>
        [0, 1, 255, 256, 298].includes(i) ? "new" : i % 3 ? "a" : "z"
      )
      yield* DList.make(old.name, newer).appendAll(items)
      for (const operation of [old.set(0, "a"), old.remove(1), old.removeFirst]) yield* fails(operation, "Undecodable")
      const readable = items.filter((item) => item !== "new")
      yield* gives(Effect.all([Migrations.removeUnreadable(old), old.values(), old.size]), [5, readable, 295])
    })
  },
  {
    name: "a queue neither skips an unreadable item nor seems empty",
    run: Effect.gen(function* () {
      for (const [i, { make }] of [DQueue, DPriorityQueue].entries()) {
        const old: DQueue.DQueue<"a" | "z"> = make(`law-unread-queue-${i}`, { ...older, capacity: 4 })
        const next: DQueue.DQueue<"a" | "new" | "z"> = make(old.name, newer)
        yield* next.offerAll(["a", "new"])
        for (const operation of [old.values(), old.pollUpTo(2), old.takeN(2), old.takeBetween(1, 2)])
          yield* fails(operation, "Undecodable", /removeUnreadable/)
        const shared = Effect.forEach([old.take, old.take], Effect.option, { concurrency: 2 })
        yield* gives(shared, [Option.some("a"), Option.none()])
        yield* gives(old.isEmpty, false)
        yield* old.offer("z")
        for (const operation of [old.take, old.poll, old.peek]) yield* fails(operation, "Undecodable")
        yield* next.offer("new", { delay: "1 hour" })
        yield* gives(Effect.all([Migrations.removeUnreadable(old), old.size, old.take]), [2, 1, "z"])
        yield* gives(old.offerAll(["a", "a", "a", "a"]), [])
      }
    })
  }
]
