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

  /** -1 while it is empty. */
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

  /** What was fetched for this snapshot. Only commits of this process can have changed it since. */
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
   * To `stored`, at a version that the store has just reported. All reads of the attempt must be valid there. `changed`
   * are the keys that differ from the version before. Without them, nothing that was fetched is kept.
   */
  moveToStored(version: Version, position: number, changed?: ReadonlyArray<string>): void {
    this.#state = "stored"
    this.#version = version
    this.#position = position
    this.#lineage = undefined
    this.#fetched?.invalidate(changed)
  }

  /** From `stored` to `held`. */
  hold(version: Version): void {
    this.#state = "held"
    this.#version = version
  }

  /** From `held` to `stored`. */
  release(): void {
    this.#state = "stored"
  }

  /**
   * Moves to a version in the memory of this process. An empty snapshot becomes `cached`. Any other keeps its state, and
   * may only move over commits of this process that have changed none of its reads.
   */
  advance(version: Version, position: number): void {
    if (this.#state === "empty") this.#state = "cached"
    this.#version = version
    this.#position = position
  }

  /** To `speculative`. The snapshot must be at the newest state of the lineage. */
  speculate(lineage: Lineage): void {
    this.#state = "speculative"
    this.#lineage = lineage
  }

  /** From `cached` to `stored`, because the version is still current or its age does not matter. */
  confirm(): void {
    if (this.#state === "cached") this.#state = "stored"
  }

  /** Called when the attempt reads data from an earlier position. The commits since then must be compared with it. */
  include({ position }: ReadPoint): void {
    if (position < this.#position) this.#position = position
  }
}
