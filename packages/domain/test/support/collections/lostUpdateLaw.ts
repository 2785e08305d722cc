/**
 * No acknowledged update is lost or applied twice, whatever the Schema. Several processes, with several callers each,
 * increment one number by each operation that takes a function. They call it outside a transaction, and inside one.
 */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Equal from "effect/Equal"
import * as Hash from "effect/Hash"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as DDoc from "../../../src/data/collections/doc/DDoc.ts"
import * as DRef from "../../../src/data/collections/DRef.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { waiting, withDefault } from "../schemas/schemaKinds.ts"

interface Account {
  n: number
}

/** A Schema, and how a program makes and increments its values. */
interface Kind {
  readonly value: Schema.Codec<Account, unknown>
  readonly zero: Account
  readonly increment: (account: Account) => Account
}

class Customer extends Schema.Class<Customer>("Customer")({ n: Schema.Int, plan: withDefault }) {}

/** All entities are equal, as if they had the same id. */
class Entity extends Schema.Class<Entity>("Entity")({ n: Schema.Int }) {
  [Equal.symbol]() {
    return true
  }
  [Hash.symbol]() {
    return 0
  }
}

class Mutable extends Schema.Class<Mutable>("Mutable")({ n: Schema.mutableKey(Schema.Int) }) {}

const copied = (value: Kind["value"], make: (n: number) => Account): Kind => ({
  value,
  zero: make(0),
  increment: ({ n }) => make(n + 1)
})

const inPlace = (value: Kind["value"]): Kind => ({
  value,
  zero: new Mutable({ n: 0 }),
  increment: (account) => Object.assign(account, { n: account.n + 1 })
})

const kinds: Readonly<Record<string, Kind>> = {
  "a struct": copied(Schema.Struct({ n: Schema.Int }), (n) => ({ n })),
  "a class with a default": copied(Customer, (n) => new Customer({ n, plan: "paid" })),
  "a class that is equal by id": copied(Entity, (n) => new Entity({ n })),
  "a class that is changed in place": inPlace(Mutable),
  "a codec that waits, equal by id": copied(waiting(Entity), (n) => new Entity({ n })),
  "a codec that waits, changed in place": inPlace(waiting(Mutable)),
  "a codec that waits for odd numbers": inPlace(waiting(Mutable, ({ n }) => n % 2 === 1))
}

export const kindNames: ReadonlyArray<string> = Object.keys(kinds)

const callers = 3

type Work<A = unknown> = Effect.Effect<A, unknown, Store>

/** Each call makes new handles, as a process does. */
const countersOf = (kind: string): ReadonlyArray<{ name: string; read: Work<Account>; updates: Array<Work> }> => {
  const { increment, value, zero } = kinds[kind]!
  const map = DMap.make(`map of ${kind}`, { key: Schema.String, value })
  const ref = DRef.make(`ref of ${kind}`, { value, initial: zero })
  const doc = DDoc.make(`doc of ${kind}`, { value: Schema.Struct({ ada: value }), initial: { ada: zero } })
  const entry = map.getOrSet("ada", () => zero)
  return [
    {
      name: map.name,
      read: entry,
      updates: [map.update("ada", increment), map.modify("ada", increment), map.modifyAt("ada", Option.map(increment))]
    },
    {
      name: ref.name,
      read: ref.get,
      updates: [ref.update(increment), ref.updateAndGet(increment), ref.modify((old) => [0, increment(old)])]
    },
    {
      name: doc.name,
      read: doc.at("ada").get,
      updates: [doc.update(({ ada }) => ({ ada: increment(ada) })), doc.at("ada").update(increment)]
    }
  ]
}

/** What each process does. A caller makes each update twice alone, and once in a transaction. */
export const makeUpdates = Effect.fnUntraced(function* (kind: string) {
  for (const { read, updates } of countersOf(kind)) {
    yield* read
    const caller = Effect.all(updates.flatMap((update) => [update, update, Tx.transact(update)]))
    yield* Effect.replicateEffect(caller, callers, { concurrency: callers })
  }
})

/** Checks the numbers after this many processes have made their updates. */
export const checkUpdates = Effect.fnUntraced(function* (kind: string, processes: number) {
  for (const { name, read, updates } of countersOf(kind))
    assert.deepEqual({ name, n: (yield* read).n }, { name, n: processes * callers * updates.length * 3 })
})

/** Runs the law. Each function runs an effect in another process of one store. */
export const lostUpdateLaw = (
  kind: string,
  processes: ReadonlyArray<(work: Work) => Effect.Effect<unknown, unknown>>
) =>
  Effect.andThen(
    Effect.forEach(processes, (run) => run(makeUpdates(kind)), { concurrency: "unbounded" }),
    processes[0]!(checkUpdates(kind, processes.length))
  )
