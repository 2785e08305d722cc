/**
 * A random workload for tests of a store. Every attempt of a transaction must see one state of the store, even if the
 * attempt is discarded later (opacity). So the transactions check all their reads. Money moves between accounts, so the
 * total is constant. Each account has a twin that is always written together with it. If an attempt saw a mix of two
 * states, the total, a twin or a repeated read would differ.
 */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import type { StoreError } from "../../src/backend/StoreError.ts"
import type { Store } from "../../src/stm/store/Store.ts"
import type { Transaction } from "../../src/stm/kernel/Transaction.ts"
import * as Tx from "../../src/stm/Tx.ts"
import { formatOp, type Op } from "../History.ts"
import * as Cells from "../internal/Cells.ts"
import {
  Aborted,
  type Context,
  externalReads,
  pause,
  transact,
  type TransactOptions,
  type Workload
} from "./harness.ts"
import { reportProblem } from "./recordedCells.ts"

const openingBalance = 100

/** What one attempt has read and written. */
interface Observations {
  readonly ops: Array<Op>
  readonly values: Map<string, readonly [number, number]>
}

type TransactionPart = Effect.Effect<void, StoreError | Aborted, Store | Transaction>

/** The names of the accounts and their twins. */
const accountKeys = (space: string, i: number): { readonly account: string; readonly twin: string } => ({
  account: `${space}/a${i}`,
  twin: `${space}/t${i}`
})

/** Creates the workload with `accounts` accounts and their twins. `space` is the prefix of its keys. */
export const opacity = (space: string, options: { readonly accounts: number }): Workload => {
  const count = options.accounts
  const total = openingBalance * count

  const checkConsistency = (context: Context, { values, ops }: Observations, what: string) => {
    let sum = 0
    let all = true
    for (let i = 0; i < count; i++) {
      const { account, twin } = accountKeys(space, i)
      const [accountValue, twinValue] = [values.get(account), values.get(twin)]
      if (accountValue === undefined) all = false
      else sum += accountValue[0]
      if (accountValue !== undefined && twinValue !== undefined && accountValue[1] !== twinValue[1]) {
        reportProblem(
          context,
          `${what}: a mix of two states: ${account} has stamp ${accountValue[1]}, its twin ${twinValue[1]}`
        )
      }
    }
    if (all && sum !== total) {
      reportProblem(
        context,
        `${what}: a mix of two states: the accounts add up to ${sum}, not ${total}; ${ops.map(formatOp).join(", ")}`
      )
    }
  }

  const recordRead = (context: Context, observations: Observations, name: string, json: Cells.Json | undefined) => {
    const value = json as readonly [number, number] | undefined
    if (value === undefined) return reportProblem(context, `${name} is missing`)
    const before = observations.values.get(name)
    if (before !== undefined && before[1] !== value[1]) {
      reportProblem(
        context,
        `a mix of two states: ${name} was ${before.join("#")}, then ${value.join("#")} in one attempt`
      )
    }
    observations.ops.push({ f: "read", key: name, value: value[1] })
    observations.values.set(name, value)
    checkConsistency(context, observations, `read ${name}`)
  }

  const read = (context: Context, observations: Observations, name: string): TransactionPart =>
    Effect.map(Cells.get(name), (json) => recordRead(context, observations, name, json))

  const readAll = (context: Context, observations: Observations): TransactionPart =>
    Effect.map(Cells.range(`${space}/a`), (all) =>
      all.forEach((json, i) => recordRead(context, observations, accountKeys(space, i).account, json))
    )

  const write = (context: Context, observations: Observations, i: number, amount: number): TransactionPart =>
    Effect.suspend(() => {
      const valueWithStamp = [amount, context.recorder.value()] as const
      const { account, twin } = accountKeys(space, i)
      for (const name of [account, twin]) {
        observations.ops.push({ f: "write", key: name, value: valueWithStamp[1] })
        observations.values.set(name, valueWithStamp)
      }
      return Effect.andThen(
        Cells.set(account, valueWithStamp),
        Effect.andThen(pause(context), Cells.set(twin, valueWithStamp))
      )
    })

  const transfer = (context: Context, observations: Observations): TransactionPart =>
    Effect.gen(function* () {
      const from = context.prng.below(count)
      const to = (from + 1 + context.prng.below(count - 1)) % count
      yield* read(context, observations, accountKeys(space, from).account)
      yield* pause(context)
      yield* read(context, observations, accountKeys(space, to).account)
      const amount = context.prng.between(1, 9)
      yield* write(context, observations, from, observations.values.get(accountKeys(space, from).account)![0] - amount)
      yield* pause(context)
      yield* write(context, observations, to, observations.values.get(accountKeys(space, to).account)![0] + amount)
    })

  /**
   * Runs an alternative that reads, writes and then gives up. Its writes are undone, but its reads must be consistent.
   */
  const runAlternatives = (context: Context, observations: Observations): TransactionPart => {
    const discarded: Observations = { ops: observations.ops.slice(), values: new Map(observations.values) }
    return Tx.orElse(Effect.andThen(steps(context, discarded, 2), Tx.retry), () => {
      const written = new Set(discarded.ops.flatMap((op) => (op.f === "write" ? [op.key] : [])))
      for (const op of externalReads(discarded.ops).slice(externalReads(observations.ops).length)) {
        observations.ops.push(op)
        const value = discarded.values.get(op.key)
        if (value !== undefined && !written.has(op.key)) observations.values.set(op.key, value)
      }
      return steps(context, observations, 1)
    })
  }

  const step = (context: Context, observations: Observations): TransactionPart =>
    Effect.suspend(() => {
      const roll = context.prng.unit()
      const { account, twin } = accountKeys(space, context.prng.below(count))
      if (roll < 0.3) return read(context, observations, account)
      if (roll < 0.45) return read(context, observations, twin)
      if (roll < 0.55) return readAll(context, observations)
      if (roll < 0.85) return transfer(context, observations)
      if (roll < 0.93) return runAlternatives(context, observations)
      return Tx.transact(steps(context, observations, 2)) as TransactionPart
    })

  const steps = (context: Context, observations: Observations, maxSteps: number): TransactionPart =>
    Effect.gen(function* () {
      for (let n = context.prng.between(1, maxSteps); n > 0; n--) {
        yield* step(context, observations)
        yield* pause(context)
      }
    })

  /** Interrupts the transaction after some iterations. */
  const interruptAfter =
    (iterations: number): NonNullable<TransactOptions<void>["run"]> =>
    (self) =>
      Effect.gen(function* () {
        const fiber = yield* Effect.forkChild(self)
        for (let n = iterations; n > 0; n--) yield* Effect.yieldNow
        yield* Fiber.interrupt(fiber)
        return yield* Fiber.await(fiber)
      })

  return {
    name: "opacity",
    setup: (context) =>
      Effect.asVoid(
        transact(context, (ops) => {
          const observations: Observations = { ops, values: new Map() }
          return Effect.gen(function* () {
            for (let i = 0; i < count; i++) yield* write(context, observations, i, openingBalance)
          })
        })
      ),
    step: (context) =>
      Effect.suspend(() => {
        const outcomeRoll = context.prng.unit()
        let isInterrupted = false
        const body = (ops: Array<Op>) =>
          Effect.gen(function* () {
            isInterrupted = false
            yield* steps(context, { ops, values: new Map() }, 4)
            if (outcomeRoll < 0.1) return yield* new Aborted()
            if (outcomeRoll < 0.14) {
              isInterrupted = true
              return yield* Effect.interrupt
            }
          })
        const run = outcomeRoll > 0.93 ? interruptAfter(context.prng.below(12)) : undefined
        return transact(context, body, { run, status: () => (isInterrupted ? "failed" : undefined) })
      }),
    finish: (context) => Effect.asVoid(transact(context, (ops) => readAll(context, { ops, values: new Map() })))
  }
}
