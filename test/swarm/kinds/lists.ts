/** The swarm's model of `DList` (see `Kind.ts`). */
import { DList } from "@weft/domain"
import { someOf } from "../../ownWrites/subject.ts"
import { invalid, plain, several, value, valueOrNull } from "./arguments.ts"
import { fails, inKeyOrder, kind, rowsFor } from "./Kind.ts"
import type { Value } from "./schemas.ts"

const { read, write } = rowsFor<DList.DList<Value>, Array<string>>()

const index = plain((dice) => (dice.chance(0.7) ? dice.between(-3, 3) : dice.between(-10, 10)))
const slice = plain((dice) => someOf(dice, { from: index.draw(dice), until: index.draw(dice) }, 0.7))

/** A value that may occur several times, so that a search can find it. */
const common: typeof value = { ...value, draw: (dice) => dice.pick(["x", "y", ""]) }

export const list = kind<DList.DList<Value>, Array<string>>({
  declare: ({ name, use, values }) => use(DList.make(name, values)),
  empty: [],
  staples: ["DList.append", "DList.appendAll"],
  changes: (h, options) => h.changes(options),
  contentsOf: (copy) => inKeyOrder(copy).map(([, value]) => value),
  rows: {
    contents: read(
      [],
      (h) => h.values(),
      ({ data }) => data
    ),
    "DList.get": read(
      [index],
      (h, i) => h.get(i),
      ({ data }, i) => data.at(i)
    ),
    "DList.values": read(
      [slice],
      (h, slice) => h.values(slice),
      ({ data }, { from, until }) => data.slice(from, until)
    ),
    "DList.size": read(
      [],
      (h) => h.size,
      ({ data }) => data.length
    ),
    "DList.isEmpty": read(
      [],
      (h) => h.isEmpty,
      ({ data }) => data.length === 0
    ),
    "DList.indexOf": read(
      [common],
      (h, value) => h.indexOf(value),
      ({ data }, value) => (data.includes(value) ? data.indexOf(value) : undefined)
    ),
    "DList.count": read(
      [common],
      (h, value) => h.count(value),
      ({ data }, value) => data.filter((each) => each === value).length
    ),
    "DList.set": write(
      [index, valueOrNull],
      (h, i, value) => h.set(i, value),
      ({ data }, i, value) => (data.at(i) === undefined ? undefined : data.splice(i, 1, value)[0])
    ),
    "DList.append": write(
      [value],
      (h, value) => h.append(value),
      ({ data }, value) => void data.push(value)
    ),
    "DList.appendAll": write(
      [value, common],
      (h, ...values) => h.appendAll(values),
      ({ data }, ...values) => void data.push(...values)
    ),
    "DList.appendAll with an invalid value": write(
      [value],
      (h, value) => h.appendAll([value, invalid]),
      () => fails("InvalidInput"),
      { needsStore: true }
    ),
    "DList.prepend": write(
      [value],
      (h, value) => h.prepend(value),
      ({ data }, value) => void data.unshift(value)
    ),
    "DList.prependAll": write(
      [several(valueOrNull, 3)],
      (h, values) => h.prependAll(values),
      ({ data }, values) => void data.unshift(...values)
    ),
    "DList.insert": write(
      [index, valueOrNull],
      (h, i, value) => h.insert(i, value),
      ({ data }, i, value) => {
        if (Math.abs(i) > data.length) return false
        data.splice(i, 0, value)
        return true
      }
    ),
    "DList.remove": write(
      [index],
      (h, i) => h.remove(i),
      ({ data }, i) => (data.at(i) === undefined ? undefined : data.splice(i, 1)[0])
    ),
    "DList.removeValue": write(
      [common],
      (h, value) => h.removeValue(value),
      ({ data }, value) => data.includes(value) && data.splice(data.indexOf(value), 1).length === 1
    ),
    "DList.removeFirst": write(
      [],
      (h) => h.removeFirst,
      ({ data }) => data.shift()
    ),
    "DList.removeLast": write(
      [],
      (h) => h.removeLast,
      ({ data }) => data.pop()
    ),
    "DList.clear": write(
      [],
      (h) => h.clear,
      (m) => void (m.data = [])
    )
  }
})
