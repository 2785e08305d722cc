/** Starts the processes of one subject of `embedded`, and counts what its operations cost. */
import { join } from "node:path"
import { freePort } from "../../packages/backends/test/services/kit.ts"
import { SlowDisk } from "../../packages/backends/test/services/slowDisk.ts"
import { type Child, withChildren } from "../support/children.ts"
import { type Counts, growth, now, sum } from "../support/counts.ts"
import { inDirectory } from "../support/disk.ts"
import { must } from "../support/peers.ts"
import type { Api, Settings } from "./embeddedChild.ts"
import { keys, type Load } from "./model.ts"

export interface Setup {
  readonly system: Settings["system"]
  /** The processes that run each load. A server comes on top. */
  readonly processes?: number
  /** How long a sync takes. Without it, the disk is used as it is. */
  readonly syncMillis?: number
  readonly nodeOptions?: ReadonlyArray<string>
}

/** Runs a load. Returns the counts of all processes for one operation, with `wallMicros` by the wall clock. */
type Run = (load: Load) => Promise<Counts>

const runIn =
  (callers: ReadonlyArray<Child<Api>>, all: ReadonlyArray<Child<Api>>): Run =>
  async (load) => {
    await Promise.all(all.map((child) => child.call("beginCount")))
    const start = now()
    await Promise.all(callers.map((child) => child.call("run", load)))
    const wallMicros = (now() - start) * 1000
    const counts = await Promise.all(all.map((child) => child.call("endCount")))
    return growth({}, { ...sum(counts), wallMicros }, load.count * callers.length)
  }

export const withSubject = <A>(
  { nodeOptions = [], processes = 1, syncMillis, system }: Setup,
  use: (run: Run) => Promise<A>
): Promise<A> =>
  inDirectory(async (directory) => {
    const program = join(import.meta.dirname, "embeddedChild.ts")
    const address = { system, path: join(directory, "data"), port: await freePort() }
    const env =
      syncMillis === undefined ? {} : { LD_PRELOAD: new SlowDisk(directory, syncMillis, { slowsFsync: true }).library }
    const options = (isFirst: boolean, count: number) => ({
      program,
      settings: { ...address, isFirst } satisfies Settings,
      count,
      nodeOptions,
      env
    })
    const hasServer = system === "typed calls" || system === "effect/rpc"
    return withChildren<Api, A>(options(true, 1), async ([first]) => {
      await first!.call("fill")
      return withChildren<Api, A>(options(false, hasServer ? processes : processes - 1), async (others) => {
        const all = [first!, ...others]
        const result = await use(runIn(hasServer ? others : all, all))
        const balances = await first!.call("balances")
        const total = balances.reduce((a, b) => a + b, 0)
        must(balances.length === keys.length && total === 0, `${balances.length} balances add up to ${total}`)
        return result
      })
    })
  })
