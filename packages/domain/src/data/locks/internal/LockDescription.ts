/**
 * Records the options with which a lock tree or a coordination primitive was made. A server and its clients generate
 * the RPC group of a handle from this description.
 */
import type { Compatible } from "../../../core/locks/ModeRules.ts"
import type { StoreKey } from "../../../stm/engine/StoreKey.ts"
import type { PathSchema, RequestOptions } from "../LockTree.ts"
import { descriptionsOf } from "../../../backend/copies.ts"

/** One coordination primitive, with its options. */
export type Tool = { readonly name: string } & (
  | { readonly kind: "mutex" | "readWriteLock"; readonly request: RequestOptions | undefined }
  | { readonly kind: "semaphore"; readonly permits: number }
  | { readonly kind: "modes"; readonly modes: Readonly<Record<string, Compatible<any>>> }
  | { readonly kind: "latch"; readonly count: number }
  | { readonly kind: "barrier"; readonly parties: number }
  | { readonly kind: "election" }
)

interface StoreOptions {
  readonly store: StoreKey<any>
  readonly maxWaiters?: number | undefined
}

export interface TreeDescription extends StoreOptions {
  readonly kind: "tree"
  readonly name: string
  readonly path?: PathSchema<any> | undefined
}

export interface CoordinationDescription extends StoreOptions {
  readonly kind: "coordination"
  /** The primitive. Absent for the result of `Coordination.make`, which has the functions that make primitives. */
  readonly tool?: Tool | undefined
}

type LockDescription = TreeDescription | CoordinationDescription

const descriptions = /* @__PURE__ */ descriptionsOf<LockDescription>("lock")

/** Records the description of a handle. Returns the handle. */
export const withLockDescription = <A extends object>(handle: A, description: LockDescription): A =>
  descriptions.set(handle, description)

/** Returns the description of a lock tree or a coordination primitive, or `undefined` for anything else. */
export const lockDescriptionOf = (handle: unknown): LockDescription | undefined => descriptions.get(handle)
