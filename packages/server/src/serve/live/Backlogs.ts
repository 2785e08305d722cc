/**
 * Bounds what readers hold for clients that take no frames: refused queries, and calls to report. Neither counts as a call.
 * A user may open thousands of streams, so a limit for each reader would not be enough.
 */
import { maxLiveQueries } from "../../protocol/liveFrames.ts"

/** Items that all readers of one user may hold together. */
const maxBacklog = 2 * maxLiveQueries

export interface Holder {
  /** `undefined`: the clients may have nothing to do with each other, so each reader has the whole limit. */
  readonly user: string | undefined
  /** Must drop the backlog. */
  endForBacklog(): void
}

export class Backlogs {
  /** The readers are in the order in which their backlogs began. */
  readonly #users = new Map<string | Holder, { total: number; readonly readers: Map<Holder, number> }>()

  /**
   * Records the backlog of a reader. Beyond the limit, ends the readers that have had one for longest. All visitors without
   * a login are one user, and one of them must not end the readers of those who do take their frames.
   */
  set(reader: Holder, items: number): void {
    const key = reader.user ?? reader
    const own = this.#users.get(key) ?? { total: 0, readers: new Map<Holder, number>() }
    own.total += items - (own.readers.get(reader) ?? 0)
    if (items === 0) own.readers.delete(reader)
    else own.readers.set(reader, items)
    if (own.total === 0) this.#users.delete(key)
    else this.#users.set(key, own)
    if (items === 0) return
    for (const oldest of own.readers.keys()) {
      if (own.total <= maxBacklog) return
      oldest.endForBacklog()
    }
  }
}
