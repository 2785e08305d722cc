/**
 * Tests `DList`, a list in a store. Random operations run on it and on a plain array, and must give the same results.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as DList from "../../../../src/data/collections/DList.ts"
import type { Step, Subject } from "./Subject.ts"
import { ofKind } from "../../schemas/schemaKinds.ts"

type Model = Array<number>

/**
 * Returns the position that an index means, or `undefined` outside of 0 to `last`. Negative ones count from the end.
 */
const positionOf = (list: Model, index: number, last: number): number | undefined => {
  const position = index < 0 ? list.length + index : index
  return position < 0 || position > last ? undefined : position
}

export const listSubject: Subject<DList.DList<number>, Model> = {
  name: "DList",
  make: () => DList.make("list", { value: ofKind(Schema.Int) }),
  model: () => [],
  step: (list, model, random): Step<Model> => {
    const value = random.below(20)
    const twoValues = [value, value + 1]
    const index = random.between(-model.length - 2, model.length + 2)
    const secondIndex = random.between(-model.length - 2, model.length + 2)
    const existingPosition = (m: Model): number | undefined => positionOf(m, index, m.length - 1)
    const wanted = model.at(index) ?? value
    const steps: ReadonlyArray<() => Step<Model>> = [
      () => ({ text: `append(${value})`, effect: list.append(value), model: (m) => void m.push(value) }),
      () => ({
        text: `appendAll(${twoValues})`,
        effect: list.appendAll(twoValues),
        model: (m) => void m.push(...twoValues)
      }),
      () => ({ text: `prepend(${value})`, effect: list.prepend(value), model: (m) => void m.unshift(value) }),
      () => ({
        text: `prependAll(${twoValues})`,
        effect: list.prependAll(twoValues),
        model: (m) => void m.unshift(...twoValues)
      }),
      () => ({
        text: `insert(${index}, ${value})`,
        effect: list.insert(index, value),
        model: (m) => {
          const position = positionOf(m, index, m.length)
          if (position !== undefined) m.splice(position, 0, value)
          return position !== undefined
        }
      }),
      () => ({
        text: `remove(${index})`,
        effect: list.remove(index),
        model: (m) =>
          Option.fromUndefinedOr(existingPosition(m) === undefined ? undefined : m.splice(existingPosition(m)!, 1)[0])
      }),
      () => ({
        text: `set(${index}, ${value})`,
        effect: list.set(index, value),
        model: (m) => {
          const position = existingPosition(m)
          if (position === undefined) return Option.none()
          const before = m[position]!
          m[position] = value
          return Option.some(before)
        }
      }),
      () => ({
        text: `get(${index})`,
        effect: list.get(index),
        model: (m) => Option.fromUndefinedOr(m.at(index))
      }),
      () => ({
        text: `indexOf(${wanted})`,
        effect: list.indexOf(wanted),
        model: (m) => Option.liftPredicate(m.indexOf(wanted), (found) => found >= 0)
      }),
      () => ({
        text: `count(${wanted})`,
        effect: list.count(wanted),
        model: (m) => m.filter((item) => item === wanted).length
      }),
      () => ({
        text: `removeValue(${wanted})`,
        effect: list.removeValue(wanted),
        model: (m) => m.includes(wanted) && m.splice(m.indexOf(wanted), 1).length > 0
      }),
      () => ({ text: "removeFirst", effect: list.removeFirst, model: (m) => Option.fromUndefinedOr(m.shift()) }),
      () => ({ text: "removeLast", effect: list.removeLast, model: (m) => Option.fromUndefinedOr(m.pop()) }),
      () => ({
        text: `values(${index}, ${secondIndex})`,
        effect: list.values({ from: index, until: secondIndex }),
        model: (m) => m.slice(index, secondIndex)
      }),
      () => ({
        text: `values(${index})`,
        effect: list.values({ from: index, until: undefined }),
        model: (m) => m.slice(index)
      })
    ]
    if (random.chance(0.02)) return { text: "clear", effect: list.clear, model: (m) => void m.splice(0) }
    return random.pick(steps)()
  },
  readEverything: (list) => ({
    text: "everything",
    effect: Effect.all([list.values(), list.size, list.isEmpty]),
    model: (m) => [m, m.length, m.length === 0]
  })
}
