/**
 * Structural equality (`isSameValue`, `looksSame`, `contentText`): values are the same if they hold the same data,
 * whatever `Equal` says.
 */
import { BigDecimal, Chunk, DateTime, Duration, Equal, Hash, HashMap, HashSet, Option, Redacted, Result } from "effect"
import { expect, it } from "vitest"
import { contentText, isSameValue, looksSame } from "../../src/backend/content.ts"
import { invalidInput } from "../../src/backend/errors.ts"
import { Stamp } from "../../src/core/keys/Key.ts"
import { Entity, Hidden } from "../support/schemas/misleading.ts"

const entity = (n: number) => new Entity({ id: 1, card: String(n) })

it.each(
  Object.entries<(n: number) => unknown>({
    entity,
    "sign of zero": (n) => [0, -0][n],
    type: (n) => [1, "1"][n],
    kind: (n) => [[], {}][n],
    length: (n) => Array.from({ length: n }),
    name: (n) => ({ [n]: 1 }),
    Date: (n) => new Date(n),
    bytes: (n) => Uint8Array.of(n),
    URL: (n) => new URL(`http://host/${n}`),
    Map: (n) => new Map([[1, entity(n)]]),
    Set: (n) => new Set([n, 1 - n]),
    HashMap: (n) => HashMap.make([1, entity(n)]),
    HashSet: (n) => HashSet.make(entity(n)),
    Chunk: (n) => Chunk.of(entity(n)),
    Option: (n) => Option.some(entity(n)),
    Result: (n) => [Result.succeed(1), Result.fail(1)][n],
    Redacted: (n) => Redacted.make(entity(n)),
    BigDecimal: (n) => BigDecimal.make(1n, n),
    Duration: (n) => Duration.millis(n + 1),
    millisecond: (n) => DateTime.makeUnsafe(n),
    zone: (n) => DateTime.makeZonedUnsafe(0, { timeZone: ["Europe/Paris", "Europe/Rome"][n]! }),
    Stamp: (n) => new Stamp(1, n),
    error: (n) => invalidInput(String(n))
  })
)("isSameValue and contentText match a copy, but not a changed value: %s", (_, make) => {
  for (const mode of ["exact", "asStored"] as const)
    for (const n of [0, 1]) {
      expect(isSameValue(make(0), make(n), mode)).toBe(n === 0)
      expect(contentText(make(0), mode) === contentText(make(n), mode)).toBe(n === 0)
    }
})

it("only an exact comparison counts the class and the order of fields", () => {
  for (const other of [entity(0), { card: "0", id: 1 }]) {
    expect(isSameValue({ id: 1, card: "0" }, other, "exact")).toBe(false)
    expect(isSameValue({ id: 1, card: "0" }, other, "asStored")).toBe(true)
  }
})

it("an opaque object looks the same only if it is equal, and has the same visible fields", () => {
  class Keyed extends Hidden {
    n = 0;
    [Equal.symbol](that: Keyed) {
      return this.text === that.text
    }
    [Hash.symbol]() {
      return 0
    }
  }
  const others = [new Keyed("a"), new Keyed("b"), Object.assign(new Keyed("a"), { n: 1 })]
  expect(others.map((other) => looksSame(new Keyed("a"), other, "exact"))).toEqual([true, false, false])
  expect(isSameValue(new Keyed("a"), new Keyed("a"), "exact")).toBe(false)
  expect(contentText([new Keyed("a")], "exact")).toBeUndefined()
})

it("a cycle and a wiped secret can be compared", () => {
  const cycle = (items: Array<unknown> = []) => Object.assign(items, [items])
  expect([isSameValue(cycle(), cycle(), "exact"), contentText(cycle(), "exact")]).toEqual([true, undefined])
  const wiped = Redacted.make("a")
  Redacted.wipeUnsafe(wiped)
  expect(isSameValue(wiped, Redacted.make("a"), "exact")).toBe(false)
})

it("the unit of a duration does not count", () => {
  expect(isSameValue(Duration.millis(1), Duration.nanos(1_000_000n), "exact")).toBe(true)
  expect(isSameValue(Duration.infinity, Duration.negativeInfinity, "exact")).toBe(false)
})
