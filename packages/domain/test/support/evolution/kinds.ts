/** Declares each kind of collection as a release would, and gives their operations common names. */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type * as Stream from "effect/Stream"
import { migration, migrationBack } from "../../../src/admin/migrate/Migrations.ts"
import { storeError } from "../../../src/backend/errors.ts"
import { type StoreError, Undecodable } from "../../../src/backend/StoreError.ts"
import type * as Changes from "../../../src/data/collections/base/Changes.ts"
import * as DList from "../../../src/data/collections/DList.ts"
import * as DDoc from "../../../src/data/collections/doc/DDoc.ts"
import * as DRef from "../../../src/data/collections/DRef.ts"
import * as DSet from "../../../src/data/collections/DSet.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as DPriorityQueue from "../../../src/data/collections/queue/DPriorityQueue.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import * as DTopic from "../../../src/data/collections/topic/DTopic.ts"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { Prng } from "../../../testing/Prng.ts"
import { exactText } from "../schemas/exactText.ts"
import {
  type Back,
  convert,
  convertBack,
  indexFields,
  indexKeys,
  type Ranks,
  type Release,
  type Root,
  type Version
} from "./releases.ts"

export type Operation<A> = Effect.Effect<A, StoreError, Store>

/** An entry of the model. `position` counts in the order of `Handle.values`. */
export interface Target {
  readonly key: string
  readonly position: number
}

export interface Handle {
  readonly collection: { readonly name: string }
  /** Sets a value without reading the one that it replaces, or appends it. */
  readonly write: (key: string, value: unknown) => Operation<unknown>
  readonly values: Operation<ReadonlyArray<unknown>>
  readonly get?: (target: Target) => Operation<unknown>
  readonly update?: (target: Target, f: (value: unknown) => unknown) => Operation<unknown>
  /** `getAndSet`. */
  readonly exchange?: (target: Target, value: unknown) => Operation<unknown>
  /** Removes a value and returns it. A queue takes its first one. */
  readonly take?: (target: Target) => Operation<unknown>
  /** Removes a value, also one that this release can't read. */
  readonly remove?: (target: Target) => Operation<unknown>
  /** Sets the field `group` of the value, without reading it. */
  readonly setGroup?: (group: number) => Operation<unknown>
  /** Removes all values without reading them. */
  readonly clear?: Operation<unknown>
  /** The key of an element of a set is its value. */
  readonly follow?: Stream.Stream<Changes.Followed<unknown, unknown>, StoreError, Store>
  readonly map?: DMap.DMap<string, unknown>
  readonly index?: Omit<DMap.MapIndex<unknown, string, unknown>, "get">
  /** Has the keys of `index`, and the sums of the field `id`. */
  readonly total?: DMap.MapTotal<unknown>
}

export interface Kind {
  readonly name: string
  /**
   * `keyed`: ordered by key. `sequence`: ordered by write. `queue`: also takes only its first value. `single`: one
   * value. `set`: ordered by the text of the values.
   */
  readonly layout: "keyed" | "sequence" | "queue" | "single" | "set"
  readonly root: Root
  /**
   * Whether only `migrate` runs migrations, as in a tuple space. Such a kind has no reverse migrations, and no export.
   */
  readonly mustMigrateFirst?: boolean
  readonly make: (name: string, release: Release) => Handle
}

const backOptions = ({ allows, from }: Back, own: Version) => ({
  up: allows === "up" ? (value: unknown): any => convert(value, own, from) : undefined,
  allowLoss: allows === "allowLoss"
})

const optionsOf = ({ back, migrations, version }: Release) => ({
  value: version.schema,
  migrations: [
    ...migrations.map((from) => migration(from.schema, (value) => convert(value, from, version))),
    ...(back === undefined
      ? []
      : [
          migrationBack(back.from.schema, (value) => convertBack(value, back.from, version), backOptions(back, version))
        ])
  ]
})

const initialOf = (version: Version) => version.drawValue(new Prng(0))

/** Stands for `None`. It equals no value of the model. */
const absent = Symbol("absent")

export const present = <A>(read: Operation<Option.Option<A>>): Operation<unknown> =>
  Effect.map(
    read,
    Option.getOrElse(() => absent)
  )

const mapHandle = (map: DMap.DMap<string, unknown>): Handle => ({
  collection: map,
  map,
  write: (key, value) => map.set(key, value),
  values: map.values(),
  get: ({ key }) => present(map.get(key)),
  update: ({ key }, f) => map.modify(key, f),
  exchange: ({ key }, value) => present(map.getAndSet(key, value)),
  take: ({ key }) => present(map.remove(key)),
  remove: ({ key }) => map.removeMany([key]),
  clear: map.clear,
  follow: map.follow()
})

export const mapKind: Kind = {
  name: "DMap",
  layout: "keyed",
  root: "any",
  make: (name, release) => {
    const options = { ...optionsOf(release), key: Schema.String }
    if (release.index === undefined) return mapHandle(DMap.make(name, options))
    const { field, key, unique, version } = release.index
    const of = (value: unknown) => indexFields[field](value as Ranks).map((rank): any => indexKeys[key].of(rank))
    // Every key Schema of the table is valid, which the compiler can't see in their union.
    const rank = { key: indexKeys[key].schema as Schema.Codec<any, string>, of, unique, version }
    const ids = { key: rank.key, of, sum: (value: unknown) => (value as Ranks).id, version }
    const map = DMap.indexed(name, { ...options, indexes: { rank }, totals: { ids } })
    return { ...mapHandle(map), index: map.by.rank, total: map.totals.ids }
  }
}

const queueHandle = (queue: DQueue.DQueue<unknown>): Handle => ({
  collection: queue,
  write: (_, value) => queue.offer(value),
  values: queue.values(),
  take: () => present(queue.poll),
  clear: queue.clear
})

const unreadableJob = storeError(new Undecodable({ message: "The job has no value", key: "job" }))

/** Jobs that two processes add in one millisecond have no order. */
const byId = (a: DJobs.Job<unknown>, b: DJobs.Job<unknown>) => Number(a.id) - Number(b.id)

const kind = (name: string, layout: Kind["layout"], make: Kind["make"]): Kind => ({ name, layout, root: "any", make })

export const otherKinds: ReadonlyArray<Kind> = [
  kind("DQueue", "queue", (name, release) => queueHandle(DQueue.make(name, optionsOf(release)))),
  kind("DPriorityQueue", "queue", (name, release) => queueHandle(DPriorityQueue.make(name, optionsOf(release)))),
  kind("DList", "sequence", (name, release) => {
    const list = DList.make(name, optionsOf(release))
    return {
      collection: list,
      write: (_, value) => list.append(value),
      values: list.values(),
      get: ({ position }) => present(list.get(position)),
      take: ({ position }) => present(list.remove(position)),
      update: ({ position }, f) =>
        Tx.transact(Effect.flatMap(present(list.get(position)), (value) => list.set(position, f(value)))),
      clear: list.clear
    }
  }),
  kind("DTopic", "sequence", (name, release) => {
    const topic = DTopic.make(name, optionsOf(release))
    return { collection: topic, write: (_, value) => topic.publish(value), values: topic.values({ limit: 1_000 }) }
  }),
  kind("DJobs", "sequence", (name, release) => {
    const jobs = DJobs.make(name, optionsOf(release))
    const valueOf = ({ value }: DJobs.Job<unknown>) =>
      Option.match(value, { onNone: () => Effect.fail(unreadableJob), onSome: Effect.succeed })
    return {
      collection: jobs,
      write: (id, value) => jobs.add(value, { id }),
      values: Effect.flatMap(jobs.list("waiting"), (all) => Effect.forEach(all.toSorted(byId), valueOf)),
      get: ({ key }) => Effect.flatMap(jobs.get(key), (job) => valueOf(Option.getOrThrow(job))),
      remove: ({ key }) => jobs.remove(key)
    }
  }),
  {
    name: "DRef",
    layout: "single",
    root: "any",
    make: (name, release) =>
      singleHandle(DRef.make(name, { ...optionsOf(release), initial: initialOf(release.version) }))
  },
  {
    name: "DDoc",
    layout: "single",
    root: "document",
    make: (name, release) => {
      const doc = DDoc.make(name, { ...optionsOf(release), initial: initialOf(release.version) })
      return { ...singleHandle(doc), setGroup: (doc as DDoc.DDoc<any>).at("group").set }
    }
  }
]

export const setKind: Kind = {
  name: "DSet",
  layout: "set",
  root: "key",
  make: (name, { version }) => {
    // The root "key" gives only Schemas that a set accepts.
    const set = DSet.make(name, { value: version.schema as Schema.Codec<any, string> })
    const byText = (a: unknown, b: unknown) => (exactText(a) < exactText(b) ? -1 : 1)
    return {
      collection: set,
      write: (_, value) => set.add(value),
      values: Effect.map(set.values(), (values) => values.toSorted(byText)),
      clear: set.clear,
      follow: set.follow()
    }
  }
}

/** Draws one of the kinds of this package. Maps have the most operations, and parts the most rules. */
export const drawKind = (random: Prng): Kind => {
  if (random.chance(0.45)) return mapKind
  return random.pick([...otherKinds, ...otherKinds.filter(({ root }) => root !== "any"), setKind])
}

const singleHandle = (single: DRef.DRef<unknown> | DDoc.DDoc<unknown>): Handle => ({
  collection: single,
  write: (_, value) => single.set(value),
  values: Effect.map(single.get, (value) => [value]),
  get: () => single.get,
  update: (_, f) => single.update(f),
  exchange: (_, value) => single.getAndSet(value)
})
