/**
 * A random workload for tests of a store: transfers between bank accounts. A transaction that reads all accounts must
 * see the same total each time, and no negative balance.
 */
import * as Effect from "effect/Effect"
import * as Cells from "../internal/Cells.ts"
import type { Op } from "../History.ts"
import type { Context, Workload } from "./harness.ts"
import { maybeAbort, pause, transact } from "./harness.ts"
import { recordRead, reportProblem, read, write } from "./recordedCells.ts"

const openingBalance = 100

/** Creates the workload with `accounts` accounts of 100 each. `space` is the prefix of its keys. */
export const bank = (space: string, options: { readonly accounts: number }): Workload => {
  const accountKeys = Array.from({ length: options.accounts }, (_, i) => `${space}/${String(i).padStart(3, "0")}`)
  const total = openingBalance * accountKeys.length

  const checkTotal = (context: Context, amounts: ReadonlyArray<number | undefined>) => {
    const sum = amounts.reduce<number>((a, b) => a + (b ?? 0), 0)
    if (sum !== total) reportProblem(context, `the accounts [${amounts.join(" ")}] add up to ${sum}, not ${total}`)
    if (amounts.some((amount) => amount === undefined || amount < 0)) {
      reportProblem(context, `an account is missing or below zero: [${amounts.join(" ")}]`)
    }
  }

  const transfer = (context: Context) =>
    transact(context, (ops) =>
      Effect.gen(function* () {
        const [from, to] = context.prng.shuffle(accountKeys) as [string, string]
        const fromBalance = yield* read(from, ops)
        yield* pause(context)
        const toBalance = yield* read(to, ops)
        const amount = Math.min(fromBalance ?? 0, context.prng.between(1, 5))
        yield* write(context, from, (fromBalance ?? 0) - amount, ops)
        yield* pause(context)
        yield* write(context, to, (toBalance ?? 0) + amount, ops)
        yield* maybeAbort(context)
      })
    )

  const audit = (context: Context) =>
    transact(context, (ops) =>
      Effect.gen(function* () {
        const amounts: Array<number | undefined> = []
        for (const name of context.prng.shuffle(accountKeys)) {
          amounts.push(yield* read(name, ops))
          yield* pause(context)
        }
        checkTotal(context, amounts)
      })
    )

  const auditByRange = (context: Context) =>
    transact(context, (ops) =>
      Effect.gen(function* () {
        const first = yield* read(accountKeys[0]!, ops)
        yield* pause(context)
        const all = yield* Cells.range(`${space}/`)
        const amounts = all.map((json, i) => recordRead(accountKeys[i]!, json, ops))
        if (amounts[0] !== first) reportProblem(context, `an account read alone has ${first}, in a range ${amounts[0]}`)
        checkTotal(context, amounts)
      })
    )

  return {
    name: "bank",
    setup: (context) =>
      Effect.asVoid(
        transact(context, (ops: Array<Op>) =>
          Effect.forEach(accountKeys, (name) => write(context, name, openingBalance, ops), { discard: true })
        )
      ),
    step: (context) =>
      Effect.suspend(() => {
        const roll = context.prng.unit()
        return roll < 0.7 ? transfer(context) : roll < 0.9 ? audit(context) : auditByRange(context)
      }),
    finish: (context) => Effect.asVoid(audit(context))
  }
}
