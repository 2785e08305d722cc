/**
 * Runs whole nodes in simulated time. A node takes its timers and clocks from the globals, so this replaces them. Time
 * passes only when nothing else is left to do.
 */
import { setImmediate as nextIteration } from "node:timers/promises"

interface Timer {
  at: number
  readonly run: () => void
  readonly every?: number
}

export const inSimulatedTime = async <A>(program: () => Promise<A>): Promise<A> => {
  let now = 0
  const immediates = new Set<() => void>()
  const timers = new Set<Timer>()
  const add = <T>(set: Set<T>, item: T): T => {
    set.add(item)
    return item
  }
  const replacements: ReadonlyArray<readonly [object, Readonly<Record<string, unknown>>]> = [
    [
      globalThis,
      {
        setImmediate: (run: () => void) => add(immediates, () => run()),
        setTimeout: (run: () => void, millis: number) => add(timers, { at: now + Math.max(1, millis), run }),
        setInterval: (run: () => void, every: number) => add(timers, { at: now + every, run, every }),
        clearImmediate: (run: () => void) => immediates.delete(run),
        clearTimeout: (timer: Timer) => timers.delete(timer),
        clearInterval: (timer: Timer) => timers.delete(timer)
      }
    ],
    [Date, { now: () => Math.floor(now) }],
    [performance, { now: () => now }],
    [process.hrtime, { bigint: () => BigInt(Math.round(now * 1e6)) }]
  ]
  const originals = replacements.map(([owner, fields]) => {
    const original = Object.fromEntries(Object.keys(fields).map((name) => [name, Reflect.get(owner, name)]))
    Object.assign(owner, fields)
    return [owner, original] as const
  })
  const step = (): void => {
    for (const run of immediates) {
      immediates.delete(run)
      return run()
    }
    if (timers.size === 0) throw new Error("the program waits, but no timer is set")
    const timer = [...timers].reduce((first, other) => (other.at < first.at ? other : first))
    now = timer.at
    if (timer.every === undefined) timers.delete(timer)
    else timer.at += timer.every
    timer.run()
  }
  try {
    let isOver = false
    const result = program()
    const end = () => void (isOver = true)
    result.then(end, end)
    for (await nextIteration(); !isOver; await nextIteration()) step()
    return await result
  } finally {
    for (const [owner, original] of originals) Object.assign(owner, original)
  }
}
