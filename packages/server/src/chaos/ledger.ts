/** Compares what the store of a fault run has in the end with the orders that its clients were told are done. */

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

/** Returns everything that was lost, doubled or made up. */
export const differences = (
  orders: ReadonlyArray<Order>,
  counts: ReadonlyArray<readonly [key: string, count: number]>
): ReadonlyArray<string> => {
  // The first leader must lead to the end.
  const expected = new Map([
    ["terms", 1],
    ["locked", orders.length]
  ])
  for (const { amount, from, id, to } of orders) {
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
