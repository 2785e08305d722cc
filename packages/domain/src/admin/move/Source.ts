/**
 * The old location of a move, as the mover (`Move.ts`) reads and changes it.
 *
 * The old location has a fence, a cell with the state of the move and the name of its mover. Two movers may run
 * concurrently, for example after a restart. The mover that has written the fence last owns the move. Each commit here
 * checks the fence, so the other mover stops with `overtaken`. docs/internals/MOVES.md has the protocol.
 */
import * as Effect from "effect/Effect"
import type { Backend } from "../../backend/Backend.ts"
import { unavailable } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { ReadCheck, Write } from "../../core/commits/Commit.ts"
import { epochOf, type Version } from "../../core/commits/Version.ts"
import * as Cells from "../../core/MoveCells.ts"
import { restoreMarker } from "../../core/SystemKeys.ts"
import { jsonValue } from "../../core/values/JsonValue.ts"
import { fromCounter } from "../../core/values/Value.ts"
import type { DirectWriter } from "../../backend/DirectWriter.ts"
import type { BackupRecord } from "../backup/backupFormat.ts"

export const overtaken = (): StoreError =>
  unavailable(
    "The move has stopped, because another mover has taken it over or cancelled it, or a store has begun a restore or a new epoch. " +
      "No data is lost. If no other mover is running, run the move again"
  )

export class Source {
  readonly backend: Backend["Service"]
  /** The fence as this mover has last read or written it, and its version. */
  fence: Cells.Fence | undefined
  fenceVersion: Version = 0
  /**
   * The store's version at the mover's last read or commit. The next commit has it as its base, and so fails if a new
   * epoch has begun.
   */
  version: Version = 0
  private readonly writer: DirectWriter

  constructor(backend: Backend["Service"], writer: DirectWriter) {
    this.backend = backend
    this.writer = writer
  }

  // The id of this mover.
  get mover(): string {
    return this.writer.client
  }

  private get read() {
    return this.backend.read({ keys: [Cells.fence], ranges: [] })
  }

  // Reads the fence again, and returns it.
  get refresh(): Effect.Effect<Cells.Fence | undefined, StoreError> {
    return Effect.map(this.read, ({ cells: [cell], version }) => {
      this.version = version
      this.fenceVersion = cell?.version ?? 0
      return (this.fence = Cells.fenceOf(cell))
    })
  }

  /** Returns the store's version. Fails if the fence or the epoch has changed. */
  get confirm(): Effect.Effect<Version, StoreError> {
    // A server that serves reads from its own replica may be behind, so this reads until it has caught up.
    const read = Effect.repeat(this.read, { until: ({ version }) => version >= this.version })
    return Effect.flatMap(read, ({ cells: [cell], version }) => {
      const isSame = (cell?.version ?? 0) === this.fenceVersion && epochOf(version) === epochOf(this.version)
      return isSame ? Effect.succeed((this.version = version)) : Effect.fail(overtaken())
    })
  }

  /**
   * Fails if a failover has lost the fence. The old location then takes writes again, so the target must stay closed.
   */
  get confirmFence(): Effect.Effect<void, StoreError> {
    return Effect.flatMap(this.read, ({ cells: [cell] }) =>
      cell?.version === this.fenceVersion ? Effect.void : Effect.fail(overtaken())
    )
  }

  /**
   * Returns the *arrivals* of this move and of all earlier ones, for the target. An arrival is a cell that records that
   * a mover has brought the store to a new location.
   */
  get arrivals(): Effect.Effect<ReadonlyArray<BackupRecord>, StoreError> {
    return Effect.map(this.backend.read({ keys: [Cells.fence], ranges: [Cells.arrivals] }), ({ ranges }) => [
      ...ranges[0]!.map(({ cell, key }) => ({ key, value: cell.value })),
      { key: Cells.arrivalKey(this.fence!.mover), value: fromCounter(epochOf(this.fenceVersion)) }
    ])
  }

  /** Becomes the owner of the move, and lifts the fence of an earlier mover. */
  takeOver(name: string): Effect.Effect<void, StoreError> {
    const { fence, mover } = this
    const idle: Cells.Fence = { move: fence?.move ?? mover, mover, name, state: "idle" }
    return Effect.andThen(this.writeFence(idle, [{ _tag: "Delete", key: Cells.sqlFence }]), this.notifySql)
  }

  /**
   * Call it after the cell `sqlFence` was set or deleted. While that cell exists, the inbox is closed, and the SQL
   * function `add_job` fails. This notifies the database of the change. If the inbox is now closed, it also waits for
   * the SQL transactions that are still open.
   */
  get notifySql(): Effect.Effect<void, StoreError> {
    return this.backend.external?.awaitOpen ?? Effect.void
  }

  /**
   * Writes the next state of the move into the fence. Fails once a restore of the old location has begun: the marker of
   * that restore is not copied, so the target would serve a half restored store.
   *
   * `undoes` is set if the store returns to a location that it has left before. It names the mover of that earlier
   * move.
   */
  enter(state: Exclude<Cells.Fence["state"], "idle">, undoes?: string): Effect.Effect<void, StoreError> {
    return this.writeFence({ ...this.fence!, state, undoes }, [], [{ key: restoreMarker, version: 0 }])
  }

  get closeInbox(): Effect.Effect<void, StoreError> {
    return this.commit([{ _tag: "Set", key: Cells.sqlFence, value: fromCounter(1) }])
  }

  /** Deletes the fence, which is all that is left of a cancelled move. */
  get forget(): Effect.Effect<void, StoreError> {
    return this.commit([{ _tag: "Delete", key: Cells.fence }])
  }

  private writeFence(
    fence: Cells.Fence,
    others: ReadonlyArray<Write>,
    checks?: ReadonlyArray<ReadCheck>
  ): Effect.Effect<void, StoreError> {
    const writeFence: Write = { _tag: "Set", key: Cells.fence, value: jsonValue(fence) }
    return Effect.map(
      this.commit([writeFence, { _tag: "DeleteRange", ...Cells.objections }, ...others], checks),
      () => {
        this.fence = fence
        this.fenceVersion = this.version
      }
    )
  }

  private commit(writes: ReadonlyArray<Write>, checks: ReadonlyArray<ReadCheck> = []): Effect.Effect<void, StoreError> {
    return Effect.gen({ self: this }, function* () {
      const reads = [{ key: Cells.fence, version: this.fenceVersion }]
      this.version =
        (yield* this.writer.commit({ base: this.version, reads: [...reads, ...checks], writes })) ??
        (yield* overtaken())
    })
  }
}
