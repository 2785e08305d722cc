/**
 * The types of the tuples that the tests use, and the service with which workers find their tuple space. Does not
 * import vitest, because workers load this file.
 */
import { Context, Schema } from "effect"
import type * as TupleSpace from "../../../src/TupleSpace.ts"
import * as Worker from "../../../src/Worker.ts"

export class ValueError extends Schema.TaggedError<ValueError>()("ValueError", { value: Schema.Int }) {}

export const predicates = {
  isEven: (n: number) => n % 2 === 0,
  throws: (_: number): boolean => {
    throw new Error("no idea")
  }
}

/** The suite's tuples, whose numbers are stored by `Int`. */
export const tupleWith = (Int: Schema.Codec<number, unknown>) =>
  Schema.Union([
    Schema.Tuple([Schema.Literal("job"), Int, Schema.String]),
    Schema.Tuple([Schema.Literal("done"), Int]),
    Schema.Tuple([Schema.Literal("lost"), Int, Schema.Struct({ reason: Schema.String })]),
    Schema.Tuple([Schema.Literal("sum"), Int]),
    Schema.Tuple([Schema.Union([Int, Schema.String]), Schema.Union([Int, Schema.String])]),
    Schema.Tuple([Schema.Literal("four"), Int, Int, Int, Int]),
    Worker.failures([ValueError])
  ])

export const tuple = tupleWith(Schema.Int)
export type SuiteSpace = TupleSpace.TupleSpace<(typeof tuple)["Type"], typeof predicates>

/** The space of the suite's workers. */
export class WorkerSpace extends Context.Service<WorkerSpace, SuiteSpace>()("@weft/tuplespace/testing/WorkerSpace") {}
