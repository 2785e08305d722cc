/** Makes the ids by which a server recognizes a retried call or request (`protocol/calls/callId.ts`). */
import * as Context from "effect/Context"
import type { CallId } from "../../protocol/calls/callId.ts"

/**
 * 96 random bits in 16 characters of base64url. An id of up to 32 characters is decoded several times as fast as a
 * longer one. Effect's base64 encoder would add half a kilobyte to a browser bundle.
 */
export const randomName = (): string =>
  btoa(String.fromCharCode(...globalThis.crypto.getRandomValues(new Uint8Array(12))))
    .replaceAll("+", "-")
    .replaceAll("/", "_")

/**
 * Generates the random names that become keys of the store. Their sort order affects timing, so a simulation derives
 * them from its seed.
 */
export const RandomNames = Context.Reference<() => string>("@weft/server/RandomNames", {
  defaultValue: () => randomName
})

/**
 * Numbers the calls of one client. A new call continues the series of a call that has ended, or else begins a new one.
 * So there are as many series as calls were ever in flight concurrently.
 */
export class CallIds {
  private readonly ended: Array<CallId> = []
  private readonly randomName: () => string
  /** The number of calls that have an id, and are not released. */
  unreleased = 0

  constructor(randomName: () => string) {
    this.randomName = randomName
  }

  next(): CallId {
    this.unreleased++
    const last = this.ended.pop() ?? { series: this.randomName(), sequence: 0 }
    return { series: last.series, sequence: last.sequence + 1 }
  }

  /** The call has ended, and the client no longer needs its result. */
  release(id: CallId): void {
    this.unreleased--
    this.ended.push(id)
  }
}

/** The id of one call. A group keeps its id until each of its takes has reached its caller, or is undone. */
export class HeldId {
  readonly id: CallId
  /** When the call began, which tells later whether the servers may have evicted its stored outcome. */
  readonly sinceMillis: number
  private readonly ids: CallIds
  private holders = 1

  constructor(ids: CallIds, sinceMillis: number) {
    this.ids = ids
    this.id = ids.next()
    this.sinceMillis = sinceMillis
  }

  hold(): this {
    this.holders++
    return this
  }

  release(): void {
    if (--this.holders === 0) this.ids.release(this.id)
  }
}
