/**
 * A command that fails changes nothing, whatever the state is made of. A node that has restored a snapshot gives the
 * same responses as one that has run all commands.
 */
import { describe, expect, it } from "vitest"
import { BigDecimal, Chunk, DateTime, Equal, HashMap, Option, Redacted, Schema, SchemaTransformation } from "effect"
import * as Replicated from "../../src/Replicated.ts"
import { type Instance, Outcome } from "../../src/replicated/Definition.ts"

const Names = Schema.mutable(Schema.Array(Schema.String))

class Cart extends Schema.Class<Cart>("Cart")({ items: Names }) {}

class Tally {
  #count: number
  constructor(count: number) {
    this.#count = count
  }
  get count(): number {
    return this.#count
  }
  add(): void {
    this.#count++
  }
}

const TallySchema = Schema.instanceOf(Tally, {
  toCodecJson: () =>
    Schema.link<Tally>()(
      Schema.Int,
      SchemaTransformation.transform({ decode: (count) => new Tally(count), encode: ({ count }) => count })
    )
})

const decided = { now: 0, random: () => 0, number: 1, version: 0 }
const run = (node: Instance, command: string) => node.apply(command, new Uint8Array(0), decided)
const bytesOf = (node: Instance) => Array.from(node.snapshot(), (chunk) => chunk.join()).join()

const restore = (node: Instance, from: Instance): Instance => {
  const { add, finish } = node.restore()
  for (const chunk of from.snapshot()) add(chunk)
  finish()
  return node
}

/** An object whose command `make` puts a new value in its state, and whose other commands modify that value. */
const objectWith = <A>(schema: Replicated.Codec<A>, make: () => NoInfer<A>, modify: (value: NoInfer<A>) => unknown) =>
  Replicated.define({
    state: Schema.Array(schema),
    initial: [make()],
    commands: { make: {}, modifyAndThrow: {}, modifyAndFail: { error: Schema.String }, modify: {} },
    apply: {
      make: (self) => void (self.state = [make()]),
      modifyAndThrow: (self) => {
        modify(self.state[0]!)
        throw new Error("a bug")
      },
      modifyAndFail: (self) => {
        modify(self.state[0]!)
        return self.fail("no")
      },
      modify: (self) => void modify(self.state[0]!)
    }
  })

const Counts = Schema.ReadonlyMap(Schema.String, Schema.Int)
const asMap = (map: ReadonlyMap<string, number>) => map as Map<string, number>

const kinds = {
  "a struct": objectWith(
    Schema.Struct({ items: Names }),
    () => ({ items: [] }),
    ({ items }) => items.push("a")
  ),
  "a struct frozen by its owner": objectWith(
    Schema.Struct({ items: Names }),
    () => Object.freeze({ items: [] }),
    ({ items }) => items.push("a")
  ),
  "a class": objectWith(
    Cart,
    () => new Cart({ items: [] }),
    ({ items }) => items.push("a")
  ),
  "a field of a class": objectWith(
    Cart,
    () => new Cart({ items: [] }),
    (cart) => Object.assign(cart, { items: ["a"] })
  ),
  "a private field": objectWith(
    TallySchema,
    () => new Tally(0),
    (tally) => tally.add()
  ),
  "a Map": objectWith(
    Counts,
    () => new Map(),
    (map) => asMap(map).set("a", 1)
  ),
  "a Map frozen by its owner": objectWith(
    Counts,
    () => Object.freeze(new Map()),
    (map) => asMap(map).set("a", 1)
  ),
  "an Option": objectWith(
    Schema.Option(Schema.Int),
    () => Option.some(1),
    (option) => Object.assign(option, { value: 2 })
  ),
  "a Redacted": objectWith(
    Schema.Redacted(Names),
    () => Redacted.make([]),
    (secret) => Redacted.value(secret).push("a")
  ),
  "a Set": objectWith(
    Schema.ReadonlySet(Schema.Int),
    () => new Set([1]),
    (set) => (set as Set<number>).clear()
  ),
  "a Date": objectWith(
    Schema.Date,
    () => new Date(0),
    (date) => date.setUTCFullYear(2000)
  ),
  "a URL": objectWith(
    Schema.URL,
    () => new URL("https://example.com"),
    (url) => (url.hash = "a")
  ),
  bytes: objectWith(
    Schema.Uint8Array,
    () => Uint8Array.of(1),
    (bytes) => bytes[0]!++
  ),
  "bytes in a Map": objectWith(
    Schema.ReadonlyMap(Schema.String, Schema.Uint8Array),
    () => new Map([["a", Uint8Array.of(1)]]),
    (map) => map.get("a")!.fill(7)
  ),
  "a class in an Option in a HashMap": objectWith(
    Schema.HashMap(Schema.String, Schema.Option(Cart)),
    () => HashMap.make(["a", Option.some(new Cart({ items: [] }))]),
    (map) => Option.getOrThrow(HashMap.getUnsafe(map, "a")).items.push("a")
  )
}

describe("a command that modifies the state", () => {
  it.each(Object.entries(kinds))("changes nothing if it fails, on every node alike: %s", (_, { start }) => {
    const [initial, made] = [start(), start()]
    run(made, "make")
    const nodes = [initial, made, restore(start(), made)]
    const before = bytesOf(initial)
    for (const node of nodes) {
      for (const command of ["modifyAndThrow", "modifyAndFail"]) {
        expect(run(node, command)[0]).not.toBe(Outcome.success)
        expect(bytesOf(node)).toBe(before)
      }
    }
    const ends = nodes.map((node) => [run(node, "modify"), bytesOf(node)])
    expect(ends).toEqual([ends[0], ends[0], ends[0]])
  })

  it("changes nothing through a subclass of Map", () => {
    class Counter extends Map<string, number> {
      count() {
        return super.set("a", 1)
      }
    }
    const node = objectWith(
      Counts,
      () => new Counter(),
      (map) => (map as Counter).count()
    ).start()
    run(node, "modifyAndThrow")
    expect(node.state[0]!.size).toBe(0)
  })

  it("never changes bytes that a read has returned, and changing these bytes does not affect the state", () => {
    const node = kinds.bytes.start()
    run(node, "make")
    const [read] = node.state
    run(node, "modifyAndThrow")
    expect(node.state).toEqual([Uint8Array.of(1)])
    read![0] = 50
    expect(node.state).toEqual([Uint8Array.of(1)])
    run(node, "modify")
    expect([read, ...node.state]).toEqual([Uint8Array.of(50), Uint8Array.of(2)])
  })
})

describe("a frozen state", () => {
  it("keeps Effect's types usable, and is not copied", () => {
    const State = Schema.Struct({
      carts: Schema.HashMap(Schema.Int, Cart),
      log: Schema.Chunk(Schema.Int),
      at: Schema.DateTimeZoned,
      sum: Schema.BigDecimal
    })
    const at = DateTime.makeZonedUnsafe(0, { timeZone: "Europe/Oslo" })
    const node = Replicated.define({
      state: State,
      initial: { carts: HashMap.empty(), log: Chunk.empty(), at, sum: BigDecimal.make(10n, 1) },
      commands: { step: {} },
      apply: {
        step: (self) => {
          const { at, carts, log, sum } = self.state
          const size = Chunk.toReadonlyArray(log).length + DateTime.toParts(at).second
          const items = [BigDecimal.format(sum)]
          const more = HashMap.mutate(carts, (map) => void HashMap.set(map, size, new Cart({ items })))
          self.state = { ...self.state, carts: HashMap.remove(more, size - 50), log: Chunk.append(log, size) }
        }
      }
    }).start()
    for (let i = 0; i < 200; i++) expect(run(node, "step")[0]).toBe(Outcome.success)
    expect(HashMap.size(node.state.carts)).toBe(50)
    expect(node.state.at).toBe(at)
  })
})

it("a frozen hash map can still be compared, although that caches hashes in it", () => {
  const state = Schema.HashMap(Schema.Int, Schema.Int)
  const instance = Replicated.define({ state, initial: HashMap.make([1, 1], [2, 2]), commands: {}, apply: {} }).start()
  expect(Equal.equals(instance.state, HashMap.make([2, 2], [1, 1]))).toBe(true)
})
