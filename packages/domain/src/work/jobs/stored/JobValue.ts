/**
 * Encodes a job of a `DJobs` queue as one value of the store, and decodes it. That value has the job's metadata as
 * JSON, and then the value that its handler gets. A value that this process has made keeps both as objects. So this
 * process never has to decode it, and encodes it only when a store needs bytes.
 *
 * | bytes | content |
 * |---|---|
 * | 3 | the header: codec 8, and the schema number of the job's value |
 * | 4 | length of the metadata in bytes, big endian |
 * | | the metadata, in UTF-8 |
 * | | the job's value with its own header. Nothing if the value has a cell of its own, or only the id is left |
 */
import type * as Schema from "effect/Schema"
import { Value } from "../../../core/values/Value.ts"
import { codecBytes, headerBytes, isAscii, writeText } from "../../../core/values/ValueCodec.ts"
import type * as JobSchemas from "../types/JobSchemas.ts"
import type { FinishedState, JobRef, State } from "../types/JobTypes.ts"
import type { Output } from "./outputs/outputCodec.ts"
import type { StoredSchedule } from "./times/StoredSchedule.ts"

/** What is stored of a job beside its value. Times are in milliseconds since 1970. */
export interface JobMetadata {
  /**
   * `used` is not a real state, but what is left of a job that is gone: its id is still taken, or its result is still
   * kept. `ended` says how that job has ended. Only an entry that keeps a result has `finished`.
   */
  readonly state: State | "used"
  readonly ended?: FinishedState | undefined
  /**
   * Tells the jobs of one id apart. Each has a higher serial than the one before (`outcomes.ts`). `undefined` means 0.
   */
  readonly serial?: number | undefined
  /**
   * If a next job (see `hasNext`) was cancelled together with this job, this is its serial. Callers that wait for that
   * next job get this job's outcome.
   */
  readonly lastSerial?: number | undefined
  /** Set if the job's value has a cell of its own: the size of that value. */
  readonly valueBytes?: number | undefined
  /** The kind of job. It is stored here, so that code without the value's Schema can search and count by it. */
  readonly name?: string | undefined
  readonly priority: number
  /** In a group it has a fraction, which keeps the order for `retryAll`. */
  readonly added: number
  /** Since when the job can start, or when it will be able to. */
  readonly ready: number
  /** The time from which the delay or backoff of a delayed job counts. A job with a date, and a schedule, have none. */
  readonly delayedAt?: number | undefined
  /**
   * Only set while the job is delayed because a process could not read it. It is the job's earlier `ready`, by which
   * the job gets its old position back.
   */
  readonly setAside?: number | undefined
  /** Hashes of the sessions whose handlers could not read the job's work, and digests of such clients (`SetAsideJobs.ts`). */
  readonly triedBy?: ReadonlyArray<number> | undefined
  /** How often a handler has failed. `undefined` means 0. `firstFailed` is the time of the first failure. */
  readonly failures?: number | undefined
  readonly firstFailed?: number | undefined
  /** How often the job's process has died during a run. `undefined` means 0. */
  readonly crashes?: number | undefined
  /** How often a handler of the job was interrupted since its last new checkpoint. `undefined` means 0. */
  readonly interruptions?: number | undefined
  /** How often a handler has postponed the job since its last new checkpoint. `undefined` means 0. */
  readonly postponements?: number | undefined
  readonly failure?: string | undefined
  /** How many failures the job has logged, including those before a `retry` (`FailureLog.ts`). */
  readonly logged?: number | undefined
  /** When the job was last retried. By this, `retryAll` knows the jobs that it has retried already. */
  readonly retried?: number | undefined
  /** What the job's idempotency key begins with: the prefix of its store, and the mark of its value (`keyPrefix.ts`). */
  readonly prefix?: string | undefined
  /** The ids of the span that added the job (`traces.ts`). */
  readonly trace?: string | undefined
  readonly progress?: Schema.Json | undefined
  readonly result?: Output | undefined
  /** What the handler has last saved (`checkpoints.ts`). `forgiven` says how many of the `crashes` came before that. */
  readonly checkpoint?: Output | undefined
  readonly forgiven?: number | undefined
  /** Until when the id is taken, even if the job is done. */
  readonly uniqueUntil?: number | undefined
  readonly session?: string | undefined
  readonly started?: number | undefined
  readonly finished?: number | undefined
  /** How long a run may take, if the job has a limit of its own. */
  readonly timeout?: number | undefined
  /**
   * Set if the job was cancelled or removed while it was active. That takes effect when its run ends, however the run
   * ends.
   */
  readonly cancel?: "cancelled" | "removed" | undefined
  /** Set if the handler has postponed the job. When the run ends, the job is delayed until this time. */
  readonly postponed?: number | undefined
  readonly schedule?: StoredSchedule | undefined
  /**
   * Only set on a schedule that catches up, and waits for the end of its job for the time `last`. `next` is the oldest
   * time without a job. `ready` is then its first time in the future.
   */
  readonly backlog?: { readonly next: number; readonly last: number } | undefined
  /** Set if the job's schedule may be waiting for the job's end (`backlog`). */
  readonly wakesSchedule?: boolean | undefined
  /** The time for which a schedule has added this job. */
  readonly scheduled?: number | undefined
  /** Set if the next time of the job's schedule has come. The job is dead if it fails or crashes again. */
  readonly isLastAttempt?: boolean | undefined
  /** The job must start by `startBy`. A debounce can't delay it beyond `dueBy` (`deadlines.ts`). */
  readonly startBy?: number | undefined
  readonly dueBy?: number | undefined
  /** The option from which `startBy` came, in milliseconds. `change` counts it from the job's new time. */
  readonly startWithin?: number | undefined
  /** The job is dead after this many attempts at the latest. */
  readonly maxAttempts?: number | undefined
  /** How long the result is kept after the job has completed, in milliseconds. */
  readonly keepResult?: number | undefined
  /** Whether another job with this id was added during a run. That *next* job is blocked until this job is done. */
  readonly hasNext?: boolean | undefined
  /** Set while this job is a next job. */
  readonly follows?: Follows | undefined
  readonly group?: Group | undefined
  /**
   * The number of the job's permit in its group. A job without a permit has a `position` in the group's wait queue
   * instead. A job that is still delayed or waits for children has neither (`groups.ts`).
   */
  readonly permit?: number | undefined
  readonly position?: number | undefined
  /** Whether the job has a permit, but its group's pause or rate limit holds it back (`gates.ts`). */
  readonly isHeld?: boolean | undefined
  /** Since when the job has waited for its group. Set when that wait gives the job a later `ready`. */
  readonly since?: number | undefined
  /** How many children the job has. `parents` are the jobs that wait for this job (`flows.ts`). */
  readonly children?: number | undefined
  readonly parents?: ReadonlyArray<ParentLink> | undefined
  /**
   * The parents that were notified of how this job ended. If it is retried before they continue, they wait for it
   * again.
   */
  readonly notifiedParents?: ReadonlyArray<ParentLink> | undefined
}

/** How a next job was added. */
export interface Follows {
  /** Whether it has a delay. It then joins its group only after the job before it is done. */
  readonly isDelayed?: boolean | undefined
  /** Whether it replaces the job before it, if that job is not done after its run. */
  readonly replaces?: boolean | undefined
}

export type Group = typeof JobSchemas.StoredGroup.Type

/** A link from a job to one of its parents. `index` is the job's position among that parent's children. */
export interface ParentLink extends JobRef {
  readonly index: number
}

/** What determines the position of a job in a list. */
export type ListPosition = Pick<
  JobMetadata,
  | "state"
  | "priority"
  | "ready"
  | "session"
  | "started"
  | "finished"
  | "uniqueUntil"
  | "keepResult"
  | "group"
  | "position"
>

/** The content of a job's entry. The metadata may lack what the key of the entry has (`JobKeys.ts`). */
export interface JobContent {
  readonly metadata: Partial<JobMetadata>
  readonly value: Value | undefined
}

/** The stored metadata of a waiting job without options. */
export const plainMetadata: JobContent["metadata"] = Object.freeze({})

const lengthBytes = 4
const encoder = new TextEncoder()
const decoder = new TextDecoder()
const jobTag: object = Object.freeze({ codec: "job" })

const bytesOf = (value: Value): Uint8Array => {
  const bytes = new Uint8Array(value.size)
  value.copyTo(bytes, 0)
  return bytes
}

class JobValue extends Value {
  private readonly content: JobContent
  private readonly text: string
  /** Length of the text in bytes. */
  private readonly textBytes: number
  private encodedBytes: Uint8Array | undefined

  constructor(content: JobContent) {
    super(undefined, jobTag, 0, 0)
    this.decoded = content
    this.content = content
    const isPlain = content.metadata === plainMetadata
    this.text = isPlain ? "{}" : JSON.stringify(content.metadata)
    this.textBytes = isPlain || isAscii(this.text) ? this.text.length : encoder.encode(this.text).length
  }

  override get size(): number {
    return headerBytes + lengthBytes + this.textBytes + (this.content.value?.size ?? 0)
  }

  override get bytes(): Uint8Array {
    return (this.encodedBytes ??= bytesOf(this))
  }

  override copyTo(target: Uint8Array, at: number): void {
    const { content, text, textBytes } = this
    const start = at + headerBytes + lengthBytes
    const end = start + textBytes
    content.value?.copyTo(target, end)
    target[at] = codecBytes.job
    // The header repeats the schema number from the header of the job's value, which was just copied to `end`.
    for (let i = 1; i < headerBytes; i++) target[at + i] = content.value === undefined ? 0 : target[end + i]!
    for (let i = 1; i <= lengthBytes; i++) target[start - i] = textBytes >>> (8 * i - 8)
    writeText(target, start, text, textBytes)
  }
}

/** Makes the value of a job. The metadata must not change afterwards. */
export const encodeJob = (content: JobContent): Value => new JobValue(content)

/**
 * Consecutive jobs often have the same short metadata, such as only a name. Comparing it is cheaper than parsing it.
 */
let lastParsed = { bytes: new Uint8Array(0), metadata: plainMetadata }
const maxComparedBytes = 64

/** Several jobs may share the result, so it must never be changed. */
const parseMetadata = (bytes: Uint8Array, start: number, end: number): JobContent["metadata"] => {
  const last = lastParsed.bytes
  let same = 0
  if (last.length === end - start) while (same < last.length && last[same] === bytes[start + same]) same++
  if (same > 0 && same === last.length) return lastParsed.metadata
  const text = bytes.subarray(start, end)
  const metadata: JobContent["metadata"] = JSON.parse(decoder.decode(text))
  if (text.length <= maxComparedBytes) lastParsed = { bytes: new Uint8Array(text), metadata }
  return metadata
}

/** Returns the content of a job's value. Throws `RangeError` or `SyntaxError` for other bytes. */
export const decodeJob = (stored: Value): JobContent => {
  if (stored.codec === jobTag) return stored.decoded as JobContent
  const { bytes } = stored
  if (bytes[0] !== codecBytes.job) throw new RangeError(`codec byte ${bytes[0]} where ${codecBytes.job} was expected`)
  const start = headerBytes + lengthBytes
  let length = 0
  for (let i = headerBytes; i < start; i++) length = length * 256 + bytes[i]!
  const end = start + length
  if (!(end <= bytes.length)) throw new RangeError(`a job of ${bytes.length} bytes ends within its metadata`)
  // The only JSON object of two bytes is `{}`.
  const metadata = length === 2 ? plainMetadata : parseMetadata(bytes, start, end)
  // The job's value gets a copy of its bytes. A view would keep the whole response of the store in memory.
  const content = { metadata, value: end === bytes.length ? undefined : new Value(new Uint8Array(bytes.subarray(end))) }
  stored.codec = jobTag
  stored.decoded = content
  return content
}
