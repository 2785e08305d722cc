/** The data and the operations that all subjects of `embedded` share. */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import { below, range } from "../support/callers.ts"

/**
 * - `transfer` moves 1 between two random accounts, and `hot transfer` always between the same two.
 * - `get` and `set` use a random user.
 * - `queue` and `tuple` add one item, and take one.
 * - `worker` adds all its jobs, and then a worker with a handler for each caller runs them.
 * - `process` adds one job, and runs one.
 * - `mutex` holds the lock that all callers share, and yields meanwhile. `lock` does so with a free lock.
 */
export type Work =
  | "transfer"
  | "hot transfer"
  | "get"
  | "set"
  | "queue"
  | "tuple"
  | "worker"
  | "process"
  | "mutex"
  | "lock"

/** So many callers together repeat a work `count` times. */
export interface Load {
  readonly work: Work
  readonly callers: number
  readonly count: number
}

/** What a process of a subject does. */
export interface Driver {
  /** Gives each key a user, and an account with a balance of 0. */
  readonly fill: () => Promise<unknown>
  readonly run: (load: Load) => Promise<unknown>
  readonly balances: () => Promise<ReadonlyArray<number>>
  readonly attempts?: () => number
}

export class User extends Schema.Class<User>("User")({
  id: Schema.Int,
  name: Schema.String,
  email: Schema.String,
  tags: Schema.Array(Schema.String),
  isActive: Schema.Boolean.pipe(Schema.withDecodingDefaultKey(Effect.succeed(true)))
}) {}

export interface Transfer {
  readonly from: string
  readonly to: string
}

export const keys = range(1000).map((i) => `user-${1_000_000 + i}`)

/** Made in advance, so that the time of their constructor does not count. */
const users = keys.map(
  (name, id) => new User({ id, name, email: `${name}@example.org`, tags: ["a", "bc"], isActive: true })
)

export const anyKey = (): string => keys[below(keys.length)]!
export const anyUser = (): User => users[below(users.length)]!
export const anyTransfer = (): Transfer => ({ from: anyKey(), to: anyKey() })
export const hotTransfer: Transfer = { from: keys[0]!, to: keys[1]! }

export type Works<Result> = Partial<Record<Work, () => Result>>

/** Runs a load, with a fiber for each caller. */
export const inFibers = <R>(works: Works<Effect.Effect<unknown, unknown, R>>, { callers, count, work }: Load) => {
  let left = count
  const caller = () => Effect.whileLoop({ while: () => left-- > 0, body: works[work]!, step: () => {} })
  return Effect.forEach(range(callers), caller, { concurrency: callers, discard: true })
}
