/**
 * The types of the rows in `collections.ts` and `coordination.ts`. A row describes one public operation, which
 * `law.test.ts` runs inside a transaction.
 */
import { Effect, Stream } from "effect"

export type Step = Effect.Effect<unknown, unknown, any>

export interface Subject<H> {
  /** Runs outside of transactions. */
  readonly open: Effect.Effect<H, unknown, any>
  /** Writes what the operations need. An operation that joins must see it before it is committed. */
  readonly fill?: (handle: H) => Step
  /** Set if the operations see what `fill` has written only after its commit. */
  readonly seesOnlyCommits?: boolean
  /** Reads what the operations may change. */
  readonly read?: (handle: H) => Step
}

/** An operation that `waits` joins, too. It waits until `fill` has run. */
type Kind = "joins" | "waits" | "isRefused"

export interface Row extends Required<Subject<any>> {
  readonly name: string
  readonly kind: Kind
  readonly call: (handle: any) => Step
}

type Calls<H> = Record<string, (handle: H) => Step | Stream.Stream<unknown, unknown, any>>

/** Makes the rows of an interface or a module. The call of a stream returns its first element. */
export const rowsOf = <H>(owner: string, subject: Subject<H>, calls: { [K in Kind]?: Calls<H> }): ReadonlyArray<Row> =>
  (["joins", "waits", "isRefused"] as const).flatMap((kind) =>
    Object.entries(calls[kind] ?? {}).map(([member, make]) => ({
      fill: () => Effect.void,
      read: () => Effect.void,
      seesOnlyCommits: false,
      ...subject,
      name: `${owner}.${member}`,
      kind,
      call: (handle: H) => {
        const made = make(handle)
        return Effect.isEffect(made) ? made : Stream.runHead(made as Stream.Stream<unknown, unknown, any>)
      }
    }))
  )

export const subject = <H>(handle: H, fill: (handle: H) => Step, read: (handle: H) => Step): Subject<H> => ({
  open: Effect.succeed(handle),
  fill,
  read
})
