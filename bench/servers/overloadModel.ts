/** What the processes of `overload.ts` share. */
import { Effect, Redacted, Schema } from "effect"
import { DMap } from "@weft/domain"
import * as ServerFunction from "@weft/server/ServerFunction"

export const bottlenecks = ["writes", "reads", "cpu"] as const

export interface Settings {
  readonly path: string
  /** Calls a second. */
  readonly capacity: number
  readonly bottleneck: (typeof bottlenecks)[number]
}

export const users = ["flood-1", "flood-2", "modest"] as const

/** The calls of one user. */
export interface Flow {
  readonly user: (typeof users)[number] | "administrator"
  readonly protocol: "raw" | "typed"
  readonly connections: number
  readonly perSecond: number
}

export interface FlowResult extends Pick<Flow, "user" | "protocol"> {
  readonly offered: number
  /** How many calls were accepted, and how many have failed with each reason. */
  readonly ends: Readonly<Record<string, number>>
  /** Of accepted calls, in milliseconds from the time at which each was due. */
  readonly p50: number
  readonly p99: number
}

export type Ports = Readonly<Record<Flow["protocol"], number>>

export type ServerApi = {
  readonly ports: () => Ports
  readonly memory: () => { readonly heapMiB: number; readonly residentMiB: number }
}

export type LoadApi = {
  readonly run: (
    ports: Ports,
    flows: ReadonlyArray<Flow>,
    seconds: number
  ) => Promise<{ readonly results: ReadonlyArray<FlowResult>; readonly keptLocks: boolean }>
}

export const tokenOf = (user: Flow["user"]) => Redacted.make(user.padEnd(32, "."))

export const orders = DMap.make("orders", { key: Schema.Int, value: Schema.String })

/** Blocks the server's event loop. */
const compute = ServerFunction.make("compute", {
  payload: { millis: Schema.Finite },
  success: Schema.Void,
  run: ({ millis }) =>
    Effect.sync(() => {
      for (const end = performance.now() + millis; performance.now() < end;);
    })
})

export const served = { orders, compute }
