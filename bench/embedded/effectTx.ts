/** The peer of a store in memory. Effect's transactional collections neither validate nor copy their values. */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as TxHashMap from "effect/TxHashMap"
import * as TxQueue from "effect/TxQueue"
import * as TxReentrantLock from "effect/TxReentrantLock"
import { anyKey, anyTransfer, anyUser, type Driver, inFibers, keys, type Transfer, type User } from "./model.ts"

const accounts = Effect.runSync(TxHashMap.empty<string, number>())
const users = Effect.runSync(TxHashMap.empty<string, User>())
const inbox = Effect.runSync(TxQueue.unbounded<User>())
const lock = Effect.runSync(TxReentrantLock.make())

const transfer = Effect.fnUntraced(function* ({ from, to }: Transfer) {
  yield* TxHashMap.modify(accounts, from, (balance) => balance - 1)
  yield* TxHashMap.modify(accounts, to, (balance) => balance + 1)
}, Effect.tx)

const queue = () => Effect.andThen(TxQueue.offer(inbox, anyUser()), TxQueue.take(inbox))

const works = {
  transfer: () => transfer(anyTransfer()),
  get: () => Effect.map(TxHashMap.get(users, anyKey()), Option.getOrThrow),
  set: () => TxHashMap.set(users, anyKey(), anyUser()),
  queue,
  // Effect has no tuple space.
  tuple: queue,
  mutex: () => TxReentrantLock.withWriteLock(lock, Effect.yieldNow)
}

const add = (key: string) => Effect.andThen(TxHashMap.set(accounts, key, 0), TxHashMap.set(users, key, anyUser()))

export const effectTx: Driver = {
  fill: () => Effect.runPromise(Effect.forEach(keys, add)),
  run: (load) => Effect.runPromise(inFibers<never>(works, load)),
  balances: () => Effect.runPromise(TxHashMap.values(accounts))
}
