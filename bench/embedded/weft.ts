/** Weft's side of `embedded`, in the process that has the store. */
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import type * as Layer from "effect/Layer"
import * as ManagedRuntime from "effect/ManagedRuntime"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as DJobs from "@weft/domain/DJobs"
import * as DMap from "@weft/domain/DMap"
import * as DQueue from "@weft/domain/DQueue"
import * as Lock from "@weft/domain/Lock"
import { Store } from "@weft/domain/Store"
import * as Tx from "@weft/domain/Tx"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import * as TupleSpace from "@weft/tuplespace/TupleSpace"
import {
  anyKey,
  anyTransfer,
  anyUser,
  type Driver,
  hotTransfer,
  inFibers,
  keys,
  type Load,
  type Transfer,
  User
} from "./model.ts"

export const users = DMap.make("users", { key: Schema.String, value: User })
export const inbox = DQueue.make("inbox", { value: User })
const accounts = DMap.make("accounts", { key: Schema.String, value: Schema.Int })
const space = StoreTupleSpace.make("space", { tuple: Schema.Tuple([Schema.String, Schema.Int]) })
const mails = DJobs.make("mails", { value: User })
const locks = Lock.make("locks")
let lockCount = 0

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
  worker: () => mails.add(anyUser()),
  process: () =>
    Effect.andThen(
      mails.add(anyUser()),
      mails.process(() => Effect.void)
    ),
  mutex: () => locks.write("/accounts").withLock(Effect.yieldNow),
  lock: () => locks.write(`/files/${lockCount++ % 100}`).withLock(Effect.yieldNow)
}

const runJobs = ({ callers, count }: Load) => {
  const allStarted = Latch.makeUnsafe()
  let left = count
  const handle = () => (--left === 0 ? Effect.asVoid(allStarted.open) : Effect.void)
  return Effect.raceFirst(mails.worker(handle, { concurrency: callers }), allStarted.await)
}

export const onStore = async (layer: Layer.Layer<Store, unknown>): Promise<Driver> => {
  const runtime = ManagedRuntime.make(layer)
  const { engine } = await runtime.runPromise(Store)
  return {
    fill: async () => {
      await runtime.runPromise(accounts.setMany(keys.map((key) => [key, 0])))
      await runtime.runPromise(users.setMany(keys.map((key) => [key, anyUser()])))
    },
    run: async (load) => {
      await runtime.runPromise(inFibers<Store>(works, load))
      if (load.work === "worker") await runtime.runPromise(runJobs(load))
    },
    balances: () => runtime.runPromise(accounts.values()),
    attempts: () => engine.stats.attempts
  }
}
