/** Generates two releases of an application with replicated objects, which differ in one change. */
import { Effect, HashMap, Option, Schema } from "effect"
import * as Objects from "../../src/Objects.ts"
import * as Replicated from "../../src/Replicated.ts"
import { PersistentMap } from "../../src/replicated/PersistentMap.ts"

export const changes = {
  /** These work in a rolling upgrade. */
  compatible: ["field", "optional literal", "literal", "member", "command", "since", "object"],
  /** These work in a rolling upgrade too, and the old release can read all that the new one writes. */
  reversible: ["wider check", "unused object"],
  /** A node with one of these must not run. */
  refused: ["required field", "default", "type", "nullable", "maxSize", "initial"],
  /** These change only code, so no declaration shows them. */
  hidden: ["method", "clock", "day", "order"]
} as const

/** Outside state that the commands of two changes read. All nodes see the same `day`, but never the same `instant`. */
export const calendar = { day: 1, instant: 2 }

export type Change = (typeof changes)[keyof typeof changes][number]

type Codec = Schema.Codec<any, any>

/** The places in a value where the change may be. */
const positions: ReadonlyArray<readonly [(inner: Codec) => Codec, (inner: unknown) => unknown]> = [
  [(inner) => inner, (inner) => inner],
  [(inner) => Schema.Struct({ inner }), (inner) => ({ inner })],
  [(inner) => Schema.Array(inner), (inner) => [inner, inner]],
  [(inner) => Schema.Tuple([Schema.Int, inner]), (inner) => [1, inner]],
  [(inner) => Schema.Struct({ inner: Schema.optional(inner) }), (inner) => ({ inner })],
  [(inner) => Schema.NullOr(Schema.Struct({ inner })), (inner) => ({ inner })],
  [(inner) => Schema.Record(Schema.String, inner), (inner) => ({ b: inner, a: inner })],
  [(inner) => Schema.Option(inner), Option.some],
  [(inner) => Schema.HashMap(Schema.String, inner), (inner) => HashMap.make(["a", inner])],
  [
    (inner) => {
      const Tree: Codec = Schema.Struct({
        inner: Schema.optionalKey(inner),
        below: Schema.Array(Schema.suspend(() => Tree))
      })
      return Tree
    },
    (inner) => ({ below: [{ inner, below: [] }] })
  ]
]

const userOf = (change: Change | undefined): Schema.Top =>
  Schema.Struct({
    name: change === "nullable" ? Schema.NullOr(Schema.String) : Schema.String,
    nick: Schema.optionalKey(Schema.String.check(Schema.isMaxLength(change === "wider check" ? 9 : 3))),
    age: change === "type" ? Schema.Number : Schema.Int,
    role: Schema.Literals(["guest", "member", ...(change === "literal" ? ["admin"] : [])]),
    plan: Schema.optionalKey(Schema.Literals(["free", "paid", ...(change === "optional literal" ? ["trial"] : [])])),
    contact: Schema.Union([
      Schema.TaggedStruct("Mail", { to: Schema.String }),
      Schema.TaggedStruct("None", {}),
      ...(change === "member" ? [Schema.TaggedStruct("Phone", { to: Schema.Int })] : [])
    ]),
    ...(change === "field" && { isBlocked: Schema.optionalKey(Schema.Boolean) }),
    ...(change === "required field" && { isBlocked: Schema.Boolean }),
    ...(change === "default" && {
      isBlocked: Schema.Boolean.pipe(Schema.withDecodingDefaultKey(Effect.succeed(false)))
    })
  })

/** What only the new release can say about a user. */
const news: Partial<Record<Change, object>> = {
  field: { isBlocked: true },
  "wider check": { nick: "very long" },
  "unused object": {},
  literal: { role: "admin" },
  "optional literal": { plan: "trial" },
  member: { contact: { _tag: "Phone", to: 5 } }
}

/** Effect compiles each Schema once, so runs share their releases. */
const releases = new Map<string, Replicated.Definitions>()

/** `pick(n)`: a random number below `n`. Each write stores a value under a new key. */
export const generateReleases = (change: Change, pick: (count: number) => number) => {
  const picked = Array.from({ length: pick(3) }, () => pick(positions.length))
  const path = picked.map((at) => positions[at]!)

  const objectsOf = (change: Change | undefined): Replicated.Definitions => {
    const value = path.reduce((inner, [wrap]) => wrap(inner), userOf(change) as Codec)
    const payload = Schema.Struct({ key: Schema.Int, value })
    const set = (self: { state: any }, entry: any) => {
      const step = { method: 2, clock: calendar.instant++, day: calendar.day }[change as string] ?? 1
      const sum = self.state.sum + step
      self.state = { sum, entries: HashMap.set(self.state.entries, entry.key, entry.value) }
    }
    const added = { command: { payload }, since: { payload, since: 1 } }[change as string]
    const ledger = Replicated.define<any, any>({
      state: Schema.Struct({ sum: Schema.Number, entries: Schema.HashMap(Schema.Int, value) }),
      initial: { sum: change === "initial" ? 1 : 0, entries: HashMap.empty() },
      commands: { set: { payload }, ...(added && { add: added }) },
      apply: { set, add: set }
    })
    const recent = Replicated.define<PersistentMap<number, unknown>, any>({
      state: Replicated.inChunks(Schema.Tuple([Schema.Int, value]), (map, more) => map.withAll(more)),
      initial: PersistentMap.empty,
      trusted: true,
      commands: { set: { payload } },
      apply: {
        set: (self, { key, value }: any) => {
          self.state =
            change === "order" ? PersistentMap.from([[key, value], ...self.state]) : self.state.with(key, value)
        }
      }
    })
    return {
      ledger,
      recent,
      users: Objects.dict(Schema.Int, value),
      ...(change !== "unused object" && {
        tasks: Objects.queue(Schema.Int, { maxSize: change === "maxSize" ? 2 : 1 })
      }),
      ...(change === "object" && { guests: Objects.dict(Schema.Int, value) })
    }
  }

  /** `isNew`: the write uses what the change has added. */
  const writeOf = (key: number, isNew: boolean) => {
    const user = { name: `user ${key}`, age: key, role: "guest", contact: { _tag: "Mail", to: "a" } }
    const inner: unknown = { ...user, ...(pick(2) === 0 && { plan: "paid" }), ...(isNew && news[change]) }
    const value = path.reduce((inner, [, wrap]) => wrap(inner), inner)
    if (isNew && change === "object") return { object: "guests", command: "set", key, value }
    if (isNew && news[change] === undefined) return { object: "ledger", command: "add", key, value }
    return { object: ["ledger", "users", "recent"][key % 3]!, command: "set", key, value }
  }

  const releaseOf = (change?: Change) => {
    const key = `${change} ${picked.join()}`
    if (!releases.has(key)) releases.set(key, objectsOf(change))
    return releases.get(key)!
  }

  return { old: releaseOf(), next: releaseOf(change), writeOf }
}
