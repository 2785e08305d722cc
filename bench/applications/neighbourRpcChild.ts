/** The peer's server in `neighbour.ts`. */
import * as ManagedRuntime from "effect/ManagedRuntime"
import { childSettings, serveParent } from "../support/children.ts"
import { type Counts, ownCpuMicros } from "../support/counts.ts"
import { server } from "./neighbourRpc.ts"

const { port, postgresPort } = childSettings() as { readonly port: number; readonly postgresPort: number }
await ManagedRuntime.make(server(port, postgresPort)).context()

const api = { counts: (): Counts => ({ cpuMicros: ownCpuMicros() }) }

export type Api = typeof api

serveParent(api)
