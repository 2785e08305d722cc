/**
 * Polls Redis for commits that Pub/Sub has not delivered (`Pushes.ts`). Delivery can stop silently, in a failover or if
 * the writer may not publish.
 *
 * All stores on one Redis deployment (a `Topology`) that have change streams share one timer. It asks each primary for
 * the versions of its stores, in one call. Only a store whose version differs then reads its log. So an idle store has
 * no timer and makes no call.
 */
import type { Version } from "@weft/domain/core/commits/Version"
import type { Primary } from "./connections/Primary.ts"
import { versionsScriptText } from "./lua/luaVersions.ts"

/** Time between two polls, in milliseconds. */
export const pollMillis = 3000

/** The maximum number of stores in one call. The server runs nothing else meanwhile, for about 3 ms. */
const maxStoresPerCall = 1000

/** What a primary has reported about itself in a poll. */
export interface PollResult {
  /** The name of the server, as the scripts report it. */
  readonly serverId: string
  /** The time by its clock, in milliseconds since 1970. */
  readonly clockMillis: number
  /** How long the call took, in milliseconds. */
  readonly tookMillis: number
}

/** A store that waits for commits. */
export interface Polled {
  /** The Redis key `meta` of the store (`keys.ts`). */
  readonly key: string
  readonly primary: () => Primary
  /** The version that its streams have reached. */
  readonly version: () => Version
  /** Called if the store has another version, or if the poll can't tell. */
  readonly wake: () => void
  /** Called if the store still has that version. */
  readonly confirm: (result: PollResult) => void
}

type Response = readonly [serverId: string, clockMillis: number, versions: ReadonlyArray<Version | null>]

const pollPrimary = async (primary: Primary, stores: ReadonlyArray<Polled>): Promise<void> => {
  const sentMillis = performance.now()
  const asked = primary.ask(["EVAL", versionsScriptText, "0", ...stores.map(({ key }) => key)]) as Promise<Response>
  // If the poll fails, the empty result wakes all stores. Each then reads by itself, and reports the error.
  const [serverId, clockMillis, versions] = await asked.catch((): Response => ["", 0, []])
  const result = { serverId, clockMillis, tookMillis: performance.now() - sentMillis }
  stores.forEach((store, i) => (versions[i] === store.version() ? store.confirm(result) : store.wake()))
}

export class Poll {
  private readonly stores = new Set<Polled>()
  private timer: NodeJS.Timeout | undefined

  /** Returns the function that removes the store again. */
  add(store: Polled): () => void {
    if (this.stores.size === 0) this.timer = setInterval(() => this.pollAll(), pollMillis)
    this.stores.add(store)
    return () => {
      this.stores.delete(store)
      if (this.stores.size === 0) clearInterval(this.timer)
    }
  }

  private pollAll(): void {
    for (const [primary, stores] of Map.groupBy(this.stores, (store) => store.primary()))
      for (let i = 0; i < stores.length; i += maxStoresPerCall)
        void pollPrimary(primary, stores.slice(i, i + maxStoresPerCall))
  }
}
