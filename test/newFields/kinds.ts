/** How a release declares each kind of collection in the matrix, and how the new release fills and reads it. */
import { Effect, Record, Schedule, Schema } from "effect"
import { DDoc, DJobs, DList, DMap, DQueue, DRef, DTopic } from "@weft/domain"
import { ServerFunction } from "@weft/server"
import { StoreTupleSpace, TupleSpace } from "@weft/tuplespace"
import type { Around, Change, Declaration } from "./changes.ts"

/** The requirements of a program depend on whether its handles are local or remote. */
export type Program<A = unknown> = Effect.Effect<A, unknown, any>

/** What a kind needs to know of a release. */
export interface Release extends Declaration {
  readonly inRecord: Declaration
  readonly initial: unknown
}

const key = Schema.String
const record: Around = { schema: (value) => Schema.Record(key, value), convert: (f) => (all) => Record.map(all, f) }

export const releaseOf = (change: Change, isNew: boolean): Release => ({
  ...change.declare(isNew),
  inRecord: change.declare(isNew, record),
  initial: change.make("I", isNew ? "default" : undefined)
})

export interface Kind<Handles> {
  readonly open: (name: string, release: Release) => Handles
  /** The handle that a typed client gets. */
  readonly served?: string
  /** Leaves the collections as empty as they were, with the release's Schema registered. */
  readonly touch?: (handles: Handles, value: unknown) => Program
  /** Stores A, and B if the kind has keys or positions. */
  readonly fill: (handles: Handles, a: unknown, b: unknown) => Program
  readonly values: (handles: Handles) => Program<ReadonlyArray<unknown>>
}

const kind = <Handles>(each: Kind<Handles>) => each
const optionsOf = ({ migrations, value }: Declaration) => ({ value, migrations })
const concat = (reads: ReadonlyArray<Program<ReadonlyArray<unknown>>>) =>
  Effect.map(Effect.all(reads), (all) => all.flat())

export const map = kind({
  served: "map",
  open: (name, release) => {
    const named = (each: string) => DMap.make(each, { key, ...optionsOf(release) })
    return { map: named(name), second: named(name), other: named(`${name} other`) }
  },
  touch: ({ map, other }, value) =>
    Effect.forEach([map, other], (each) => Effect.andThen(each.set("i", value), each.removeMany(["i"]))),
  fill: ({ map }, a, b) => map.setMany(Object.entries({ a, b })),
  values: ({ map, other }) => concat([map.values(), other.values()])
})

/** A map, and a function that stores its whole argument there. */
export const form = kind({
  served: "save",
  open: (name, release) => {
    const map = DMap.make(name, { key, ...optionsOf(release) })
    const payload = { value: release.value }
    return { map, save: ServerFunction.make(`${name} save`, { payload, run: ({ value }) => map.set("a", value) }) }
  },
  fill: ({ map }, a, b) => map.setMany(Object.entries({ a, b })),
  values: ({ map }) => map.values()
})

export const ref = kind({
  served: "ref",
  open: (name, release) => ({ ref: DRef.make(name, { ...optionsOf(release), initial: release.initial }) }),
  fill: ({ ref }, a) => ref.set(a),
  values: ({ ref }) => Effect.all([ref.get])
})

export const doc = kind({
  served: "doc",
  open: (name, { inRecord }) => ({
    doc: DDoc.make(name, { ...optionsOf(inRecord), initial: {} }) as DDoc.DDoc<Readonly<Record<string, unknown>>>
  }),
  fill: ({ doc }, a, b) => doc.set({ a, b }),
  values: ({ doc }) => Effect.map(doc.get, Object.values)
})

export const list = kind({
  served: "list",
  open: (name, release) => ({ list: DList.make(name, optionsOf(release)) }),
  fill: ({ list }, a, b) => list.appendAll([a, b]),
  values: ({ list }) => list.values()
})

const touchStage = ({ stage }: { readonly stage: DQueue.DQueue<unknown> }, value: unknown) =>
  Effect.andThen(stage.offer(value), stage.clear)

export const queue = kind({
  served: "queue",
  open: (name, release) => ({
    queue: DQueue.make(name, { ...optionsOf(release), maxDeliveries: 1 }),
    stage: DQueue.make(`${name} stage`, optionsOf(release))
  }),
  touch: (handles, value) => touchStage(handles, value),
  fill: ({ queue }, a) => queue.offer(a),
  values: ({ queue, stage }) => concat([queue.values(), stage.values()])
})

export const topic = kind({
  open: (name, release) => ({
    topic: DTopic.make(name, optionsOf(release)),
    stage: DQueue.make(`${name} stage`, optionsOf(release))
  }),
  touch: (handles, value) => touchStage(handles, value),
  fill: ({ topic }, a) => topic.publish(a),
  values: ({ stage }) => stage.values()
})

export const jobs = kind({
  served: "jobs",
  open: (name, release) => ({ jobs: DJobs.make(name, { ...optionsOf(release), retry: Schedule.recurs(0) }) }),
  fill: ({ jobs }, a) => jobs.add(a, { id: "a" }),
  values: ({ jobs }) => Effect.all([jobs.process(Effect.succeed)])
})

export const template = ["t", TupleSpace.any] as const

export const tuples = kind({
  served: "space",
  open: (name, { value }) => ({ space: StoreTupleSpace.make(name, { tuple: Schema.Tuple([key, value]) }) }),
  fill: ({ space }, a) => space.out(["t", a]),
  values: ({ space }) => Effect.map(space.takeAll(template), (all) => all.map(([, value]) => value))
})
