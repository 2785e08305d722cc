/** Weft's side of `embedded`, in the process that has the store. */
import * as Effect from "effect/Effect"
import type * as Layer from "effect/Layer"
import * as ManagedRuntime from "effect/ManagedRuntime"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as DMap from "@weft/domain/DMap"
import * as DQueue from "@weft/domain/DQueue"
import * as Lock from "@weft/domain/Lock"
import { Store } from "@weft/domain/Store"
import * as Tx from "@weft/domain/Tx"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import * as TupleSpace from "@weft/tuplespace/TupleSpace"
import { anyKey, anyTransfer, anyUser, type Driver, hotTransfer, inFibers, keys, type Transfer, User } from "./model.ts"

export const users = DMap.make("users", { key: Schema.String, value: User })
export const inbox = DQueue.make("inbox", { value: User })
const accounts = DMap.make("accounts", { key: Schema.String, value: Schema.Int })
const space = StoreTupleSpace.make("space", { tuple: Schema.Tuple([Schema.String, Schema.Int]) })
const locks = Lock.make("locks")

const transfer = Tx.fn("transfer")(function* ({ from, to }: Transfer) {
  yield* accounts.update(from, (balance) => balance - 1)
  yield* accounts.update(to, (balance) => balance + 1)
})

const works = {
  transfer: () => transfer(anyTransfer()),
  "hot transfer": () => transfer(hotTransfer),
  get: () => Effect.map(users.get(anyKey()), Option.getOrThrow),
  set: () => users.set(anyKey(), anyUser()),
  queue: () => Effect.andThen(inbox.offer(anyUser()), inbox.take),
  tuple: () => Effect.andThen(space.out(["task", anyUser().id]), space.take(["task", TupleSpace.any])),
  mutex: () => locks.write("/accounts").withLock(Effect.yieldNow)
}

export const onStore = async (layer: Layer.Layer<Store, unknown>): Promise<Driver> => {
  const runtime = ManagedRuntime.make(layer)
  const { engine } = await runtime.runPromise(Store)
  return {
    fill: async () => {
      await runtime.runPromise(accounts.setMany(keys.map((key) => [key, 0])))
      await runtime.runPromise(users.setMany(keys.map((key) => [key, anyUser()])))
    },
    run: (load) => runtime.runPromise(inFibers<Store>(works, load)),
    balances: () => runtime.runPromise(accounts.values()),
    attempts: () => engine.stats.attempts
  }
}
