/**
 * The messages between transactions and stores: reads, commit requests and replies. They are plain data, the same in
 * memory, in a log and on the network.
 */
import type { Key } from "../keys/Key.ts"
import type { Value } from "../values/Value.ts"
import type { Version } from "./Version.ts"

/** A value and the version of the commit that wrote it. */
export interface Cell {
  readonly value: Value
  /** The version of the commit that wrote the value. */
  readonly version: Version
}

/** A cell and its key. */
export interface Entry {
  readonly key: Key
  readonly cell: Cell
}

/**
 * Keys from `start` (included) to `end` (excluded), in byte order. At most `limit` of them. With `reverse`, starts from
 * the end.
 */
export interface Range {
  readonly start: Key
  /** The exclusive upper bound. */
  readonly end: Key
  readonly limit?: number | undefined
  readonly reverse?: boolean | undefined
}

/** Keys and ranges to read at one version. */
export interface ReadRequest {
  readonly keys: ReadonlyArray<Key>
  readonly ranges: ReadonlyArray<Range>
  /** The version to read at. If the store no longer has that version, the store reads at a newer version. */
  readonly at?: Version | undefined
  /** Only for a store with `hasKeyTurns`: the read first waits for this turn, for at most `maxTurnWaitMillis`. */
  readonly turn?: TurnRequest | undefined
}

/**
 * Asks for the turn on some keys (`Turns.ts`). The request first ends the client's earlier turn with the same number.
 * Without keys, it does only that.
 */
export interface TurnRequest {
  /** As in the ids of the client's commits. */
  readonly client: string
  /**
   * Tells the turns of one client apart: from 0, the default, to below `maxClientTurns`. They must have no key in
   * common.
   */
  readonly turnNumber?: number | undefined
  readonly keys: ReadonlyArray<Key>
  /** The user for whom the turn counts (`maxUserTurns`). Only a server sets this, and not for an administrator. */
  readonly user?: string | undefined
}

/** The result of a `ReadRequest`. All cells and ranges are from one version. */
export interface ReadReply {
  /** The version of the whole reply. */
  readonly version: Version
  /** One per requested key, in order. `undefined`: absent. */
  readonly cells: ReadonlyArray<Cell | undefined>
  /** One per requested range, in order. Each is in key order, or reversed with `reverse`. */
  readonly ranges: ReadonlyArray<ReadonlyArray<Entry>>
  /** Set if `version` differs from the requested `at`: the keys changed in between, or `"unknown"`. */
  readonly changed?: ReadonlyArray<Key> | "unknown" | undefined
  /** Whether the `turn` of the request has started. The reply then has all commits of the turns before it. */
  readonly hasTurn?: boolean | undefined
}

/** The keys that each of some consecutive commits has changed, the oldest commit first. */
export type RecentKeys = ReadonlyArray<ReadonlyArray<Key>>

/** Keys that one commit has changed. */
export interface CommitKeys {
  readonly version: Version
  readonly keys: ReadonlyArray<Key>
}

/** Identifies one commit. `sequence` increases for each client. A request that is sent again keeps its id. */
export interface CommitId {
  /** The client id: a random name of the opened store. */
  readonly client: string
  /** The commit's sequence number within its client. At least 0. */
  readonly sequence: number
}

/** An id whose outcome is asked for. */
export interface AskedId extends CommitId {
  /**
   * An epoch that the client had seen before it first sent the commit. If the store was moved before that epoch, the
   * commit can't have gone to the old location, so that move doesn't matter for its outcome.
   */
  readonly minEpoch?: number | undefined
}

/**
 * A key that was read, and the condition for the commit. One of:
 * - `after` is undefined: the cell must have version `version` (0: absent).
 * - `after` = i: the cell must be as request i of this batch wrote it. That request must have taken effect, and nothing
 *   may have written the cell since.
 */
export interface ReadCheck {
  readonly key: Key
  readonly version: Version
  readonly after?: number | undefined
}

/**
 * A range that was read, and the condition for the commit. If the read had a limit, `end` is already cut to the last
 * key returned.
 * - Normally, no key in the range may have been written or deleted since `version`. If the store has forgotten commits
 *   that far back, or has not reached `version`, the keys and versions in the range must equal `entries`. Without
 *   `entries` that is a conflict.
 * - With `after` = i, the range was read on top of requests 0 to i of this batch. The first condition must hold for the
 *   store before the batch. Each of these requests that writes in the range must have taken effect. No later request
 *   before this one may have written in it.
 */
export interface RangeCheck {
  readonly start: Key
  /** The exclusive upper bound. */
  readonly end: Key
  readonly version: Version
  readonly after?: number | undefined
  readonly entries?: ReadonlyArray<{ readonly key: Key; readonly version: Version }> | undefined
}

/** The writes of a request, in order. The last write of a key wins, except that `Add`s accumulate. */
export type Write = Set | Delete | DeleteRange | Add | Count | Append | Take

/** Creates or overwrites one key. */
export interface Set {
  readonly _tag: "Set"
  readonly key: Key
  readonly value: Value
}

/** Deletes one key. Does nothing if it is absent. */
export interface Delete {
  readonly _tag: "Delete"
  readonly key: Key
}

/** Deletes all keys in [start, end) that exist when the request takes effect. */
export interface DeleteRange {
  readonly _tag: "DeleteRange"
  readonly start: Key
  /** The exclusive upper bound. */
  readonly end: Key
}

/**
 * Adds a safe integer to a counter cell (absent: 0) without reading it. So additions don't conflict. Refused if the
 * cell is not a counter or the sum is not a safe integer. The reply has the sum (`Committed.sums`).
 */
export interface Add {
  readonly _tag: "Add"
  readonly key: Key
  readonly delta: number
}

/**
 * Like `Add`, with `delta` plus the number of absent keys among the next `length` writes. It stops before a write that
 * is not a `Set` or `Delete`. So a map keeps its size without reading the keys that it sets. If the total is 0, the
 * counter is not written.
 */
export interface Count {
  readonly _tag: "Count"
  readonly key: Key
  readonly delta: number
  readonly length: number
}

/**
 * Sets the key `prefix + stamp + suffix`. The stamp encodes the version of this request and `index`, so appended keys
 * are ordered without a read. `index` is 0 to 65,535. Several keys may share it.
 */
export interface Append {
  readonly _tag: "Append"
  readonly prefix: Key
  readonly index: number
  readonly suffix: Key
  readonly value: Value
}

/**
 * Moves the first `limit` cells whose keys start with `from`, each to the key `to + rest + suffix`. `rest` is the key
 * without `from`. The store chooses the cells when the request takes effect, so takes don't conflict. Finding none is
 * not an error.
 *
 * The takes of a request together stop at `maxTakenKeys` and `maxTakenBytes`, but each moves one cell if there is one.
 * Neither prefix may start with the other. A cell at a new key is overwritten.
 */
export interface Take {
  readonly _tag: "Take"
  readonly from: Key
  readonly limit: number
  /**
   * `undefined`: the cells are deleted instead of moved. If the reply is lost then, the caller can't find out which
   * cells were taken.
   */
  readonly to: Key | undefined
  readonly suffix: Key
}

/**
 * For each `Take` of a request, the cells that it took, in the order of their old keys. They have their new keys, or
 * the old ones if they were deleted, and the version of the commit.
 */
export type Taken = ReadonlyArray<ReadonlyArray<Entry>>

/** The commit of one transaction. It takes effect completely or not at all. */
export interface CommitRequest {
  /** `undefined` only if there are no writes. */
  readonly id: CommitId | undefined
  /**
   * The client has received the outcomes of all its sequences below this one. The store may forget these outcomes, and
   * refuses such sequences from then on.
   */
  readonly resolvedBelow: number
  /**
   * The version that the transaction read at. The request is refused (`TooOld`) if it is older than the recorded
   * outcomes, or from another epoch. A store starts a new epoch when it may have lost commits.
   */
  readonly base: Version
  /**
   * The writer's `storeMillis`, in milliseconds since 1970. For readers of `changes`, and for the limit `recentMillis`.
   */
  readonly atMillis: number
  /** The keys that were read. If one has changed, the reply is `Conflict`. */
  readonly reads: ReadonlyArray<ReadCheck>
  /** The ranges that were read. If one has changed, the reply is `Conflict`. */
  readonly ranges: ReadonlyArray<RangeCheck>
  /** Applied in order, and only if all checks pass. */
  readonly writes: ReadonlyArray<Write>
  /** Writes nothing, but makes the outcome final: if the id was never seen, it is rejected from now on. */
  readonly seal?: true | undefined
  /**
   * `"relaxed"`: the commit may be acknowledged before it is on disk. This is a hint. A store may follow it only if all
   * its users would end together with the data that is lost (docs/internals/CAPABILITIES.md, "Relaxed commits").
   */
  readonly durability?: Durability | undefined
  /**
   * Set if a server passes the request on for a client. Such a client is not trusted, and may have used the same id
   * before with other writes. The flag is not stored.
   */
  readonly isRelayed?: true | undefined
  /**
   * Only for a store with `hasKeyTurns`. All requests of a batch that have this field must come from one client.
   * - `obeys`: the request is rejected if it sets, deletes or adds to a key on which another client has the turn.
   * - `ends`: the same, and the client's own turn ends as soon as readers can see this batch.
   */
  readonly turn?: "obeys" | "ends" | undefined
  /** The number of the turn that ends. Default 0. */
  readonly turnNumber?: number | undefined
}

/** A weaker durability than the store's usual one. */
export type Durability = "relaxed"

/** The store's response to one `CommitRequest`. Only `Committed` means that this request was applied. */
export type Reply = Committed | Conflict | TooOld | Refused

/**
 * The request took effect at `version`. A request that changes nothing (no writes, or deletes of absent keys) gets the
 * store's current version. The stamps of its appends are (version, index).
 */
export interface Committed {
  readonly _tag: "Committed"
  readonly version: Version
  /**
   * What the takes of the request have moved. Missing if it has none, if it was sent before, or if a server finds the
   * reply too large. The caller then reads the cells at their new keys.
   */
  readonly taken?: Taken | undefined
  /**
   * For each `Add` of the request, in order, the counter right after that addition. Missing if the request has none, if
   * it was sent before, or if a server finds the reply too large.
   */
  readonly sums?: ReadonlyArray<number> | undefined
}

/** Something that the transaction read has changed. Nothing was written. */
export interface Conflict {
  readonly _tag: "Conflict"
  /** The keys that changed, each with the version that was read and the current one. */
  readonly keys: ReadonlyArray<{ readonly key: Key; readonly expected: Version; readonly actual: Version }>
  /** The ranges that changed, each with the version at which it was read. */
  readonly ranges: ReadonlyArray<{ readonly start: Key; readonly end: Key; readonly expected: Version }>
  /** Index in the batch of a failed request that this one depends on. */
  readonly dependsOn?: number | undefined
  /** A key that the request writes, and on which another client has the turn. Its reads may still be valid then. */
  readonly takenKey?: Key | undefined
  /** The store's version at the time. The next attempt can read at it. */
  readonly version: Version
}

/**
 * The request is refused, because it may be a duplicate whose outcome the store has forgotten. Its base is too old or
 * from another epoch, or its sequence is below the client's `resolvedBelow`.
 */
export interface TooOld {
  readonly _tag: "TooOld"
  /** Lowest base that is accepted now. */
  readonly versionWatermark: Version
  /** The store's version at the time. */
  readonly version: Version
}

/** The request is invalid and can never take effect. Nothing was written. */
export interface Refused {
  readonly _tag: "Refused"
  /**
   * `Denied`: a server between the process and the store does not allow it. Stores themselves don't check permissions.
   */
  readonly reason: "InvalidInput" | "LimitExceeded" | "Denied" | "Overloaded"
  readonly key?: Key | undefined
  readonly message: string
  /** Only with `LimitExceeded`: the name of the limit, the most that it allows, and what the request has. */
  readonly exceeded?: { readonly limit: string; readonly max: number; readonly actual: number } | undefined
}

/**
 * Whether a reply rejects only this transmission of a request. If the request was sent before, that earlier copy may
 * still have taken effect. The store may have forgotten its outcome, or may since have moved to a location with smaller
 * limits.
 */
export const rejectsOnlyThisCopy = ({ _tag }: Reply): boolean => _tag === "TooOld" || _tag === "Refused"

/** The outcome of a commit. `Forgotten`: too old, so the store no longer knows whether it took effect. */
export type Outcome =
  | { readonly _tag: "Committed"; readonly version: Version }
  | { readonly _tag: "Rejected" }
  | { readonly _tag: "Forgotten" }

/**
 * The change of one key in a commit. `undefined`: absent. Depending on `ChangesRequest.values`, a stream may also leave
 * out `before` or `after`.
 */
export interface KeyChange {
  readonly key: Key
  /** `undefined` if the key is absent, or if `ChangesRequest.values` leaves this cell out. */
  readonly before?: Cell | undefined
  /** `undefined` if the key is absent, or if `ChangesRequest.values` leaves this cell out. */
  readonly after?: Cell | undefined
}

/** A commit, as the change stream reports it. */
export interface CommitRecord {
  readonly _tag: "Commit"
  readonly version: Version
  readonly id: CommitId
  /** The `atMillis` of the request, in milliseconds since 1970. */
  readonly atMillis: number
  /** Every changed key once, in key order. Includes the keys of deleted ranges and the results of additions. */
  readonly changes: ReadonlyArray<KeyChange>
}

/** Nothing matched up to `version`. A stream can resume from here. */
export interface Progress {
  readonly _tag: "Progress"
  readonly version: Version
  /**
   * Warns that the store is about to truncate its log. The commits up to this version are gone already, or are
   * in the oldest quarter of the store's log. It is set only with `values: "before"`, by a store that limits the bytes
   * of its log. Such a `Progress` may repeat the version of the commit before it.
   */
  readonly expiring?: Version | undefined
}

/**
 * The commits between `from` and `to` are unknown. Read the state again at `to`. The reason is one of:
 * - `trimmed`: the store no longer keeps them.
 * - `overrun`: the stream was too slow, so the store no longer keeps them.
 * - `epoch`: `from` is from another epoch, so the store may have lost commits.
 */
export interface Gap {
  readonly _tag: "Gap"
  /** The version after which commits are missing. */
  readonly from: Version
  /** The version at which the stream continues. Read the state again at this version. */
  readonly to: Version
  /** `trimmed`: the commits are too old. `overrun`: the stream was too slow. `epoch`: they may have been lost. */
  readonly reason: "trimmed" | "epoch" | "overrun"
  /** If set, only changes of keys with these prefixes are unknown (`collectionOf`). */
  readonly collections?: ReadonlyArray<Key> | undefined
}

/** An element of a change stream: a commit, a progress marker, or a gap. */
export type Change = CommitRecord | Progress | Gap

/** Keys from `start` (included) to `end` (excluded). With `suffix`, only those of them that end with it. */
export interface FollowedRange {
  readonly start: Key
  /** The exclusive upper bound. */
  readonly end: Key
  readonly suffix?: Key | undefined
}

/** Options of a change stream. */
export interface ChangesRequest {
  /** Starts after this version. */
  readonly from: Version
  /** Only keys in these ranges. All keys if empty or left out. */
  readonly ranges?: ReadonlyArray<FollowedRange> | undefined
  /**
   * `true`: a server leaves out the parts of `ranges` that its user may not read. Otherwise it denies the stream. A
   * change of the user's permissions after `from` is a `Gap` with the reason `epoch`.
   */
  readonly onlyReadable?: boolean | undefined
  /**
   * `false`: report only the keys, to wait for a change. `"before"`: also the replaced cells, which a snapshot needs.
   */
  readonly values: boolean | "before"
  /**
   * How the stream reports its `Progress`:
   * - `true`: each commit wakes the stream, so a `Progress` never comes late. For callers that wait for a version.
   * - `false`: the caller never resumes from a `Progress`, and needs none. Commits of other keys then need not wake the
   *   stream. Without `values`, the stream may then have a gap after it has lost its connection to a server.
   */
  readonly progress?: boolean | undefined
}
