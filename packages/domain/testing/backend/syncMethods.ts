/** Replaces a store's Effect methods by its synchronous ones, so that the same tests can run on both. */
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import type { SyncLane } from "../../src/backend/Backend.ts"
import type { Change, ChangesRequest, ReadReply, ReadRequest } from "../../src/core/commits/Commit.ts"
import { sealRequest } from "../../src/core/machine/Machine.ts"
import { select } from "../../src/core/machine/MachineReads.ts"
import * as Version from "../../src/core/commits/Version.ts"
import type { Store } from "./Law.ts"

/**
 * Returns a store whose Effect methods call the synchronous methods of `store`. New changes come from `watch`, and
 * earlier ones from the store's own stream.
 */
export const useSyncMethods = (store: Store, sync: SyncLane): Store => ({
  capabilities: store.capabilities,
  read: (request) => Effect.sync(() => read(sync, request)),
  commit: (requests) =>
    Effect.sync(() => (requests.length === 1 ? [sync.commitOne(requests[0]!)] : sync.commit(requests))),
  changes: (request) =>
    Stream.unwrap(
      Effect.map(
        Effect.acquireRelease(
          Effect.sync(() => (request.from === sync.version ? new WatchBuffer(sync, request) : undefined)),
          (watch) => Effect.sync(() => watch?.stop())
        ),
        (watch) => watch?.stream ?? store.changes(request)
      )
    ),
  outcome: (id) =>
    Effect.sync(() => {
      const reply = sync.commitOne(sealRequest(id, Version.none))
      if (reply._tag === "Committed") return { _tag: "Committed", version: reply.version }
      return reply._tag === "Conflict" ? { _tag: "Rejected" } : { _tag: "Forgotten" }
    }),
  sync
})

/** Buffers the changes that a watcher has reported. */
class WatchBuffer {
  private buffered: Array<Change> = []
  private notify: (() => void) | undefined
  readonly stop: () => void
  readonly stream: Stream.Stream<Change>

  constructor(sync: SyncLane, request: ChangesRequest) {
    this.stop = sync.watch((record) => {
      this.buffered.push(select(record, request) ?? { _tag: "Progress", version: record.version })
      this.notify?.()
    })
    this.stream = Stream.fromIterableEffectRepeat(Effect.map(this.waitForChange, () => this.buffered.splice(0)))
  }

  private readonly waitForChange: Effect.Effect<void> = Effect.callback<void>((resume) => {
    if (this.buffered.length > 0) return resume(Effect.void)
    this.notify = () => {
      this.notify = undefined
      queueMicrotask(() => resume(Effect.void))
    }
  })
}

const read = (sync: SyncLane, { at, keys, ranges }: ReadRequest): ReadReply => {
  const version = sync.version
  const reply = { version, cells: keys.map((key) => sync.cell(key)), ranges: ranges.map((range) => sync.range(range)) }
  return at === undefined || at === version ? reply : { ...reply, changed: "unknown" }
}
