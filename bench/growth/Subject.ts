/** The types of the table in `table.ts`. */
import type * as Effect from "effect/Effect"
import type * as Layer from "effect/Layer"
import type { Store } from "@weft/domain/Store"

export type Step = Effect.Effect<unknown, unknown, any>

export interface Input {
  /** The size of the subject: `fill` gets the numbers below it. */
  readonly n: number
  readonly all: ReadonlyArray<number>
  /** One of `all`, another in each repetition of a call. */
  readonly one: number
  /** A number that is not in `all`, another in each repetition of a call. */
  readonly fresh: number
  /** A path that the rows of a subject may write and read. */
  readonly file: string
  /** The URL of a server of the store. */
  readonly server: string
}

/** A call of the handles, and the arguments of `weft` that do the same. `$one` is the field of `Input`, and so on. */
export type Row<Api> = readonly [call: ((api: Api, input: Input) => Step) | undefined, command?: string]

export interface Subject<Api = any> {
  readonly name: string
  /** The usual size. */
  readonly size: number
  /** The handles, which a server also offers to its client. Without them, the subject has no typed client. */
  readonly api?: Api
  /** The services that the rows need beside the store. */
  readonly layer?: Layer.Layer<never, never, Store>
  /** Leases and locks that it takes are held until the last row has run. */
  readonly fill: (api: Api, input: Input) => Step
  /** The store removes what `fill` leaves. So `fill` runs right before each job, and is not measured. */
  readonly expires?: boolean
  /** Their cost must not depend on the size. Each is repeated. */
  readonly calls?: Readonly<Record<string, Row<Api>>>
  /** Their cost may grow with the size. Each runs once, in this order, after the calls. */
  readonly jobs?: Readonly<Record<string, Row<Api>>>
}

/** Infers the type of the handles. */
export const subject = <Api>(given: Subject<Api>): Subject => given
