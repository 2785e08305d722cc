/**
 * The API of the simulated servers. Each write stores the name of its operation, so the store shows which ones took
 * effect.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { DMap, DQueue, DRef, Tx } from "@weft/domain"
import * as Lock from "@weft/domain/Lock"
import * as Collections from "../../../src/Collections.ts"
import * as ServerFunction from "../../../src/ServerFunction.ts"
import * as ServerQuery from "../../../src/ServerQuery.ts"

const Entry = Schema.Struct({ op: Schema.String, balance: Schema.Int })
export type Entry = typeof Entry.Type

export const blank: Entry = { op: "", balance: 0 }

const entry = (name: string) => DRef.make(name, { value: Entry, initial: blank })

/** Only `pay` writes it. */
export const account = entry("account")

class Overdrawn extends Schema.TaggedError<Overdrawn>()("Overdrawn", {}) {}

/** A payment that has failed would often succeed a moment later. With `waits`, it waits for that instead. */
const pay = ServerFunction.make("pay", {
  payload: { op: Schema.String, amount: Schema.Int, waits: Schema.optionalKey(Schema.Boolean) },
  success: Schema.Int,
  error: Overdrawn,
  run: Effect.fnUntraced(function* ({ amount, op, waits }) {
    const balance = (yield* account.get).balance + amount
    if (waits === true) yield* Tx.check(balance >= 0)
    if (balance < 0) return yield* new Overdrawn()
    yield* account.set({ op, balance })
    return balance
  })
})

/** All users write its few keys, at any server. Only one key may have a balance, so some batches are refused. */
const cells = DMap.indexed("cells", {
  key: Schema.Int,
  value: Entry,
  indexes: { balance: { key: Schema.Int, unique: true, of: ({ balance }) => (balance === 0 ? [] : [balance]) } }
})

const firstCell = Effect.map(
  cells.get(0),
  Option.getOrElse(() => blank)
)

export const bank = {
  cells,
  firstCell: ServerQuery.make("firstCell", { payload: {}, success: Entry, run: () => firstCell }),
  note: entry("note"),
  /** Only the holder of the lock writes it. */
  guarded: entry("guarded"),
  pay,
  lastPayment: ServerQuery.make("lastPayment", { payload: {}, success: Entry, run: () => account.get }),
  inbox: DQueue.make("inbox", { value: Schema.String, maxDeliveries: 1000, redeliverAfter: 0 }),
  locks: Lock.make("locks")
}

export const remote = Collections.remote(bank)

export const allPermissions = { write: ["*"], functions: ["*"], locks: [{ tree: "locks", path: "/" }] }
