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
const hotScore = 3
const maxScore = 16

/** A key is still contested if another process has changed it within the time of so many turns that write it. */
const recentTurns = 2

/** What a turn takes from the scores if no other process has changed any of its keys. */
const loneTurnCost = 4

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
  /** The commits that have read the key, and the share of them that have changed it. The first loser counts as one. */
  writers: number
  writeShare: number
  /** The monotonic time of the last sign of contention. */
  contestedMillis: number
  /** The version of the process's last commit that has read the key. */
  ownVersion: Version
}

export interface LastChange {
  readonly key: Key
  readonly version: Version
  /** How long ago it was, in multiples of the time of one turn. */
  readonly ageInTurns: number
}

/** Weft's own cells, and the named parts of collections, have their own ways to share work, as the takers of jobs do. */
export const mayBeHot = (key: Key): boolean => !isSystemKey(key) && prefixOf(key).length === key.indexOf("\0") + 1

export const isChanged = ({ kind }: JournalEntry): boolean => kind !== WriteKind.none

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
      this.heats.set(key, {
        score: 0,
        hasReachedHotScore: false,
        writers: 1,
        writeShare: 1,
        contestedMillis: 0,
        ownVersion: -1
      })
    this.warm(key, nowMillis)
  }

  /** Notes that an attempt has committed at `version`, after it has read a key. `isWin`: it has risked a loss. */
  noteCommit(key: Key, commit: { version: Version; isWritten: boolean; isWin: boolean }): void {
    const heat = this.heats.get(key)
    if (heat === undefined) return
    heat.writeShare += (Number(commit.isWritten) - heat.writeShare) / Math.min(++heat.writers, shareWindow)
    heat.ownVersion = commit.version
    if (commit.isWin) this.cool(key)
  }

  /**
   * Notes the last changes of the keys of a turn that begins. `members` has the keys of each transaction in it. If half of these
   * would have lost, no key cools: the writers of a process would otherwise fall out of step, and share fewer batches.
   */
  noteTurn(changes: ReadonlyArray<LastChange>, members: ReadonlyArray<ReadonlyArray<Key>>, nowMillis: number): void {
    const foreign = changes.filter(({ key, version }) => version > (this.heats.get(key)?.ownVersion ?? -1))
    const isRecent = ({ ageInTurns, key }: LastChange) =>
      ageInTurns * (this.heats.get(key)?.writeShare ?? 1) <= recentTurns
    const contested = new Set(foreign.filter(isRecent).map(({ key }) => key))
    const losers = members.filter((keys) => keys.some((key) => contested.has(key))).length
    for (const { key } of changes) {
      if (contested.has(key)) this.warm(key, nowMillis)
      else if (2 * losers < members.length) this.cool(key, foreign.length === 0 ? loneTurnCost : 1)
    }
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

  private cool(key: Key, amount = 1): void {
    const heat = this.heats.get(key)
    if (heat !== undefined && (heat.score -= amount) <= 0) this.heats.delete(key)
  }
}
