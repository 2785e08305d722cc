/**
 * Tests `DRef`, `DCounter` and `DSet`. Random operations run on them and on plain
 * JavaScript values, and must give the same results.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as DCounter from "../../../../src/data/collections/DCounter.ts"
import * as DRef from "../../../../src/data/collections/DRef.ts"
import * as DSet from "../../../../src/data/collections/DSet.ts"
import type { Step, Subject } from "./Subject.ts"
import { ofKind } from "../../schemas/schemaKinds.ts"

interface Ref {
  value: string
  expiry: number
}
const refValue = (m: Ref, now: number): string => (m.expiry > now ? m.value : "initial")
const setRef = (m: Ref, value: string, now: number): void => {
  m.value = value
  m.expiry = now + 50
}

/** A ref whose value lives for 50 ms. */
export const refSubject: Subject<DRef.DRef<string>, Ref> = {
  name: "DRef",
  make: () => DRef.make("ref", { value: ofKind(Schema.String), initial: "initial", timeToLive: 50 }),
  model: () => ({ value: "initial", expiry: 0 }),
  step: (ref, _model, random): Step<Ref> => {
    const newValue = `v${random.below(1000)}é`
    const change = (old: string) => `${old.slice(-6)}${newValue}`
    const update = (
      text: string,
      effect: Step<Ref>["effect"],
      result: (before: string, next: string) => unknown
    ): Step<Ref> => ({
      text,
      effect,
      model: (m, now) => {
        const before = refValue(m, now)
        // An existing value keeps its expiry time.
        if (m.expiry > now) m.value = change(before)
        else setRef(m, change(before), now)
        return result(before, change(before))
      }
    })
    switch (random.below(9)) {
      case 0:
        return { text: "get", effect: ref.get, model: refValue }
      case 1:
        return { text: `set(${newValue})`, effect: ref.set(newValue), model: (m, now) => setRef(m, newValue, now) }
      case 2:
        return update("update", ref.update(change), () => undefined)
      case 3:
        return update("updateAndGet", ref.updateAndGet(change), (_, next) => next)
      case 4:
        return update("getAndUpdate", ref.getAndUpdate(change), (before) => before)
      case 5:
        return update(
          "modify",
          ref.modify((old) => [old.length, change(old)] as const),
          (before) => before.length
        )
      case 6:
        return {
          text: `getAndSet(${newValue})`,
          effect: ref.getAndSet(newValue),
          model: (m, now) => {
            const before = refValue(m, now)
            setRef(m, newValue, now)
            return before
          }
        }
      case 7:
        return {
          text: `compareAndSet("empty", ${newValue})`,
          effect: ref.compareAndSet("empty", newValue),
          model: (m, now) => {
            if (m.expiry > now) return false
            setRef(m, newValue, now)
            return true
          }
        }
      default:
        return { text: "reset", effect: ref.reset, model: (m) => void (m.expiry = 0) }
    }
  },
  readEverything: (ref) => ({ text: "everything", effect: ref.get, model: refValue })
}

export const counterSubject: Subject<DCounter.DCounter, { n: number }> = {
  name: "DCounter",
  make: () => DCounter.make("counter"),
  model: () => ({ n: 0 }),
  step: (counter, _model, random): Step<{ n: number }> => {
    const n = random.between(-50, 50)
    switch (random.below(7)) {
      case 0:
        return { text: "get", effect: counter.get, model: (m) => m.n }
      case 1:
        return { text: `add(${n})`, effect: counter.add(n), model: (m) => void (m.n += n) }
      case 2:
        return { text: "increment", effect: counter.increment, model: (m) => void m.n++ }
      case 3:
        return { text: "decrement", effect: counter.decrement, model: (m) => void m.n-- }
      case 4:
        return { text: `addAndGet(${n})`, effect: counter.addAndGet(n), model: (m) => (m.n += n) }
      case 5:
        return { text: `set(${n})`, effect: counter.set(n), model: (m) => void (m.n = n) }
      default:
        return { text: "reset", effect: counter.reset, model: (m) => void (m.n = 0) }
    }
  },
  readEverything: (counter) => ({ text: "everything", effect: counter.get, model: (m) => m.n })
}

type Pair = readonly [string, number]
const pairs: ReadonlyArray<Pair> = ["a", "b", "b\0"].flatMap((s) => [-1, 0, 0.5].map((n): Pair => [s, n]))
type SetModel = Map<string, number>
const pairText = (pair: Pair): string => JSON.stringify(pair)
const isLiving = (m: SetModel, pair: Pair, now: number): boolean => (m.get(pairText(pair)) ?? 0) > now
const livingPairs = (m: SetModel, now: number): Array<Pair> => pairs.filter((pair) => isLiving(m, pair, now))

const addTo = (m: SetModel, pair: Pair, expiry: number, now: number): boolean => {
  const wasThere = isLiving(m, pair, now)
  m.set(pairText(pair), expiry)
  return !wasThere
}
const removeFrom = (m: SetModel, pair: Pair, now: number): boolean => {
  const wasThere = isLiving(m, pair, now)
  m.delete(pairText(pair))
  return wasThere
}

export const setSubject: Subject<DSet.DSet<Pair>, SetModel> = {
  name: "DSet",
  make: () => DSet.make("set", { value: Schema.Tuple([Schema.String, Schema.Number]) }),
  model: () => new Map(),
  step: (set, _model, random): Step<SetModel> => {
    const pair = random.pick(pairs)
    const twoPairs = [pair, random.pick(pairs)]
    const timeToLive = random.between(1, 60)
    const prefix = { prefix: [pair[0]] as const }
    const hasPrefix = ([s]: Pair) => s === pair[0]
    switch (random.below(12)) {
      case 0:
        return { text: `has ${pairText(pair)}`, effect: set.has(pair), model: (m, now) => isLiving(m, pair, now) }
      case 1:
        return {
          text: `add ${pairText(pair)}`,
          effect: set.add(pair),
          model: (m, now) => addTo(m, pair, Infinity, now)
        }
      case 2:
        return {
          text: `add ${pairText(pair)} for ${timeToLive}`,
          effect: set.add(pair, { timeToLive }),
          model: (m, now) => addTo(m, pair, now + timeToLive, now)
        }
      case 3:
        return {
          text: `addMany ${JSON.stringify(twoPairs)}`,
          effect: set.addMany(twoPairs),
          model: (m, now) => twoPairs.filter((each) => addTo(m, each, Infinity, now)).length
        }
      case 4:
        return {
          text: `remove ${pairText(pair)}`,
          effect: set.remove(pair),
          model: (m, now) => removeFrom(m, pair, now)
        }
      case 5:
        return {
          text: `removeMany ${JSON.stringify(twoPairs)}`,
          effect: set.removeMany(twoPairs),
          model: (m, now) => twoPairs.filter((each) => removeFrom(m, each, now)).length
        }
      case 6:
        return { text: "values", effect: set.values(), model: livingPairs }
      case 7:
        return {
          text: `values ${JSON.stringify(prefix)}`,
          effect: set.values(prefix),
          model: (m, now) => livingPairs(m, now).filter(hasPrefix)
        }
      case 8:
        return {
          text: "first, reversed",
          effect: set.first({ reverse: true }),
          model: (m, now) => Option.fromUndefinedOr(livingPairs(m, now).at(-1))
        }
      case 9:
        return {
          text: "takeFirst",
          effect: set.takeFirst(),
          model: (m, now) => {
            const first = livingPairs(m, now)[0]
            if (first !== undefined) m.delete(pairText(first))
            return Option.fromUndefinedOr(first)
          }
        }
      case 10:
        return random.chance(0.2)
          ? { text: "clear", effect: set.clear, model: (m) => m.clear() }
          : { text: "size", effect: set.size, model: (m, now) => livingPairs(m, now).length }
      default:
        return {
          text: "evictExpired",
          // The count depends on what the store has already removed in the background.
          effect: Effect.asVoid(set.evictExpired()),
          model: () => undefined
        }
    }
  },
  readEverything: (set) => ({
    text: "everything",
    effect: Effect.all([set.values(), set.size, set.isEmpty]),
    model: (m, now) => [livingPairs(m, now), livingPairs(m, now).length, livingPairs(m, now).length === 0]
  })
}
