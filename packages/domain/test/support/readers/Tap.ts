/** Watches what one process asks of its store, and can hold its commits back. */
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import * as Stream from "effect/Stream"
import type { Backend } from "../../../src/backend/Backend.ts"
import type { Write } from "../../../src/core/commits/Commit.ts"
import { Footprint, fromValue } from "../../../src/core/commits/Footprint.ts"
import { keysWithin } from "../../../src/core/keys/Key.ts"
import { encodePart } from "../../../src/core/keys/KeyCodec.ts"
import { shared } from "../../../src/core/SystemKeys.ts"
import { mapWithIndexBehind } from "./keyedSubjects.ts"

type Service = Backend["Service"]

const indexBehind = Footprint.ofTurn([keysWithin(encodePart(mapWithIndexBehind.name))])

/** A read of an index that is behind first lets it catch up. That work is a writer, so it may take a turn or priority. */
const asksForPriority = (write: Write): boolean => {
  if (write._tag !== "Append" || !write.prefix.startsWith(shared.priority)) return false
  return !fromValue(write.value)!.footprint.overlapsFootprint(indexBehind)
}

export class Tap {
  /** How often the process has asked for priority over other processes. */
  priorities = 0
  /** Streams of changes of snapshots: how many are open, how many were at most, and the last version that one has given. */
  readonly streams = { open: 0, maxOpen: 0, version: -1 }
  /** The bytes of old and of new values that these streams have given. */
  readonly bytes = { before: 0, after: 0 }
  /** Commits wait while `requests` is closed, and their replies while `replies` is. */
  readonly gates = { requests: Latch.makeUnsafe(true), replies: Latch.makeUnsafe(true) }
  /** Opens when a commit reaches a closed gate. */
  readonly isHolding = Latch.makeUnsafe()
  /** A store in memory reports its commits without a stream. */
  needsStreams = true

  wrap(backend: Service): Service {
    this.needsStreams = backend.sync === undefined
    const pass = (gate: Latch.Latch) =>
      Effect.suspend(() => (gate.isOpen() ? Effect.void : Effect.andThen(this.isHolding.open, gate.await)))
    return {
      ...backend,
      commit: (requests) =>
        Effect.flatMap(pass(this.gates.requests), () => {
          if (requests.some(({ writes }) => writes.some(asksForPriority))) this.priorities++
          return Effect.tap(backend.commit(requests), pass(this.gates.replies))
        }),
      changes: (request) =>
        request.values === "before" ? this.counted(backend.changes(request)) : backend.changes(request)
    }
  }

  private counted(changes: ReturnType<Service["changes"]>): ReturnType<Service["changes"]> {
    const { streams } = this
    return Stream.suspend(() => {
      streams.maxOpen = Math.max(streams.maxOpen, ++streams.open)
      return changes.pipe(
        Stream.mapArray((all) => {
          for (const change of all) if (change._tag !== "Gap") streams.version = change.version
          for (const { after, before } of all.flatMap((change) => (change._tag === "Commit" ? change.changes : []))) {
            this.bytes.before += before?.value.size ?? 0
            this.bytes.after += after?.value.size ?? 0
          }
          return all
        }),
        Stream.ensuring(Effect.sync(() => streams.open--))
      )
    })
  }
}
