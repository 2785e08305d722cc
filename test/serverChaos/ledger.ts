/**
 * Checks the result of a fault run (`stackChaos.ts`). It compares the counters that the store has in the end with the
 * orders that the clients were told are done. `workload.ts` writes these counters.
 */

/** A client of the whole store, or one with typed handles. */
export type ClientKind = "store" | "typed"

/** Moves an amount between two accounts. */
export interface Order {
  readonly id: string
  readonly from: string
  readonly to: string
  readonly amount: number
}

/** What happens once for each order. */
export const steps = ["transfer", "job", "message", "tuple"] as const

export const stepKey = (step: (typeof steps)[number], id: string): string => `${step} of order ${id}`

/**
 * Each order increments a counter under one of a few locks. With a single lock, the wait queue would hide the time of a
 * failover.
 */
export const lockOf = ({ amount }: Order): string => `lock ${amount % 4}`

/** Describes each result that was lost, duplicated or invented. */
export const differences = (
  orders: ReadonlyArray<Order>,
  counts: ReadonlyArray<readonly [key: string, count: number]>
): ReadonlyArray<string> => {
  // Each winner of the clients' election adds 1 to `terms`. No fault may cost the first winner its leadership.
  const expected = new Map([["terms", 1]])
  for (const order of orders) {
    const { amount, from, id, to } = order
    expected.set(lockOf(order), (expected.get(lockOf(order)) ?? 0) + 1)
    expected.set(from, (expected.get(from) ?? 0) - amount)
    expected.set(to, (expected.get(to) ?? 0) + amount)
    for (const step of steps) expected.set(stepKey(step, id), 1)
  }
  const found = new Map(counts)
  return [...new Set([...expected.keys(), ...found.keys()])].flatMap((key) => {
    const [right, count] = [expected.get(key) ?? 0, found.get(key) ?? 0]
    return right === count ? [] : [`"${key}" counts ${count}, not ${right}`]
  })
}

/** What a typed client has written without waiting for the responses, and what its stream has shown of it. */
export interface Journal {
  /** In the order in which the calls began. Those that a server has refused are left out. */
  readonly written: ReadonlyArray<number>
  readonly heard: ReadonlyArray<number>
}

/** Returns the first entry of a journal that was lost, duplicated, reordered, or stored although it was refused. */
export const disorder = ({ heard, written }: Journal): ReadonlyArray<string> => {
  const wrong = [...written, undefined].findIndex((number, i) => number !== heard[i])
  return wrong < 0 ? [] : [`a journal has ${heard[wrong] ?? "nothing"} instead of ${written[wrong] ?? "its end"}`]
}
