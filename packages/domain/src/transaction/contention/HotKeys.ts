/**
 * Finds the keys on which a process should take turns with others (`KeyTurns.ts`). Pure.
 *
 * A turn costs one more round trip than a commit that wins. So a key becomes *hot* when the process loses on it more often than
 * it wins. In turns nobody loses. The key then stays hot while each turn finds that another process has just changed it.
 *
 * A turn also keeps apart writers that only read the key, and that would not conflict. So a key that most writers only read is
 * never hot.
 */
import type { Journal, JournalEntry } from "../../core/commits/Journal.ts"
import { WriteKind } from "../../core/commits/JournalEntry.ts"
import type { Version } from "../../core/commits/Version.ts"
import { prefixOf } from "../../core/keys/Channels.ts"
import type { Key } from "../../core/keys/Key.ts"
import { isSystemKey } from "../../core/SystemKeys.ts"

/** Each sign of contention adds 1 to the score of a key, and each sign against it takes 1 away. At 0 the key is forgotten. */
const hotScore = Number(process.env.HOT ?? 3)
const maxScore = 16

/** At least this share of the writers that read a hot key also change it, among about the last `shareWindow` ones. */
const minWriteShare = 0.3
const shareWindow = 32

/** A key is forgotten after so long without a sign of contention, in milliseconds. */
const forgetMillis = 10_000

/** Most keys that are watched. */
const maxKeys = 256

/** What a process knows of a key on which it has lost. */
interface Heat {
  score: number
  hasReachedHotScore: boolean
  writeShare: number
  /** The monotonic time of the last sign of contention. */
  contestedMillis: number
  /** The version of the process's last commit that has read the key. */
  ownVersion: Version
}

/** Weft's own cells, and the named parts of collections, have their own ways to share work, as the takers of jobs do. */
export const mayBeHot = (key: Key): boolean => !isSystemKey(key) && prefixOf(key).length === key.indexOf("\0") + 1

export const isChanged = ({ kind }: JournalEntry): boolean => kind === WriteKind.set || kind === WriteKind.delete

export class HotKeys {
  private readonly heats = new Map<Key, Heat>()
  private sweptMillis = 0

  get isEmpty(): boolean {
    return this.heats.size === 0
  }

  isHot(key: Key): boolean {
    const heat = this.heats.get(key)
    return heat !== undefined && heat.hasReachedHotScore && heat.writeShare >= minWriteShare
  }

  isWatched(key: Key): boolean {
    return this.heats.has(key)
  }

  /** Returns the watched keys that a journal has read. */
  readBy({ entries }: Journal): ReadonlyArray<Key> {
    return entries.filter(({ key, read }) => read && this.heats.has(key)).map(({ key }) => key)
  }

  /** Notes that an attempt has lost on a key to another process. `isWritten`: it has changed that key itself. */
  noteLoss(key: Key, isWritten: boolean, nowMillis: number): void {
    if (!this.heats.has(key) && this.heats.size < maxKeys && isWritten && mayBeHot(key))
      this.heats.set(key, { score: 0, hasReachedHotScore: false, writeShare: 0.5, contestedMillis: 0, ownVersion: -1 })
    this.warm(key, nowMillis)
  }

  /** Notes that an attempt has committed at `version`, after it has read a key. */
  noteCommit(key: Key, commit: { version: Version; isWritten: boolean; hadTurn: boolean }): void {
    const heat = this.heats.get(key)
    if (heat === undefined) return
    heat.writeShare += (Number(commit.isWritten) - heat.writeShare) / shareWindow
    heat.ownVersion = commit.version
    if (!commit.hadTurn) this.cool(key)
  }

  /** Notes the version that a key has at the start of a turn. Commits from `recentVersion` on have only just happened. */
  noteTurn(key: Key, version: Version, recentVersion: Version, nowMillis: number): void {
    const ownVersion = this.heats.get(key)?.ownVersion ?? -1
    if (version > ownVersion && version >= recentVersion) this.warm(key, nowMillis)
    else this.cool(key)
  }

  /** Forgets the keys that nobody has contested for long. */
  sweep(nowMillis: number): void {
    if (nowMillis - this.sweptMillis < forgetMillis / 8) return
    this.sweptMillis = nowMillis
    for (const [key, { contestedMillis }] of this.heats)
      if (nowMillis - contestedMillis > forgetMillis) this.heats.delete(key)
  }

  clear(): void {
    this.heats.clear()
  }

  private warm(key: Key, nowMillis: number): void {
    const heat = this.heats.get(key)
    if (heat === undefined) return
    heat.score = Math.min(heat.score + 1, maxScore)
    heat.hasReachedHotScore ||= heat.score >= hotScore
    heat.contestedMillis = nowMillis
  }

  private cool(key: Key): void {
    const heat = this.heats.get(key)
    if (heat !== undefined && --heat.score <= 0) this.heats.delete(key)
  }
}
