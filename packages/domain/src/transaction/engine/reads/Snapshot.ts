/**
 * The state of the store that an attempt sees. Only the methods of this class change it. docs/internals/READS.md has a
 * diagram of its states.
 */
import type { Version } from "../../../core/commits/Version.ts"
import type { Lineage } from "../PendingCommit.ts"
import { Fetched, type ReadPoint } from "./Fetched.ts"

/**
 * - `empty`: the attempt has read nothing.
 * - `stored`: a version that was the store's newest at some time during the attempt.
 * - `held`: the same, and a store in memory keeps this version readable until the attempt ends.
 * - `cached`: a version from the memory of this process. It may have been outdated before the attempt began.
 * - `speculative`: a version plus the pending commits of this process, which may still fail.
 */
export type SnapshotState = "empty" | "stored" | "held" | "cached" | "speculative"

export class Snapshot implements ReadPoint {
  #state: SnapshotState = "empty"
  #version: Version = -1
  #position = -1
  #lineage: Lineage | undefined = undefined
  #fetched: Fetched | undefined = undefined

  get state(): SnapshotState {
    return this.#state
  }

  /** The store's version in this snapshot. -1 while the snapshot is empty. */
  get version(): Version {
    return this.#version
  }

  get position(): number {
    return this.#position
  }

  /** The lineage of a speculative snapshot. */
  get lineage(): Lineage | undefined {
    return this.#lineage
  }

  /**
   * The data that was fetched for this snapshot. A move over foreign commits drops what they may have changed, so only
   * commits of this process can have outdated the rest.
   */
  get fetched(): Fetched {
    return (this.#fetched ??= new Fetched())
  }

  /** Like `fetched`, but `undefined` if the attempt has never needed the store. */
  get fetchedIfAny(): Fetched | undefined {
    return this.#fetched
  }

  /** Whether the store must confirm the reads before a result without writes is returned. */
  get needsCheck(): boolean {
    return this.#state === "cached" || this.#state === "speculative"
  }

  /**
   * Changes the state to `stored`, at a version that the store has just reported. All reads of the attempt must be
   * valid at that version. `changed` are the keys that differ from the snapshot's previous version. If they are not
   * given, all fetched data is dropped.
   */
  moveToStored(version: Version, position: number, changed?: ReadonlyArray<string>): void {
    this.#state = "stored"
    this.#version = version
    this.#position = position
    this.#lineage = undefined
    this.#fetched?.invalidate(changed)
  }

  /** Changes the state from `stored` to `held`. */
  hold(version: Version): void {
    this.#state = "held"
    this.#version = version
  }

  /** Changes the state from `held` to `stored`. */
  release(): void {
    this.#state = "stored"
  }

  /**
   * Moves the snapshot to a version that this process knows from memory. An empty snapshot becomes `cached`. Any other
   * snapshot keeps its state, and may only move over commits of this process that have changed none of its reads.
   */
  advance(version: Version, position: number): void {
    if (this.#state === "empty") this.#state = "cached"
    this.#version = version
    this.#position = position
  }

  /** Changes the state to `speculative`. The snapshot must be at the newest state of the lineage. */
  speculate(lineage: Lineage): void {
    this.#state = "speculative"
    this.#lineage = lineage
  }

  /**
   * Changes the state from `cached` to `stored`. Called when the version is known to be current, or its age does not
   * matter.
   */
  confirm(): void {
    if (this.#state === "cached") this.#state = "stored"
  }

  /** The attempt relies on something that it has seen at a later version, so its reads need a check. */
  doubt(): void {
    if (this.#state === "stored") this.#state = "cached"
  }

  /**
   * Called when the attempt uses data that was fetched at an earlier position. Commits of this process since then may
   * have changed that data. Lowering the position makes the next move compare them with the read set.
   */
  include({ position }: ReadPoint): void {
    if (position < this.#position) this.#position = position
  }
}
