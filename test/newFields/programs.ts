/**
 * The rows of the matrix: ordinary programs of the old release, and what the rule for unknown fields says of each. They
 * find the values A and B, which the new release has stored. C is a value that they make.
 */
import { Effect, Option } from "effect"
import { Lock, Tx } from "@weft/domain"
import type { Change } from "./changes.ts"
import { doc, form, jobs, type Kind, list, map, type Program, queue, ref, template, topic, tuples } from "./kinds.ts"

/**
 * - `kept`: A and B have their own fields, and C has none.
 * - `refused`: the write has failed, and nothing has changed.
 * - `lost`: A or B has lost its field.
 * - `inherited`: a value has the field of the one that it has replaced.
 */
export type Outcome = "kept" | "refused" | "lost" | "inherited"

export interface Row {
  readonly kind: Kind<any>
  readonly name: string
  /** The names of the values afterwards, each with the number of its edits. */
  readonly result: string
  readonly run: (handles: any, change: Change) => Program
  /** The outcome with local handles, and in a typed client. The program does not run where it has none. */
  readonly local?: Outcome
  readonly typed?: Outcome
  /** For a move within one value: the outcome if the moved object counts as a changed copy. */
  readonly ifChanged?: Outcome
  /** Set if the program writes over a stored value. */
  readonly overwrites?: "with an edit" | "with another value"
}

type Rule = Pick<Row, "local" | "typed" | "ifChanged" | "overwrites">

const rowOf =
  (rule: Rule) =>
  <Handles>(
    kind: Kind<Handles>,
    name: string,
    result: string,
    run: (handles: Handles, change: Change) => Program
  ): Row => ({
    ...rule,
    kind,
    name,
    result,
    run
  })

/** A typed client has no transactions. */
const local = ({ typed: _, ...row }: Row): Row => row
const atomic = (row: Row): Row => local({ ...row, run: (handles, change) => Tx.transact(row.run(handles, change)) })

const got = <A>(read: Program<Option.Option<A>>) => Effect.map(read, Option.getOrThrow)
const fail = () => Effect.fail("no")
const failing = (program: Program) => Effect.catchIf(program, (error) => error === "no", Effect.succeed)
const lock = Lock.make("matrix").write("/a")

const edit = rowOf({ local: "kept", typed: "kept", overwrites: "with an edit" })
const getAndSetLater = edit(map, "map: get, then set", "A1 B0", ({ map }, { edit }) =>
  Effect.flatMap(got(map.get("a")), (a) => map.set("a", edit(a)))
)
const setBoth = edit(map, "map: values, then setMany", "A1 B1", ({ map }, { edit }) =>
  Effect.flatMap(map.entries(), (all) => map.setMany(all.map(([key, value]) => [key, edit(value)])))
)

const editsInPlace: ReadonlyArray<Row> = [
  edit(map, "map: update", "A1 B0", ({ map }, { edit }) => map.update("a", edit)),
  getAndSetLater,
  atomic({ ...getAndSetLater, name: "map: get and set in a transaction" }),
  local({
    ...getAndSetLater,
    name: "map: get and set under a lock",
    run: (...all) => lock.withLock(getAndSetLater.run(...all))
  }),
  setBoth,
  atomic({ ...setBoth, name: "map: a transfer between two entries" }),
  edit(map, "map: set a form that another process has read", "A1 B0", ({ map }, { edit, make }) =>
    map.set("a", edit(make("A")))
  ),
  edit(map, "map: compareAndSet", "A1 B0", ({ map }, { edit }) =>
    Effect.flatMap(got(map.getVersioned("a")), ({ value, version }) => map.compareAndSet("a", version, edit(value)))
  ),
  edit(ref, "ref: update", "A1", ({ ref }, { edit }) => ref.update(edit)),
  edit(ref, "ref: get, then set", "A1", ({ ref }, { edit }) => Effect.flatMap(ref.get, (a) => ref.set(edit(a)))),
  edit(doc, "document: update", "A1 B0", ({ doc }, { edit }) => doc.at("a").update(edit)),
  edit(doc, "document: get, then set", "A1 B0", ({ doc }, { edit }) =>
    Effect.flatMap(doc.at("a").get, (a) => doc.at("a").set(edit(a)))
  ),
  // A position does not identify an item.
  rowOf({ local: "refused", typed: "refused" })(list, "list: get, then set", "A1 B0", ({ list }, { edit }) =>
    Effect.flatMap(got(list.get(0)), (a) => list.set(0, edit(a)))
  )
]

const replace = rowOf({ local: "inherited", typed: "inherited", overwrites: "with another value" })

const replacements: ReadonlyArray<Row> = [
  replace(map, "map: set something else", "C0 B0", ({ map }, { make }) => map.set("a", make("C"))),
  atomic(
    replace(map, "map: get, and set something else", "C0 B0", ({ map }, { make }) =>
      Effect.andThen(map.get("a"), map.set("a", make("C")))
    )
  ),
  rowOf({ local: "inherited", overwrites: "with an edit" })(
    map,
    "map: swap edited copies",
    "B1 A1",
    ({ map }, { edit }) =>
      Tx.transact(Effect.flatMap(map.values(), ([a, b]) => map.setMany(Object.entries({ a: edit(b), b: edit(a) }))))
  )
]

const within = (ifChanged: Outcome) =>
  rowOf({ local: "refused", typed: "refused", ifChanged, overwrites: "with another value" })

const movesWithinValue: ReadonlyArray<Row> = [
  within("inherited")(doc, "document: swap two parts", "B0 A0", ({ doc }) =>
    doc.update(({ a, b }) => ({ a: b, b: a }))
  ),
  within("lost")(doc, "document: rename an entry", "B0 A0", ({ doc }) => doc.update(({ a, b }) => ({ b, c: a })))
]

const keep = rowOf({ local: "kept", typed: "kept" })

const removals: ReadonlyArray<Row> = [
  keep(map, "map: getAndSet", "C0 B0", ({ map }, { make }) => map.getAndSet("a", make("C"))),
  // A write of any part converts the whole document, so a reverse migration that cuts it refuses even this one.
  rowOf({ local: "kept", typed: "kept", overwrites: "with another value" })(
    doc,
    "document: getAndSet",
    "C0 B0",
    ({ doc }, { make }) => doc.at("a").getAndSet(make("C"))
  ),
  keep(ref, "ref: getAndSet", "C0", ({ ref }, { make }) => ref.getAndSet(make("C"))),
  ...[
    keep(map, "map: remove one, add another", "B0 C0", ({ map }, { make }) =>
      Effect.andThen(map.remove("a"), map.set("c", make("C")))
    ),
    keep(map, "map: remove, then set the key", "C0 B0", ({ map }, { make }) =>
      Effect.andThen(map.remove("a"), map.set("a", make("C")))
    ),
    keep(list, "list: keep the latest two", "B0 C0", ({ list }, { make }) =>
      Effect.andThen(list.append(make("C")), list.removeFirst)
    ),
    keep(queue, "queue: take, offer a follow-up", "C0", ({ queue }, { make }) =>
      Effect.andThen(queue.take, queue.offer(make("C")))
    ),
    keep(tuples, "tuples: take, put a follow-up", "C0", ({ space }, { make }) =>
      Effect.andThen(space.take(template), space.out(["t", make("C")]))
    )
  ].map(atomic),
  rowOf({ local: "kept", overwrites: "with another value" })(
    doc,
    "document: remove one, add another",
    "B0 C0",
    ({ doc }, { make }) => doc.update(({ b }) => ({ b, c: make("C") }))
  )
]

const movesByWeft: ReadonlyArray<Row> = [
  // A typed client leaves work with a new field to a newer worker (`workers.test.ts`).
  ...[
    keep(queue, "queue: fail, retry the dead letter", "A0", ({ queue }) =>
      Effect.andThen(failing(queue.process(fail)), queue.retryDeadLetters())
    ),
    keep(jobs, "jobs: fail, retry", "A0", ({ jobs }) => Effect.andThen(failing(jobs.process(fail)), jobs.retry("a")))
  ].map(local),
  keep(list, "list: insert between", "A0 C0 B0", ({ list }, { make }) => list.insert(1, make("C")))
]

/** Only a local read returns an object that takes its fields along. */
const move = rowOf({ local: "kept", typed: "lost" })
const rename = move(map, "map: move to another key", "B0 A0", ({ map }) =>
  Effect.flatMap(got(map.remove("a")), (a) => map.set("c", a))
)

const moves: ReadonlyArray<Row> = [
  rename,
  move(queue, "queue: take, offer", "A0", ({ queue }) => Effect.flatMap(queue.take, (a) => queue.offer(a))),
  move(tuples, "tuples: take, out", "A0", ({ space }) => Effect.flatMap(space.take(template), (a) => space.out(a))),
  ...[
    { ...rename, name: "map: move to another key in a transaction" },
    move(map, "map: move to another map", "B0 A0", ({ map, other }) =>
      Effect.flatMap(got(map.remove("a")), (a) => other.set("a", a))
    ),
    move(map, "map: swap", "B0 A0", ({ map }) =>
      Effect.flatMap(map.values(), ([a, b]) => map.setMany(Object.entries({ a: b, b: a })))
    ),
    move(list, "list: swap", "B0 A0", ({ list }) =>
      Effect.flatMap(list.values(), ([a, b]) => Effect.andThen(list.set(0, b), list.set(1, a)))
    ),
    move(list, "list: move to the end", "B0 A0", ({ list }) =>
      Effect.flatMap(got(list.removeFirst), (a) => list.append(a))
    ),
    move(queue, "queue: take, forward", "A0", ({ queue, stage }) => Effect.flatMap(queue.take, (a) => stage.offer(a)))
  ].map(atomic),
  ...[
    move(map, "map: move through a second handle", "B0 A0", ({ map, second }) =>
      Effect.flatMap(got(map.remove("a")), (a) => second.set("c", a))
    ),
    move(queue, "queue: process, forward", "A0", ({ queue, stage }) =>
      queue.process((a, { done }) => Tx.transact(Effect.andThen(stage.offer(a), done)))
    ),
    move(topic, "topic: take, forward", "A0", ({ stage, topic }) =>
      Effect.flatMap(topic.subscribe("s", { from: "start" }), ({ take }) =>
        Tx.transact(Effect.flatMap(take, ({ value }) => stage.offer(value)))
      )
    ),
    move(jobs, "jobs: process, add again", "A0", ({ jobs }) =>
      jobs.process((a, run) => Tx.transact(Effect.andThen(jobs.add(a), run.complete())))
    )
  ].map(local)
]

const copy = rowOf({ local: "lost", typed: "lost" })

const copies: ReadonlyArray<Row> = [
  ...[
    copy(queue, "queue: process, offer a copy", "A1", ({ queue }, { edit }) =>
      queue.process((a) => queue.offer(edit(a)))
    ),
    copy(jobs, "jobs: process, add a copy", "A1", ({ jobs }, { edit }) =>
      jobs.process((a) => Effect.asVoid(jobs.add(edit(a))))
    ),
    copy(tuples, "tuples: process, put a copy", "A1", ({ space }, { edit }) =>
      space.process(template, ([, a]) => space.out(["t", edit(a)]))
    ),
    copy(queue, "queue: process, offer a copy with `done`", "A1", ({ queue }, { edit }) =>
      queue.process((a, { done }) => Tx.transact(Effect.andThen(queue.offer(edit(a)), done)))
    )
  ].map(local),
  ...[
    copy(map, "map: move a copy to another map", "B0 A1", ({ map, other }, { edit }) =>
      Effect.flatMap(got(map.remove("a")), (a) => other.set("a", edit(a)))
    ),
    copy(queue, "queue: take, offer a copy", "A1", ({ queue }, { edit }) =>
      Effect.flatMap(queue.take, (a) => queue.offer(edit(a)))
    ),
    copy(tuples, "tuples: take, put a copy", "A1", ({ space }, { edit }) =>
      Effect.flatMap(space.take(template), ([, a]) => space.out(["t", edit(a)]))
    )
  ].map(atomic),
  rowOf({ typed: "kept", overwrites: "with an edit" })(
    form,
    "function: the new release stores the whole argument",
    "A1 B0",
    ({ save }, { edit, make }) => save({ value: edit(make("A")) })
  )
]

export const rows: ReadonlyArray<Row> = [
  ...editsInPlace,
  ...replacements,
  ...movesWithinValue,
  ...removals,
  ...movesByWeft,
  ...moves,
  ...copies
]
