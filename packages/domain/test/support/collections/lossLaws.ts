/**
 * Tests that an older version loses no part of a newer value: not through a reverse migration, and not by moving it.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as SchemaGetter from "effect/SchemaGetter"
import { DDoc, DJobs, DList, DMap, DQueue, DRef, Migrations, Tx, View } from "../../../src/index.ts"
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

const backLaws: ReadonlyArray<Law> = [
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
          old.getAndSet("paid", eve),
          old.compareAndSet("paid", version, eve),
          Tx.transact(Effect.andThen(old.values(), old.set("paid", eve))),
          Tx.transact(Effect.andThen(old.remove("paid"), old.set("paid", eve)))
        ]) {
          yield* fails(update, "Undecodable", wouldLose)
        }
        yield* old.modify("paid", (user) => ({ ...user }))
      }
      yield* fails(silent!.getAndSet("free", eve), "Undecodable", /give it `up`/)
      yield* testing!.modify("free", () => eve)
      yield* fails(Migrations.migrate(testing!), "Undecodable", /"paid"[^]*does not survive/)
      yield* gives(next.values(), [up(eve), paid])
      yield* allowing!.modify("paid", () => eve)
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
      const old = DQueue.make("law-loss-slow", { value: SlowOld, migrations })
      const next = DQueue.make(old.name, { value: SlowNew, migrations: [Migrations.migration(SlowOld, up)] })
      const requeue = Tx.transact(Effect.andThen(old.take, old.offer(eve)))
      yield* next.offerAll([up(ada), paid])
      yield* requeue
      yield* fails(requeue, "Undecodable", wouldLose)
      yield* gives(next.values(), [paid, up(eve)])
    })
  },
  {
    name: "refs, lists and queues keep what a reverse migration drops",
    run: Effect.gen(function* () {
      const ref = DRef.make("law-loss-ref", { ...olderWith({ up }), initial: ada })
      yield* DRef.make(ref.name, { ...newer, initial: paid }).set(paid)
      yield* fails(ref.getAndSet(eve), "Undecodable", wouldLose)
      yield* fails(ref.compareAndSet((yield* ref.getVersioned).version, eve), "Undecodable", wouldLose)
      yield* fails(Tx.transact(Effect.all([ref.get, ref.reset, ref.set(eve)])), "Undecodable", wouldLose)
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
        Tx.transact(Effect.andThen(old!.at("name").get, old!.set(eve))),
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

const WithPhone = Schema.Struct({ name, phone: Schema.optionalKey(Schema.String) })
const withPhone = { name: "Ada", phone: "1" }

const moveLaws: ReadonlyArray<Law> = [
  {
    name: "a transaction does not move a partly seen value onto an entry that looks the same",
    run: Effect.gen(function* () {
      const old = DMap.make("law-move-alike", { key, value: Old })
      const next = DMap.make(old.name, { key, value: WithPhone })
      const stored = [withPhone, { ...withPhone, phone: "2" }]
      yield* next.setMany(Object.entries({ a: stored[0]!, b: stored[1]! }))
      const copy = Effect.andThen(old.values(), old.set("b", { ...ada }))
      yield* fails(Tx.transact(Effect.andThen(copy, old.remove("a"))), "Undecodable", wouldLose)
      yield* gives(next.values(), stored)
      // The object of an entry is no copy of another. Nor is an entry that is rewritten a copy of itself.
      yield* Tx.transact(Effect.all([old.get("a"), old.modify("b", (user) => user), old.remove("a")]))
      yield* Tx.transact(Effect.andThen(copy, old.remove("b")))
      yield* gives(next.values(), [])
    })
  },
  {
    name: "a transaction does not move a value of which it sees only a part, but may copy or consume it",
    run: Effect.gen(function* () {
      const open = DMap.make("law-move", { key, value: Old })
      const queue = DQueue.make("law-move-queue", { value: Old })
      const list = DList.make("law-move-list", { value: Old })
      yield* DMap.make(open.name, { key, value: WithPhone }).setMany(Object.entries({ a: withPhone, plain: ada }))
      yield* DQueue.make(queue.name, { value: WithPhone }).offer(withPhone)
      yield* DList.make(list.name, { value: WithPhone }).append(withPhone)
      const same = DMap.make("law-move-same", { key, value: Old }).set("a", ada)
      const wider = DList.make("law-move-wider", { value: Schema.Struct({ name, at: Schema.Int }) })
      const around = DQueue.make("law-move-around", { value: Schema.Struct({ users: Schema.Array(Old) }) })
      const copies = [same, open.set("b", eve), wider.append({ ...ada, at: 1 }), around.offer({ users: [ada] })]
      for (const copy of copies) {
        for (const steps of [
          [open.remove("a"), copy],
          [open.takeFirst(), copy],
          [open.get("a"), copy, open.removeMany(["a"])],
          [open.values(), copy, open.clear],
          [queue.take, copy],
          [list.removeLast, copy],
          [list.get(0), copy, list.remove(0)]
        ]) {
          yield* fails(Tx.transact(Effect.all(steps)), "Undecodable", wouldLose)
        }
        yield* Tx.transact(Effect.andThen(open.get("a"), copy))
      }
      yield* Tx.transact(Effect.andThen(open.remove("plain"), same))
      const names = DList.make("law-move-names", { value: name })
      yield* Tx.transact(Effect.flatMap(queue.take, (user) => names.append(user.name)))
    })
  },
  {
    name: "a transaction loses no part of a value that it has seen in a view, a list of dead letters or a job",
    run: Effect.gen(function* () {
      const map = DMap.make("law-move-viewed", { key, value: Old })
      const list = DList.make("law-move-shifted", { value: Old })
      const queue = DQueue.make("law-move-dead", { value: Old })
      const jobs = DJobs.make("law-move-jobs", { value: Old })
      const newQueue = DQueue.make(queue.name, { value: WithPhone, maxDeliveries: 1 })
      const newJobs = DJobs.make(jobs.name, { value: WithPhone })
      yield* DMap.make(map.name, { key, value: WithPhone }).set("a", withPhone)
      yield* DList.make(list.name, { value: WithPhone }).appendAll([withPhone, ada, ada, ada, ada])
      yield* newQueue.offer(withPhone)
      yield* Effect.ignore(newQueue.process(() => Effect.fail("no")))
      yield* newJobs.add(withPhone, { id: "job" })
      yield* newJobs.repeat("schedule", "1 hour", withPhone)
      const view = yield* View.make(map.get("a"))
      for (const steps of [
        [view.get, map.set("a", eve)],
        [list.get(0), list.insert(2, eve), list.remove(0)],
        [list.get(0), list.insert(2, eve), list.removeFirst],
        [queue.deadLetters(), queue.removeDeadLetters(), queue.offer(eve)],
        [jobs.get("job"), jobs.remove("job"), jobs.add(eve)],
        [jobs.get("job"), jobs.add(eve, { id: "job", onDuplicate: "replace" })],
        [jobs.schedules(), jobs.repeat("schedule", "1 hour", eve)]
      ]) {
        yield* fails(Tx.transact(Effect.all(steps)), "Undecodable", wouldLose)
      }
      const valueOf = ({ value }: { readonly value: Option.Option<typeof Old.Type> }) => Option.getOrThrow(value)
      yield* Tx.transact(Effect.flatMap(jobs.schedules(), ([old]) => jobs.repeat("schedule", "2 hours", valueOf(old!))))
      yield* gives(
        Effect.map(newJobs.schedules(), (all) => all.map(valueOf)),
        [withPhone]
      )
    }).pipe(Effect.scoped)
  },
  {
    name: "a document does not move an entry of which it sees only a part",
    run: Effect.gen(function* () {
      const old = DDoc.make("law-move-doc", { value: Schema.Record(key, Old), initial: {} })
      const next = DDoc.make(old.name, { value: Schema.Record(key, WithPhone), initial: {} })
      const [a, other] = [old.at("a"), DMap.make("law-move-from-doc", { key, value: Old })]
      yield* next.set({ a: withPhone, plain: ada })
      for (const move of [
        old.update(({ a, ...rest }) => ({ ...rest, b: a! })),
        Tx.transact(Effect.all([a.get, old.at("b").set(ada), a.set(undefined)])),
        Tx.transact(Effect.all([a.get, a.set(undefined), other.set("a", ada)]))
      ]) {
        yield* fails(move, "Undecodable", wouldLose)
      }
      yield* old.update(({ plain, ...rest }) => ({ ...rest, b: plain! }))
      yield* gives(next.get, { a: withPhone, b: ada })
    })
  }
]

export const lossLaws: ReadonlyArray<Law> = [...backLaws, ...moveLaws]
