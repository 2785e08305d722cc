/** A process of `embedded`. It loads only the modules of its own subject. */
import * as Layer from "effect/Layer"
import { cpuMillis } from "../lib.ts"
import { serveParent, childSettings } from "../support/children.ts"
import { countAllocations, type Counts, growth } from "../support/counts.ts"
import type { Driver, Load } from "./model.ts"

export interface Settings {
  readonly system:
    | "memory"
    | "Effect.tx"
    | "a file"
    | "SQLite"
    | "SQLite with a group commit"
    | "typed calls"
    | "effect/rpc"
  readonly path: string
  readonly port: number
  /** The first process fills and checks the data. With RPC, it is the server. */
  readonly isFirst: boolean
}

const open = async ({ isFirst, path, port, system }: Settings): Promise<Partial<Driver>> => {
  if (system === "Effect.tx") return (await import("./effectTx.ts")).effectTx
  if (system === "SQLite" || system === "SQLite with a group commit")
    return (await import("./sqlite.ts")).sqlite(path, system !== "SQLite")
  const { Store } = await import("@weft/domain/Store")
  const { onStore } = await import("./weft.ts")
  if (system === "memory") return onStore(Store.layerMemory)
  const file = Store.layer((await import("@weft/backends/FileBackend")).layer({ path }))
  if (system === "a file") return onStore(file)
  const { client, server } = await (system === "typed calls" ? import("./typedCalls.ts") : import("./plainRpc.ts"))
  if (!isFirst) return { run: await client(port) }
  const serving: Layer.Layer<never, unknown, Layer.Success<typeof file>> = server(port)
  return onStore(Layer.provideMerge(serving, file))
}

const { attempts, balances, fill, run } = await open(childSettings() as Settings)

const counts = (): Counts => ({ mainThreadMicros: cpuMillis() * 1000, ...(attempts && { attempts: attempts() }) })

let endCount: () => Counts

const api = {
  fill: async () => void (await fill!()),
  run: async (load: Load) => void (await run!(load)),
  balances: () => balances!(),
  beginCount: () => {
    const allocatedBytes = countAllocations()
    const before = counts()
    endCount = () => ({ ...growth(before, counts()), allocatedBytes: allocatedBytes() })
  },
  endCount: () => endCount()
}

export type Api = typeof api

serveParent(api)
