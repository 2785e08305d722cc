/**
 * Tests `DMap`, a sorted map in a store. Random operations run on it and on a plain `Map`, and must give the same
 * results.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import * as DMap from "../../../../src/data/collections/map/DMap.ts"
import type { Store } from "../../../../src/stm/store/Store.ts"
import type * as Prng from "../../../../testing/Prng.ts"
import type { Step, Subject } from "./Subject.ts"
import { ofKind } from "../../schemas/schemaKinds.ts"

interface ModelEntry<V> {
  readonly value: V
  readonly expiry: number | undefined
}
type Model<V> = Map<string, ModelEntry<V>>
type Handle<V> = DMap.DMap<string, V, Store>

const names = ["", "a", "aa", "b", "b\0", "é", "z", "\u{1f600}"]

/** UTF-8 order, which is the order of keys. */
const byKey = ([a]: readonly [string, unknown], [b]: readonly [string, unknown]): number =>
  Buffer.compare(Buffer.from(a), Buffer.from(b))

/** Returns the value of a key, or `undefined` if there is none or it has expired. */
const liveValue = <V>(model: Model<V>, key: string, now: number): V | undefined => {
  const entry = model.get(key)
  return entry === undefined || (entry.expiry !== undefined && entry.expiry <= now) ? undefined : entry.value
}

const liveEntries = <V>(model: Model<V>, now: number): Array<[string, V]> =>
  [...model]
    .filter(([key]) => liveValue(model, key, now) !== undefined)
    .map(([key, { value }]): [string, V] => [key, value])
    .sort(byKey)

const inRange = <V>(model: Model<V>, range: DMap.Range<string>, now: number): Array<[string, V]> => {
  const { after, from, limit = Infinity, reverse, through, until } = range
  const compareKeys = (a: string, b: string) => byKey([a, 0], [b, 0])
  const found = liveEntries(model, now).filter(
    ([key]) =>
      (from === undefined || compareKeys(key, from) >= 0) &&
      (after === undefined || compareKeys(key, after) > 0) &&
      (until === undefined || compareKeys(key, until) < 0) &&
      (through === undefined || compareKeys(key, through) <= 0)
  )
  return (reverse === true ? found.reverse() : found).slice(0, limit)
}

const toOption = <A>(value: A | undefined): Option.Option<A> => Option.fromUndefinedOr(value)

const drawRange = (random: Prng.Prng): DMap.Range<string> => ({
  ...(random.chance(0.3) ? { from: random.pick(names) } : {}),
  ...(random.chance(0.2) ? { after: random.pick(names) } : {}),
  ...(random.chance(0.2) ? { until: random.pick(names) } : {}),
  ...(random.chance(0.2) ? { through: random.pick(names) } : {}),
  ...(random.chance(0.4) ? { limit: random.between(0, 4) } : {}),
  ...(random.chance(0.4) ? { reverse: random.chance(0.5) } : {})
})

/** A time to live. If it is 0 or less, the item expires immediately. */
const sometimesTimeToLive = (random: Prng.Prng): number | undefined =>
  random.chance(0.3) ? random.between(-5, 60) : undefined
const expiryOf = (now: number, timeToLive: number | undefined) =>
  timeToLive === undefined ? undefined : now + Math.max(0, timeToLive)
const timeToLiveOptions = (timeToLive: number | undefined) => (timeToLive === undefined ? {} : { timeToLive })

type DrawStep<V> = (map: Handle<V>, random: Prng.Prng, makeValue: (n: number) => V, now: number) => Step<Model<V>>

const randomKey = (random: Prng.Prng) => random.pick(names)
const show = JSON.stringify

const clear = <V>(map: Handle<V>): Step<Model<V>> => ({ text: "clear", effect: map.clear, model: (m) => m.clear() })

const writes = <V>(drawTimeToLive: typeof sometimesTimeToLive): ReadonlyArray<DrawStep<V>> => [
  (map, random, makeValue) => {
    const [key, newValue] = [randomKey(random), makeValue(random.below(100))]
    const timeToLive = drawTimeToLive(random)
    const name = random.chance(0.5) ? "set" : "getAndSet"
    return {
      text: `${name}(${show(key)}, ${show(newValue)}, ${timeToLive})`,
      effect: map[name](key, newValue, timeToLiveOptions(timeToLive)),
      model: (m, now) => {
        const before = toOption(liveValue(m, key, now))
        m.set(key, { value: newValue, expiry: expiryOf(now, timeToLive) })
        return name === "set" ? undefined : before
      }
    }
  },
  (map, random) => {
    const keys = Array.from({ length: random.below(5) }, () => randomKey(random))
    return {
      text: `getMany(${show(keys)})`,
      effect: map.getMany(keys),
      model: (m, now) => keys.map((key) => toOption(liveValue(m, key, now)))
    }
  },
  (map, random, makeValue) => {
    const entries = Array.from(
      { length: random.below(5) },
      () => [randomKey(random), makeValue(random.below(100))] as const
    )
    return {
      text: `setMany(${show(entries)})`,
      effect: map.setMany(entries),
      model: (m) => void entries.forEach(([key, newValue]) => m.set(key, { value: newValue, expiry: undefined }))
    }
  },
  (map, random) => {
    const key = randomKey(random)
    return {
      text: `remove(${show(key)})`,
      effect: map.remove(key),
      model: (m, now) => {
        const before = toOption(liveValue(m, key, now))
        m.delete(key)
        return before
      }
    }
  },
  (map, random) => {
    const keys = [randomKey(random), randomKey(random)]
    return {
      text: `removeMany(${show(keys)})`,
      effect: map.removeMany(keys),
      model: (m, now) =>
        keys.reduce((n, key) => {
          const wasThere = liveValue(m, key, now) !== undefined
          m.delete(key)
          return n + (wasThere ? 1 : 0)
        }, 0)
    }
  },
  (map, random, makeValue) => {
    const [key, newValue] = [randomKey(random), makeValue(random.below(100))]
    return {
      text: `modify(${show(key)})`,
      effect: map.modify(key, () => newValue),
      model: (m, now) => {
        const before = liveValue(m, key, now)
        if (before !== undefined) m.set(key, { value: newValue, expiry: m.get(key)!.expiry })
        return toOption(before)
      }
    }
  },
  (map, random, makeValue) => {
    const [key, newValue] = [randomKey(random), makeValue(random.below(100))]
    return {
      text: `update(${show(key)})`,
      effect: map.update(key, () => newValue).pipe(Effect.catchTag("KeyNotFound", () => Effect.succeed("not found"))),
      model: (m, now) => {
        if (liveValue(m, key, now) === undefined) return "not found"
        m.set(key, { value: newValue, expiry: m.get(key)!.expiry })
        return undefined
      }
    }
  },
  (map, random, makeValue) => {
    const [key, newValue] = [randomKey(random), random.chance(0.3) ? undefined : makeValue(random.below(100))]
    const timeToLive = drawTimeToLive(random)
    return {
      text: `modifyAt(${show(key)}, ${show(newValue)}, ${timeToLive})`,
      effect: map.modifyAt(key, () => toOption(newValue), timeToLiveOptions(timeToLive)),
      model: (m, now) => {
        const oldExpiry = liveValue(m, key, now) === undefined ? undefined : m.get(key)!.expiry
        if (newValue === undefined) m.delete(key)
        else
          m.set(key, {
            value: newValue,
            expiry: timeToLive === undefined ? oldExpiry : expiryOf(now, timeToLive)
          })
      }
    }
  },
  (map, random, makeValue) => {
    const [key, newValue] = [randomKey(random), makeValue(random.below(100))]
    let isCalled = false
    const make = () => {
      isCalled = true
      return newValue
    }
    return {
      text: `getOrSet(${show(key)}), and whether it calls its function`,
      effect: Effect.map(map.getOrSet(key, make), (found) => [found, isCalled]),
      model: (m, now) => {
        const before = liveValue(m, key, now)
        if (before === undefined) m.set(key, { value: newValue, expiry: undefined })
        return [before ?? newValue, before === undefined]
      }
    }
  },
  (map, random, makeValue) => {
    const [key, newValue] = [randomKey(random), makeValue(random.below(100))]
    return {
      text: `compareAndSet(${show(key)}, "empty")`,
      effect: map.compareAndSet(key, "empty", newValue),
      model: (m, now) => {
        if (liveValue(m, key, now) !== undefined) return false
        m.set(key, { value: newValue, expiry: undefined })
        return true
      }
    }
  },
  (map, random, makeValue) => {
    const [key, newValue] = [randomKey(random), makeValue(random.below(100))]
    return {
      text: `compareAndSet(${show(key)}, its version)`,
      effect: Effect.flatMap(map.getVersioned(key), (seen) =>
        map.compareAndSet(key, Option.isSome(seen) ? seen.value.version : Number.MAX_SAFE_INTEGER, newValue)
      ).pipe(
        // After a write of the same transaction, the entry has no version yet.
        Effect.catchIf(
          ({ message }) => message.includes("has no version before"),
          () =>
            Effect.map(
              map.modify(key, () => newValue),
              Option.isSome
            )
        )
      ),
      model: (m, now) => {
        if (liveValue(m, key, now) === undefined) return false
        m.set(key, { value: newValue, expiry: m.get(key)!.expiry })
        return true
      }
    }
  },
  (map, random) => {
    const range = drawRange(random)
    return {
      text: `takeFirst(${show(range)})`,
      effect: map.takeFirst(range as {}),
      model: (m, now) => {
        const first = inRange(m, range, now)[0]
        if (first !== undefined) m.delete(first[0])
        return toOption(first)
      }
    }
  },
  (map, random) => {
    const limit = random.chance(0.5) ? 1 : 100
    return {
      text: `evictExpired(${limit})`,
      // The count depends on what the store has already removed in the background. Nothing visible does.
      effect: Effect.asVoid(map.evictExpired(limit)),
      model: () => undefined
    }
  }
]

const reads = <V>(): ReadonlyArray<DrawStep<V>> => [
  (map, random) => {
    const key = randomKey(random)
    return { text: `get(${show(key)})`, effect: map.get(key), model: (m, now) => toOption(liveValue(m, key, now)) }
  },
  (map, random) => {
    const key = randomKey(random)
    return { text: `has(${show(key)})`, effect: map.has(key), model: (m, now) => liveValue(m, key, now) !== undefined }
  },
  (map, random) => {
    const range = drawRange(random)
    return { text: `entries(${show(range)})`, effect: map.entries(range), model: (m, now) => inRange(m, range, now) }
  },
  (map, random) => {
    const range = drawRange(random)
    return {
      text: `keys(${show(range)})`,
      effect: map.keys(range),
      model: (m, now) => inRange(m, range, now).map(([k]) => k)
    }
  },
  (map, random) => {
    const range = drawRange(random)
    return {
      text: `values(${show(range)})`,
      effect: map.values(range),
      model: (m, now) => inRange(m, range, now).map(([, value]) => value)
    }
  },
  (map, random) => {
    const range = drawRange(random)
    return {
      text: `first(${show(range)})`,
      effect: map.first(range),
      model: (m, now) => toOption(inRange(m, range, now)[0])
    }
  },
  (map) => ({ text: "size", effect: map.size, model: (m, now) => liveEntries(m, now).length }),
  (map) => ({ text: "isEmpty", effect: map.isEmpty, model: (m, now) => liveEntries(m, now).length === 0 })
]

const subject = <V>(
  name: string,
  value: Schema.Codec<V, any>,
  makeValue: (n: number) => V,
  drawTimeToLive = sometimesTimeToLive
): Subject<Handle<V>, Model<V>> => ({
  name: `DMap ${name}`,
  make: () => DMap.make(`map-${name}`, { key: Schema.String, value: ofKind(value) }),
  model: () => new Map(),
  step: (map, _model, random, now) => {
    const draws = random.chance(0.55) ? writes<V>(drawTimeToLive) : reads<V>()
    // If the map were cleared often, it would be almost empty.
    return random.chance(0.05) ? clear(map) : random.pick(draws)(map, random, makeValue, now)
  },
  readEverything: (map) => ({
    text: "everything",
    effect: Effect.all([map.entries(), map.size, map.isEmpty]),
    model: (m, now) => [liveEntries(m, now), liveEntries(m, now).length, liveEntries(m, now).length === 0]
  })
})

const Struct = Schema.Struct({
  id: Schema.Int,
  name: Schema.optionalKey(Schema.String),
  tags: Schema.Array(Schema.String)
})
type Struct = typeof Struct.Type

/** Numbers are stored directly. Structs are copied and frozen, and cached beside their bytes. */
export const mapSubject = (kind: "numbers" | "structs"): Subject<any, any> =>
  kind === "numbers"
    ? subject("numbers", Schema.Number, (n) => n)
    : subject("plain structs", Struct, (n): Struct =>
        n % 3 === 0 ? { id: n, tags: ["x", String(n)] } : { id: -n, name: `n${n}`, tags: [] }
      )

const structSubject = subject("with indexes", Struct, (n): Struct => ({
  id: n % 5,
  tags: n % 2 === 0 ? ["a", "b"] : []
}))

const indexes = {
  id: { key: Schema.Int, of: ({ id }: Struct) => [id] },
  tag: { key: Schema.String, of: ({ tags }: Struct) => tags }
}

const indexed = () => DMap.indexed("map-indexed", { key: Schema.String, value: Struct, indexes })

/** Each index has the entries in the order of their index keys. */
export const indexedSubject: Subject<ReturnType<typeof indexed>, Model<Struct>> = {
  ...structSubject,
  make: indexed,
  readEverything: (map) => {
    const withoutIndexes = structSubject.readEverything(map)
    return {
      text: "everything, and by indexes",
      effect: Effect.all([
        withoutIndexes.effect,
        map.by.id.entries(),
        map.by.tag.get("b"),
        map.by.tag.results({ from: "b", reverse: true, limit: 2 })
      ]),
      model: (m, now) => {
        const entries = liveEntries(m, now)
        const byId = [...entries].sort(([, a], [, b]) => a.id - b.id)
        const withB = entries.filter(([, { tags }]) => tags.includes("b"))
        const results = withB.slice(-2).map(([key, value]) => [key, Result.succeed(value)] as const)
        return [withoutIndexes.model(m, now), byId, withB, results.reverse()]
      }
    }
  }
}

const withTotals = () =>
  DMap.indexed("map-totals", {
    key: Schema.String,
    value: Struct,
    indexes,
    totals: { byTag: { key: Schema.String, of: ({ tags }) => tags, sum: ({ id }, key) => id * key.length } }
  })

const tags = ["a", "b", "c"]

const totalsOf = (m: Model<Struct>) =>
  tags.map((tag) => {
    const own = [...m].filter(([, { value }]) => value.tags.includes(tag))
    return { count: own.length, sum: own.reduce((sum, [key, { value }]) => sum + value.id * key.length, 0) }
  })

// A tag that occurs twice in an entry counts once.
const taggedStruct = (n: number): Struct => ({ id: n - 30, tags: n % 7 === 0 ? [] : [tags[n % 3]!, tags[n % 2]!] })
const withoutTotals = subject("with totals", Struct, taggedStruct, () => undefined)

/** The total has the count and the sum of the entries with each tag. */
export const totalsSubject: Subject<ReturnType<typeof withTotals>, Model<Struct>> = {
  ...withoutTotals,
  make: withTotals,
  step: (map, model, random, now) => {
    if (random.chance(0.8)) return withoutTotals.step(map, model, random, now)
    const { entries, get } = map.totals.byTag
    const [i, limit, reverse] = [random.below(3), random.below(4), random.chance(0.5)]
    return {
      text: `totals: get(${tags[i]}), entries(${show({ limit, reverse })})`,
      effect: Effect.all([get(tags[i]!), entries({ limit, reverse })]),
      model: (m) => {
        const all = totalsOf(m).flatMap((total, j) => (total.count === 0 ? [] : [[tags[j], total]]))
        return [totalsOf(m)[i], (reverse ? all.reverse() : all).slice(0, limit)]
      }
    }
  },
  readEverything: (map) => {
    const { effect, model } = withoutTotals.readEverything(map)
    return {
      text: "everything, and totals",
      effect: Effect.all([effect, map.totals.byTag.getMany(tags)]),
      model: (m, now) => [model(m, now), totalsOf(m)]
    }
  }
}
