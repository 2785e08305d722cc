/**
 * Counts the memory that the server uses for one live query of one client.
 *
 * The bytes go to the account of the client's connection (`limits/Memory.ts`): the subscription itself, the newest
 * result, and the text that the client has. A result that would exceed `maxLiveBytes` ends its query.
 */
import { limitExceeded } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import type { Wanted } from "../../protocol/live/liveFrames.ts"
import type { Account, Shared } from "../limits/Memory.ts"
import type { Result, SharedQuery } from "./SharedQuery.ts"

/** The fixed memory of a subscription: its fibers, and an unshared query. */
const subscriptionBytes = 18 * 1024

/** The memory per character of a payload. It is kept several times: as JSON, within the keys of maps, and decoded. */
const bytesPerCharacter = 16

const bytesOf = (result: Result | undefined): number => (result?.bytes ?? 0) + (result?.text?.bytes ?? 0)

export class KeptResult {
  private readonly account: Account
  private readonly ownBytes: number
  /** The newest result of the query, and of its step `authorize`. */
  private readonly newest = new Map<SharedQuery | undefined, Result | undefined>()
  private sent: Shared | undefined

  constructor(account: Account, { payload, tag }: Wanted) {
    this.account = account
    this.ownBytes = subscriptionBytes + bytesPerCharacter * (payload.length + tag.length)
    account.add(this.ownBytes)
  }

  /** Counts the newest result of the query, or returns why the connection may not have it. */
  setNewest(query: SharedQuery): StoreError | undefined {
    const [before, { result }] = [this.newest.get(query), query]
    const { maxLiveBytes } = this.account.memory.limits
    if (this.account.liveBytes + bytesOf(result) - bytesOf(before) > maxLiveBytes) return tooLarge(maxLiveBytes)
    this.newest.set(query, result)
    this.replace(before, result)
    return undefined
  }

  drop(query: SharedQuery | undefined): void {
    this.replace(this.newest.get(query), undefined)
    this.newest.delete(query)
  }

  private replace(before: Result | undefined, after: Result | undefined): void {
    this.account.liveBytes += bytesOf(after) - bytesOf(before)
    this.account.replace(before, after)
    this.account.replace(before?.text, after?.text)
  }

  /**
   * Counts the text that the client has. The server must keep that text to compute the next patch, however slow the
   * client is.
   */
  setSent(text: Shared | undefined): void {
    this.account.replace(this.sent, text)
    this.sent = text
  }

  /** Call it once, after `drop`. */
  release(): void {
    this.setSent(undefined)
    this.account.add(-this.ownBytes)
  }
}

/** The error hides the actual size, which could reveal data that the query has read but does not return. */
const tooLarge = (max: number): StoreError =>
  limitExceeded(
    `With this query, the live results of the connection would take more than ${max} bytes on the server (maxLiveBytes). Only this query has ended. Subscribe to fewer queries, read with a limit, or raise maxLiveBytes`,
    { limit: "maxLiveBytes", max, actual: max + 1 }
  )
