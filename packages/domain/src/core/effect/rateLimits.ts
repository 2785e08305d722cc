/**
 * The arithmetic of rate limits for Effect's `RateLimiter`: what happens to the state of a limit when a caller takes
 * tokens. Pure.
 *
 * Times are in milliseconds. Each state has an expiry time. After that the limit is as if it had never been
 * used. The caller loads and stores the state in a transaction, and ensures that `now` is never before the time at
 * which the state was written.
 *
 * A limit hands out *tokens*, and one token is refilled every `refillMillis`.
 */

/** The state to store, and its expiry time. */
export interface Next<S> {
  readonly state: S
  /** `undefined`: as before. */
  readonly untilMillis?: number | undefined
}

/** The state after a step, or none if it did not change, and the result. */
export interface Step<S, A> {
  readonly result: A
  readonly next?: Next<S> | undefined
}

// Fixed windows --------------------------------------------------------------------------------------------------------

export interface Window {
  readonly tokens: number
  readonly endMillis: number
}

export interface WindowRequest {
  readonly tokens: number
  readonly refillMillis: number
  /**
   * The tokens that a window has. `undefined` if the caller waits instead of being refused: every token then extends
   * the window by `refillMillis`.
   */
  readonly limit: number | undefined
}

/** Whether a window still counts. It does so until its end, whichever settings have opened it. */
export const isOpen = (window: { readonly endMillis: number } | undefined, now: number): boolean =>
  window !== undefined && window.endMillis > now

/** Returns the tokens taken in this window, including these, and how long it still lasts. */
export const takeFromWindow = (
  before: Window | undefined,
  now: number,
  request: WindowRequest
): Step<Window, readonly [tokens: number, leftMillis: number]> => {
  const { limit, refillMillis, tokens } = request
  const currentWindow = isOpen(before, now) ? before : undefined
  const { endMillis, tokens: taken } = currentWindow ?? { tokens: 0, endMillis: now }
  const sum = taken + tokens
  if (limit !== undefined && sum > limit) return { result: [sum, endMillis - now] }
  let end = endMillis
  if (limit === undefined) end += refillMillis * tokens
  else if (currentWindow === undefined && tokens > 0) end += refillMillis * limit
  return { result: [sum, end - now], next: { state: { tokens: sum, endMillis: end }, untilMillis: end } }
}

// Token buckets --------------------------------------------------------------------------------------------------------

export interface Bucket {
  /** Negative if callers have borrowed tokens from future refills. */
  readonly tokens: number
  /** When the last token was refilled. */
  readonly refilledMillis: number
}

export interface BucketRequest {
  readonly tokens: number
  readonly limit: number
  readonly refillMillis: number
  /** Whether a request may borrow tokens from future refills. */
  readonly allowOverflow: boolean
}

/**
 * Returns the tokens that are left, and the time since the last refill. If the bucket had too few tokens, the result is
 * negative, and the tokens are taken only with `allowOverflow`.
 */
export const takeFromBucket = (
  before: Bucket | undefined,
  now: number,
  { allowOverflow, limit, refillMillis, tokens }: BucketRequest
): Step<Bucket, readonly [tokens: number, sinceMillis: number]> => {
  const { tokens: storedTokens } = before ?? { tokens: limit }
  const refilledMillis = before?.refilledMillis ?? now
  const refilledTokens = Math.floor((now - refilledMillis) / refillMillis)
  const available = Math.min(limit, storedTokens + refilledTokens)
  const lastRefillMillis = available >= limit ? now : refilledMillis + refilledTokens * refillMillis
  const left = available - tokens
  const tokensAfter = allowOverflow || left >= 0 ? left : available
  return {
    result: [left, Math.max(0, now - lastRefillMillis)],
    next: {
      state: { tokens: tokensAfter, refilledMillis: lastRefillMillis },
      untilMillis: lastRefillMillis + Math.ceil(limit - tokensAfter) * refillMillis
    }
  }
}

// Limits learned from a server -----------------------------------------------------------------------------------------

/**
 * A limit that is learned from a server's responses with the HTTP status 429 (Too Many Requests). After a 429, all
 * callers wait (`cooldown`). Then requests are counted until the next 429 (`learning`). From then on that number is the
 * limit (`learned`). Another 429 starts again.
 *
 * `epoch` is Effect's word, and unrelated to the epoch of a store. It counts the phases, so that a 429 for a request of
 * an earlier phase is ignored.
 */
export type LearnedLimit =
  | { readonly phase: "cooldown"; readonly epoch: number; readonly endMillis: number }
  | { readonly phase: "learning"; readonly epoch: number; readonly startMillis: number; readonly tokens: number }
  | {
      readonly phase: "learned"
      readonly epoch: number
      readonly limit: number
      readonly windowMillis: number
      /** Tokens taken since the last pause, and when they will all be refilled. */
      readonly tokens: number
      readonly endMillis: number
    }

export interface Admission {
  readonly delayMillis: number
  readonly epoch: number
  readonly phase: LearnedLimit["phase"] | "inactive"
}

/** How long a state is kept after its last window, in milliseconds. */
const graceMillis = 60_000

/** Longest pause that a server can ask for, in milliseconds. */
const maxPauseMillis = 3_600_000

/** Returns how long the request has to wait. */
export const delayRequest = (
  before: LearnedLimit | undefined,
  now: number,
  { fallbackMillis, tokens }: { readonly tokens: number; readonly fallbackMillis: number }
): Step<LearnedLimit, Admission> => {
  if (before === undefined) return { result: { delayMillis: 0, epoch: 0, phase: "inactive" } }
  const { epoch, phase } = before
  if (phase === "cooldown") {
    if (before.endMillis > now) return { result: { delayMillis: before.endMillis - now, epoch, phase } }
    const state: LearnedLimit = { phase: "learning", epoch: epoch + 1, startMillis: now, tokens }
    return {
      result: { delayMillis: 0, epoch: epoch + 1, phase: "learning" },
      next: { state, untilMillis: now + fallbackMillis + graceMillis }
    }
  }
  if (phase === "learning") {
    return { result: { delayMillis: 0, epoch, phase }, next: { state: { ...before, tokens: before.tokens + tokens } } }
  }
  const { limit, windowMillis } = before
  const refillMillis = windowMillis / limit
  const isIdle = before.endMillis <= now
  const sum = (isIdle ? 0 : before.tokens) + tokens
  const endMillis = (isIdle ? now : before.endMillis) + refillMillis * tokens
  // Requests wait for the window that their last token belongs to.
  const firstMillis = endMillis - sum * refillMillis
  const delayMillis = Math.max(0, firstMillis + Math.floor((sum - 1) / limit) * windowMillis - now)
  return { result: { delayMillis, epoch, phase }, next: { state: { ...before, tokens: sum, endMillis } } }
}

/** Learns from a 429 whose server asked for a pause. */
export const learnFromRefusal = (
  before: LearnedLimit | undefined,
  now: number,
  feedback: { readonly epoch: number; readonly tokens: number; readonly pauseMillis: number }
): Step<LearnedLimit, void> => {
  const epoch = before?.epoch ?? 0
  if (epoch !== feedback.epoch) return { result: undefined }
  const pauseMillis = boundedPause(feedback.pauseMillis)
  const accepted = before?.phase === "learning" ? before.tokens - feedback.tokens : 0
  if (before?.phase === "learning" && accepted > 0) {
    const windowMillis = boundedPause(now - before.startMillis + pauseMillis)
    const endMillis = before.startMillis + windowMillis
    const state: LearnedLimit = {
      phase: "learned",
      epoch: epoch + 1,
      limit: accepted,
      windowMillis,
      tokens: accepted,
      endMillis
    }
    return { result: undefined, next: { state, untilMillis: now + windowMillis + graceMillis } }
  }
  const endMillis = Math.max(before?.phase === "cooldown" ? before.endMillis : 0, now + pauseMillis)
  return {
    result: undefined,
    next: { state: { phase: "cooldown", epoch, endMillis }, untilMillis: endMillis + graceMillis }
  }
}

const boundedPause = (millis: number): number => (millis > 0 ? Math.min(millis, maxPauseMillis) : 1)
