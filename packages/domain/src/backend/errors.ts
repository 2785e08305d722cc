/**
 * One constructor for each reason of `StoreError`. Each takes the message, and then the other fields of its reason.
 *
 * The predicates at the end classify errors, so that all modules classify them alike.
 *
 * A message says what happened and to which key, what that means for the data, and what to do next.
 */
import * as Reasons from "./StoreError.ts"

export const storeError = (reason: Reasons.Reason): Reasons.StoreError => new Reasons.StoreError({ reason })

type Details<Reason> = Omit<Reason, "message">

const constructorOf =
  <Fields extends { readonly message: string }>(Reason: new (fields: Fields) => Reasons.Reason) =>
  (message: string, ...[details]: {} extends Details<Fields> ? [Details<Fields>?] : [Details<Fields>]) =>
    storeError(new Reason({ message, ...details } as Fields))

export const unavailable = /* @__PURE__ */ constructorOf(Reasons.Unavailable)
export const closed = /* @__PURE__ */ constructorOf(Reasons.Closed)
export const overloaded = /* @__PURE__ */ constructorOf(Reasons.Overloaded)
export const commitUnknown = /* @__PURE__ */ constructorOf(Reasons.CommitUnknown)
export const denied = /* @__PURE__ */ constructorOf(Reasons.Denied)
export const unauthenticated = /* @__PURE__ */ constructorOf(Reasons.Unauthenticated)
export const limitExceeded = /* @__PURE__ */ constructorOf(Reasons.LimitExceeded)
export const invalidInput = /* @__PURE__ */ constructorOf(Reasons.InvalidInput)
export const undecodable = /* @__PURE__ */ constructorOf(Reasons.Undecodable)
export const corrupt = /* @__PURE__ */ constructorOf(Reasons.Corrupt)
export const schemaMismatch = /* @__PURE__ */ constructorOf(Reasons.SchemaMismatch)
export const notUnique = /* @__PURE__ */ constructorOf(Reasons.NotUnique)
export const unsupportedEffect = /* @__PURE__ */ constructorOf(Reasons.UnsupportedEffect)

/** The error of a call after the store was closed. */
export const closedError = (): Reasons.StoreError =>
  closed(
    "The store was closed while this process was still using it. Nothing was written. Keep its Layer open until all fibers have ended."
  )

/** The version of Effect that Weft is tested with. A test compares it with each `package.json`. */
export const effectVersion: string = "4.2.3"

/** The error if Effect has changed an internal that Weft depends on. `what` is what Weft then can't do. */
export const unknownEffect = (what: string): Reasons.StoreError =>
  unsupportedEffect(
    `With the installed version of Effect, Weft can't ${what}. Nothing was written. Install effect ${effectVersion}, or a Weft that supports your version.`
  )

type CodeOf<Reason> = "code" extends keyof Reason ? NonNullable<Reason["code"]> : never

/** No two reasons share a code. */
type Code = { [R in Reasons.Reason as R["_tag"]]: CodeOf<R> }[Reasons.Reason["_tag"]]

/** Whether a value is a `StoreError` whose reason has this code. */
export const hasCode = (error: unknown, code: Code): boolean =>
  Reasons.StoreError.is(error) && "code" in error.reason && error.reason.code === code

/** Whether a value is the final error for a tenant that was removed, or never created. */
export const isNoSuchTenant = (error: unknown): boolean => hasCode(error, "NoSuchTenant")

/** Whether a value is a `StoreError` that may be temporary. */
export const isOutage = (error: unknown): boolean => Reasons.StoreError.is(error) && error.isOutage

/** Whether a call was refused as `Overloaded` by this limit. */
export const isRefusedBy = (error: unknown, limit: "maxCalls" | "maxSubscriptions" | "maxWaiters"): boolean =>
  Reasons.StoreError.is(error) && error.reason._tag === "Overloaded" && error.reason.limit === limit

/**
 * Whether a wait continues after this error. It does if the error is retryable, unless that would hide a defect of a
 * server, or defeat a limit on attempts or waiters. A lost lease never comes back, so a transaction with its `done`
 * would run forever.
 */
export const isTransient = (error: unknown): boolean =>
  Reasons.StoreError.is(error) &&
  error.isRetryable &&
  !(
    hasCode(error, "ServerFault") ||
    hasCode(error, "Contended") ||
    hasCode(error, "LeaseLost") ||
    isRefusedBy(error, "maxWaiters")
  )

/** Whether the store has failed, and not this call. Any other call would have failed, too. */
export const isStoreFailure = (error: Reasons.StoreError): boolean => error.isOutage || error.reason._tag === "Closed"

/** Whether the caller lacks a permission or a login. */
export const isDenial = (error: unknown): boolean =>
  Reasons.StoreError.is(error) && (error.reason._tag === "Denied" || error.reason._tag === "Unauthenticated")

/** Whether the store no longer serves this process, however often it asks. Then nothing can wait for a change. */
export const endsWaits = (error: Reasons.StoreError): boolean => error.reason._tag === "Closed" || isDenial(error)

/** Whether a smaller request may succeed. */
export const isTooLarge = ({ reason }: Reasons.StoreError): boolean => reason._tag === "LimitExceeded"

/** How a message says that work waits for a newer release (`newerWork.ts`). `weft problems` looks for these words. */
export const onlyNewerKnows = "that only a newer Schema knows"
