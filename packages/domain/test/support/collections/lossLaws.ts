/** Tests that an older version loses no part of a newer value through a reverse migration, unless it discards it. */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as SchemaGetter from "effect/SchemaGetter"
import { DDoc, DList, DMap, DQueue, DRef, Migrations, Tx } from "../../../src/index.ts"
import type { Law } from "./concurrentLaws.ts"
import { fails, gives } from "./migrationLaws.ts"

const key = Schema.String
const name = Schema.String
const plan = Schema.Literals(["free", "paid"])
const Old = Schema.Struct({ name })
const New = Schema.Struct({ name, plan })
const down = (user: typeof New.Type): typeof Old.Type => ({ name: user.name })
const up = (user: typeof Old.Type): typeof New.Type => ({ name: user.name, plan: "free" })
const newer = { value: New, migrations: [Migrations.migration(Old, up)] }
const olderWith = (options?: Migrations.BackOptions<typeof New.Type, typeof Old.Type>) => ({
  value: Old,
  migrations: [Migrations.migrationBack(New, down, options)]
})
const ada = { name: "Ada" }
const paid = { name: "Ada", plan: "paid" } as const
const eve = { name: "Eve" }
const wouldLose = /would lose/

/** A string whose codec waits, so that operations stop for it and run again. */
const slowly = SchemaGetter.transformEffect((text: string) => Effect.as(Effect.yieldNow, text))
const SlowName = Schema.String.pipe(Schema.decodeTo(Schema.String, { decode: slowly, encode: slowly }))

export const lossLaws: ReadonlyArray<Law> = [
  {
    name: "an update through a reverse migration fails, unless the value survives the round trip or its loss is allowed",
    run: Effect.gen(function* () {
      const next = DMap.make("law-loss", { key, ...newer })
      const [silent, testing, allowing] = [undefined, { up }, { allowLoss: true }].map((options) =>
        DMap.make(next.name, { key, ...olderWith(options) })
      )
      const plain = DMap.make(next.name, { key, value: Old, migrations: [Migrations.migration(New, down)] })
      yield* silent!.set("paid", ada)
      yield* next.setMany(Object.entries({ paid, free: up(ada) }))
      yield* fails(plain.get("paid"), "SchemaMismatch", /migrationBack/)
      for (const old of [silent!, testing!]) {
        const { version } = Option.getOrThrow(yield* old.getVersioned("paid"))
        for (const update of [
          old.modify("paid", () => eve),
          old.modifyAt("paid", () => Option.some(eve)),
          old.compareAndSet("paid", version, eve),
          old.set("paid", eve)
        ]) {
          yield* fails(update, "Undecodable", wouldLose)
        }
        yield* old.modify("paid", (user) => ({ ...user }))
      }
      yield* fails(silent!.set("free", eve), "Undecodable", /give it `up`/)
      yield* testing!.modify("free", () => eve)
      yield* fails(Migrations.migrate(testing!), "Undecodable", /"paid"[^]*does not survive/)
      yield* gives(next.values(), [up(eve), paid])
      yield* allowing!.modify("paid", () => eve)
      yield* gives(next.values(), [up(eve), up(eve)])
      yield* next.setMany(Object.entries({ paid, free: paid }))
      yield* silent!.getAndSet("free", eve)
      yield* Tx.transact(Effect.andThen(silent!.remove("paid"), silent!.set("paid", eve)))
      yield* gives(next.values(), [up(eve), up(eve)])
    })
  },
  {
    name: "a constant that a reverse migration returns does not carry one entry's hidden part into another",
    run: Effect.gen(function* () {
      const MaybeName = Schema.Option(name)
      const fromName = (text: Option.Option<string>) => up({ name: Option.getOrElse(text, () => "nobody") })
      const toName = (user: typeof New.Type) => (user.plan === "free" ? Option.some(user.name) : Option.none())
      const migrations = [Migrations.migration(MaybeName, fromName)]
      const next = DMap.make("law-loss-constant", { key, value: New, migrations })
      const old = DMap.make(next.name, { key, value: MaybeName, migrations: [Migrations.migrationBack(New, toName)] })
      yield* next.set("a", paid)
      yield* old.modify("a", (text) => text)
      // All calls of `Option.none` return one object.
      yield* old.set("b", Option.none())
      yield* gives(next.values(), [paid, fromName(Option.none())])
    })
  },
  {
    name: "a reverse migration that caches its last result does not mix up entries",
    run: Effect.gen(function* () {
      let last = { name: "" }
      const cached = (user: typeof New.Type) => (last.name === user.name ? last : (last = down(user)))
      const next = DMap.make("law-loss-cached", { key, ...newer })
      const old = DMap.make(next.name, { key, value: Old, migrations: [Migrations.migrationBack(New, cached)] })
      yield* next.setMany(Object.entries({ a: up(ada), b: paid, c: up(eve) }))
      const [first] = yield* old.values()
      yield* old.set("a", first!)
      yield* gives(next.values(), [up(ada), paid, up(eve)])
    })
  },
  {
    name: "a part that a reverse migration returns as it is takes the rest of its value to another key",
    run: Effect.gen(function* () {
      const Wrapped = Schema.Struct({ user: Old, plan })
      const wrap = Migrations.migration(Old, (user) => ({ user, plan: "free" as const }))
      const next = DMap.make("law-loss-part", { key, value: Wrapped, migrations: [wrap] })
      const migrations = [Migrations.migrationBack(Wrapped, ({ user }) => user)]
      const old = DMap.make(next.name, { key, value: Old, migrations })
      const stored = { user: ada, plan: "paid" } as const
      yield* next.set("a", stored)
      yield* old.set("b", Option.getOrThrow(yield* old.get("a")))
      yield* gives(next.values(), [stored, stored])
    })
  },
  {
    name: "a codec that waits does not hide what a reverse migration drops",
    run: Effect.gen(function* () {
      const [SlowOld, SlowNew] = [Schema.Struct({ name: SlowName }), Schema.Struct({ name: SlowName, plan })] as const
      const migrations = [Migrations.migrationBack(SlowNew, down, { up })]
      const old = DMap.make("law-loss-slow", { key, value: SlowOld, migrations })
      const next = DMap.make(old.name, { key, value: SlowNew, migrations: [Migrations.migration(SlowOld, up)] })
      yield* next.setMany(Object.entries({ a: up(ada), b: paid }))
      yield* old.set("a", eve)
      yield* fails(old.set("b", eve), "Undecodable", wouldLose)
      yield* old.set("c", Option.getOrThrow(yield* old.get("b")))
      yield* gives(next.values(), [up(eve), paid, paid])
    })
  },
  {
    name: "refs, lists and queues keep what a reverse migration drops",
    run: Effect.gen(function* () {
      const ref = DRef.make("law-loss-ref", { ...olderWith({ up }), initial: ada })
      yield* DRef.make(ref.name, { ...newer, initial: paid }).set(paid)
      yield* fails(ref.set(eve), "Undecodable", wouldLose)
      yield* fails(ref.compareAndSet((yield* ref.getVersioned).version, eve), "Undecodable", wouldLose)
      yield* gives(ref.getAndSet(eve), ada)
      const list = DList.make("law-loss-list", olderWith({ up }))
      yield* DList.make(list.name, newer).append(paid)
      yield* fails(list.set(0, eve), "Undecodable", wouldLose)
      yield* Tx.transact(Effect.flatMap(list.removeFirst, (user) => list.append(Option.getOrThrow(user))))
      yield* gives(DList.make(list.name, newer).values(), [paid])
      const queue = DQueue.make("law-loss-queue", olderWith())
      yield* DQueue.make(queue.name, newer).offer(paid)
      yield* Effect.flatMap(queue.take, (user) => queue.offer(user))
      yield* gives(DQueue.make(queue.name, newer).values(), [paid])
    })
  },
  {
    name: "a write of one part of a document does not reset the parts that a reverse migration drops",
    run: Effect.gen(function* () {
      const next = DDoc.make("law-loss-doc", { ...newer, initial: up(ada) })
      const [silent, old] = [undefined, { up }].map((each) =>
        DDoc.make(next.name, { ...olderWith(each), initial: ada })
      )
      yield* next.set(paid)
      for (const write of [
        silent!.at("name").set("Eve"),
        old!.at("name").set("Eve"),
        old!.update(() => eve),
        old!.set(eve),
        Migrations.migrate(old!)
      ]) {
        yield* fails(write, "Undecodable", wouldLose)
      }
      yield* gives(next.get, paid)
      yield* next.at("plan").set("free")
      yield* old!.at("name").set("Eve")
      yield* gives(next.get, up(eve))
    })
  }
]
