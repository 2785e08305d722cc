/**
 * Maintains the cells that are derived from the jobs of a group. A group lets only a limited number of its jobs run
 * concurrently. Each of these has a permit, and the others are in the group's *wait queue*.
 *
 * There is a cell for each permit, and there are cells that count the other jobs. `JobCells` updates them with each
 * change of a job, so a group without unfinished jobs has none of these cells. This file also has the key of each
 * group's *gate*: the cell with its pause and its rate limit.
 */
import type { Range } from "../../../core/commits/Commit.ts"
import type { Key } from "../../../core/keys/Key.ts"
import { encode, encodePart } from "../../../core/keys/KeyCodec.ts"
import { decodeFrom, decodePart } from "../../../core/keys/KeyDecode.ts"
import { jsonOf, jsonValue } from "../../../core/values/JsonValue.ts"
import type { Value } from "../../../core/values/Value.ts"
import type { Item, TxView } from "../../../stm/kernel/TxView.ts"
import { keysAfter, type SortKey, sortKeyOf, type StoredJob } from "./JobKeys.ts"
import { keptPermits, TakenPermits } from "./TakenPermits.ts"

/** The part of a transaction that writes derived cells. */
export type Writes = Pick<TxView, "set" | "add" | "delete">

/** A group's permit, and the job that has it. A pause finds the group's waiting jobs by their permits. */
export interface Permit {
  readonly group: string
  readonly permit: number
  readonly id: string
  /** Where the job's entry is: its list, and its position there (`JobKeys.ts`). */
  readonly place: SortKey
  readonly concurrency: number
  readonly added: number
  /** Only set while the group's gate holds the job back. It is the time at which the job began to wait. */
  readonly heldSince?: number | undefined
}

const permitOf = ({ id, metadata }: StoredJob): Omit<Permit, "group" | "permit"> => ({
  id,
  place: sortKeyOf(metadata),
  concurrency: metadata.group!.concurrency,
  added: metadata.added,
  heldSince: metadata.isHeld === true ? metadata.since : undefined
})

export class GroupCells {
  /** `(name, null, "permit", group, permit)`: a cell for each job that counts towards the limit of its group. */
  readonly permits: Key
  /** `(name, null, "gate", group)`: the controls of a group, and its latest starts (`gates.ts`). */
  readonly gates: Key
  /**
   * `(name, null, "lapse", time, group)`: an index of the gates by their expiry time, at which their timed pause and
   * their recorded starts are over and can be deleted.
   */
  readonly lapses: Key
  /** `(name, null, "queued", group)`: the length of a group's wait queue. */
  private readonly lengths: Key
  /** `(name, null, "outside", group, state, id, serial)`: the unfinished jobs that have not joined their group yet. */
  private readonly outsidePrefix: Key
  /** Each `add` to a group that is not full reads all its permits. So each cell is decoded only once. */
  private readonly decoded = new WeakMap<Value, Permit>()

  constructor(name: string) {
    const others = encode([name, null])
    this.permits = others + encodePart("permit")
    this.gates = others + encodePart("gate")
    this.lapses = others + encodePart("lapse")
    this.lengths = others + encodePart("queued")
    this.outsidePrefix = others + encodePart("outside")
  }

  /** The prefixes of the cells that can be rebuilt from the entries of the jobs. */
  get derivedPrefixes(): ReadonlyArray<Key> {
    return [this.permits, this.lengths, this.outsidePrefix]
  }

  gateKey(group: string): Key {
    return this.gates + encodePart(group)
  }

  lengthKey(group: string): Key {
    return this.lengths + encodePart(group)
  }

  outside(group: string, state: "delayed" | "blocked"): Range {
    return keysAfter(this.outsidePrefix + encode([group, state]))
  }

  /** Returns the cell that counts a job of a group, if the job is delayed or blocked, and has not joined that group. */
  outsideKey({ id, metadata: { group, position, serial = 0, permit, state } }: StoredJob): Key | undefined {
    if (group === undefined) return undefined
    if ((permit ?? position) !== undefined || (state !== "delayed" && state !== "blocked")) return undefined
    return this.outsidePrefix + encode([group.key, state, id, serial])
  }

  /** Returns the id of the job in an `outsideKey`. */
  outsideId(key: Key): string {
    return decodeFrom(key, this.outsidePrefix.length)[2] as string
  }

  /**
   * Returns the range of a group's permits.
   *
   * The range is reversed so that each read in a transaction asks for the same range, which a prefetch can then cover.
   * When a range is read forwards a second time, the journal skips the beginning that it knows to be empty. That
   * shorter range would not match the one that was prefetched.
   */
  permitRange(group: string): Range {
    return { ...keysAfter(this.permits + encodePart(group)), reverse: true }
  }

  /** Returns the permits of a group that are taken, in the order of their numbers. */
  permitsOf(tx: TxView, group: string): ReadonlyArray<Permit> {
    return tx
      .range(this.permitRange(group))
      .map((item) => this.permitAt(item))
      .toReversed()
  }

  /** Returns the number of a permit for a job that allows `limit` of them, or `undefined` if its group is full. */
  freePermit(tx: TxView, group: string, limit: number): number | undefined {
    const [kept, prefix] = [keptPermits(tx), this.permits + encodePart(group)]
    const taken = kept?.get(prefix) ?? new TakenPermits(this.permitsOf(tx, group))
    kept?.set(prefix, taken)
    return taken.findFree(limit)
  }

  permitAt({ key, value }: Item): Permit {
    const known = this.decoded.get(value)
    if (known !== undefined) return known
    const group = decodePart(key, this.permits.length)
    // The casts are right, because only `update` writes these cells.
    const permit = decodePart(key, group.next).part as number
    return this.decoded.set(value, { ...(jsonOf(value) as Permit), group: group.part as string, permit }).get(value)!
  }

  /**
   * Updates the permit and the length of the wait queue after a job has changed. `before` is missing for a new job, and
   * `after` for a deleted one.
   */
  update(tx: Writes, before: StoredJob | undefined, after: StoredJob | undefined): void {
    const [from, to] = [this.permitKey(before), this.permitKey(after)]
    if (from !== undefined && from !== to) tx.delete(from)
    if (to !== undefined && (from !== to || JSON.stringify(permitOf(before!)) !== JSON.stringify(permitOf(after!))))
      tx.set(to, jsonValue(permitOf(after!)))
    const kept = keptPermits(tx)
    const prefixOf = ({ metadata }: StoredJob) => this.permits + encodePart(metadata.group!.key)
    if (from !== undefined) kept?.delete(prefixOf(before!))
    if (to !== undefined) kept?.get(prefixOf(after!))?.add({ ...permitOf(after!), permit: after!.metadata.permit! })
    const [left, joined] = [before, after].map((job) =>
      job?.metadata.position === undefined ? undefined : job.metadata.group!.key
    )
    if (left === joined) return
    if (left !== undefined) tx.add(this.lengthKey(left), -1)
    if (joined !== undefined) tx.add(this.lengthKey(joined), 1)
  }

  private permitKey(job: StoredJob | undefined): Key | undefined {
    return job?.metadata.permit === undefined
      ? undefined
      : this.permits + encode([job.metadata.group!.key, job.metadata.permit])
  }
}
