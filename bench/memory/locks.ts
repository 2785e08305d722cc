/** Locks on paths: `LocalLock` beside a plain map of counts per ancestor, and `Lock` on a file beside a durable commit. */
import * as Effect from "effect/Effect"
import * as LocalLock from "@weft/domain/LocalLock"
import * as Lock from "@weft/domain/Lock"
import { cpuMillis, effectRate, warmUp, type Subject, type Workload } from "../lib.ts"
import { besideCommit } from "../support/disk.ts"
import { must } from "../support/peers.ts"

const HELD = 10_000

const pathOf = (depth: number, leaf: string): string =>
  `${Array.from({ length: depth - 1 }, (_, i) => `/a${i}`).join("")}/${leaf}`

/** One fiber acquires and releases a write lock at a depth, while others are held elsewhere at depth 5. */
const local = (depth: number, held: number): Subject => ({
  name: `LocalLock.write at depth ${depth}, ${held} others held`,
  run: (seconds) => {
    const tree: Lock.Tree = LocalLock.make("bench")
    const one = tree.write(pathOf(depth, "x")).withLock(Effect.void)
    const program = Effect.gen(function* () {
      for (let i = 0; i < held; i++) yield* tree.write(`/held/a/b/c/h${i}`).scoped
      const value = yield* effectRate(one, seconds)
      const status = yield* tree.status
      must(status.filter(({ mode }) => mode === "X").length === held, "locks are left, or gone")
      return { value }
    })
    return Effect.runPromise(Effect.scoped(program))
  }
})

interface Count {
  intents: number
  writes: number
}

const split = (text: string): ReadonlyArray<string> => {
  const keys = ["/"]
  for (let i = text.indexOf("/", 1); i > 0; i = text.indexOf("/", i + 1)) keys.push(text.slice(0, i))
  keys.push(text)
  return keys
}

/** Counts per ancestor in a map that keeps idle entries. One awaited promise per acquisition. No waiting. */
const limit = (depth: number): Subject => ({
  name: `a plain map of counts, depth ${depth}`,
  run: async (seconds) => {
    const locks = new Map<string, Count>()
    const text = pathOf(depth, "x")
    const acquire = (keys: ReadonlyArray<string>): void => {
      for (let i = 0; i < keys.length; i++) {
        let count = locks.get(keys[i]!)
        if (count === undefined) locks.set(keys[i]!, (count = { intents: 0, writes: 0 }))
        must(count.writes === 0 && (i < keys.length - 1 || count.intents === 0), "a conflict")
        if (i === keys.length - 1) count.writes++
        else count.intents++
      }
    }
    const release = (keys: ReadonlyArray<string>): void => {
      for (let i = keys.length - 1; i >= 0; i--) {
        const count = locks.get(keys[i]!)!
        if (i === keys.length - 1) count.writes--
        else count.intents--
      }
    }
    const one = async (): Promise<void> => {
      const keys = split(text)
      acquire(keys)
      null
      release(keys)
    }
    const loop = async (until: number): Promise<number> => {
      const started = cpuMillis()
      let done = 0
      let now = started
      while (now - started < until * 1000) {
        for (let i = 0; i < 500; i++) await one()
        done += 500
        now = cpuMillis()
      }
      return done / ((now - started) / 1000)
    }
    await loop(warmUp(seconds))
    const value = await loop(seconds)
    return { value }
  }
})

const atDepth = (depth: number): Workload => ({
  name: `acquire and release at depth ${depth}`,
  unit: "perSecond",
  ours: local(depth, 0),
  limit: limit(depth)
})

const inStore = () => Lock.make("bench").write(pathOf(5, "x")).withLock(Effect.void)

const onDisk: Subject = {
  name: "Lock.write at depth 5, on a file, one fiber",
  run: (seconds) => besideCommit(inStore(), seconds)
}

export const workloads: ReadonlyArray<Workload> = [
  atDepth(1),
  atDepth(5),
  atDepth(20),
  {
    name: "in a file store, depth 5, beside one durable commit",
    unit: "perSecond",
    ours: onDisk
  },
  {
    name: `depth 5, ${HELD} others held, against none`,
    unit: "perSecond",
    ours: local(5, HELD),
    peer: local(5, 0)
  }
]
