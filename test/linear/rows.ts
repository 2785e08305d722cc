/** The types of the rows in the cost table (`table.ts`), and the Schemas and functions that count their calls. */
import { Effect, Schema, SchemaGetter, Stream } from "effect"

export type Step = Effect.Effect<unknown, unknown, any>

export const noCounts = () => ({ reads: 0, looks: 0, decodes: 0, calls: 0 })

/** The counts of the operation that is being measured. */
export const counts = noCounts()

/** Counts the calls of a user's function. */
export const counted =
  <Args extends ReadonlyArray<unknown>, A>(f: (...args: Args) => A) =>
  (...args: Args): A => {
    counts.calls++
    return f(...args)
  }

export const key = Schema.Int

const valueOf = (finish: (n: number) => Effect.Effect<number>) =>
  Schema.Int.pipe(
    Schema.decodeTo(Schema.Int, {
      decode: SchemaGetter.transformEffect((n: number) => {
        counts.decodes++
        return finish(n)
      }),
      encode: SchemaGetter.transformEffect(counted(finish))
    })
  )

export const value = valueOf(Effect.succeed)

/** An asynchronous Schema. An operation is suspended for it, and then runs again. */
export const suspendingValue = valueOf((n) => Effect.as(Effect.yieldNow, n))

export type Value = typeof value

/** What one caller works on. The collection has the numbers below `n`. */
export interface Share {
  readonly n: number
  /** The caller's numbers: all of them for a single caller, and otherwise an eighth. */
  readonly own: ReadonlyArray<number>
  /** One of `own`. */
  readonly one: number
}

type Call<H> = (handle: H, share: Share) => Step

/** How the cost grows with the size of the collection and of the arguments. */
type Growth = "constant" | "linear"

export interface Row {
  /** A public name, and then what is special about this row. */
  readonly name: string
  readonly growth: Growth
  readonly fill: (all: ReadonlyArray<number>) => Step
  readonly call: (share: Share) => Step
}

/** Returns a function that makes the rows of an interface or a module. `handle` is filled anew for each of them. */
export const rowsOf =
  <H>(handle: H, fill: (handle: H, all: ReadonlyArray<number>) => Step, variant = "") =>
  (owner: string, calls: { [G in Growth]?: Record<string, Call<H>> }): ReadonlyArray<Row> =>
    (["constant", "linear"] as const).flatMap((growth) =>
      Object.entries(calls[growth] ?? {}).map(([member, call]) => ({
        name: `${owner}.${member} ${variant}`.trim(),
        growth,
        fill: (all) => fill(handle, all),
        call: (share) => call(handle, share)
      }))
    )

export const take = (stream: Stream.Stream<unknown, unknown, any>, count: number): Step =>
  Stream.runDrain(Stream.take(stream, count))
