/**
 * Distributes the work. Batches of files and their results are tuples in a tuple space. A worker leases a batch, so the
 * batch returns if the worker dies. While it reads the files it holds read locks on their paths. Moving a directory
 * needs a write lock.
 */
import * as Schema from "effect/Schema"
import * as Lock from "@weft/domain/Lock"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import type { Listed } from "./Corpus.ts"

/** How often a batch may fail before its files are reported as the cause. Ten crashes have the same effect. */
export const MAX_DELIVERIES = 21

/** Maximum files per batch. Each batch costs one take and one lock. */
export const MAX_BATCH_FILES = 8

/** Maximum bytes per batch, except for a single larger file. */
const MAX_BATCH_BYTES = 256 * 1024

/** How long a session lives after the last heartbeat of its process. Must be the same in all processes of a store. */
export const LEASE = "10 seconds"

const Batch = Schema.Tuple([Schema.Literal("hand"), Schema.String, Schema.Array(Schema.String)])
const Done = Schema.Tuple([Schema.Literal("done"), Schema.String, Schema.Int, Schema.Int, Schema.Int, Schema.Int])

/**
 * Contains `["hand", run, paths]` for each batch, and `["done", run, files, words, deliveries, pid]` for each result. These
 * names are stored, so they must not change.
 */
export const space = StoreTupleSpace.make("hands", {
  tuple: Schema.Union([Batch, Done]),
  maxDeliveries: MAX_DELIVERIES,
  redeliverAfter: 0
})

/** Locks on the paths of the texts. */
export const tree = Lock.make("texts")

/** Ensures that only one run at a time distributes work. */
export const runLock = Lock.make("office")

/** Groups neighbouring files into batches. The largest batches come first, so that no large one is left at the end. */
export const cut = (files: ReadonlyArray<Pick<Listed, "path" | "bytes">>, maxFiles = MAX_BATCH_FILES) => {
  const batches: Array<{ readonly paths: Array<string>; bytes: number }> = []
  let open: (typeof batches)[number] | undefined
  for (const { bytes, path } of files) {
    if (open === undefined || open.paths.length >= maxFiles || open.bytes + bytes > MAX_BATCH_BYTES) {
      open = { paths: [], bytes: 0 }
      batches.push(open)
    }
    open.paths.push(path)
    open.bytes += bytes
  }
  const heaviestFirst = batches.toSorted((a, b) => b.bytes - a.bytes)
  return heaviestFirst.map(({ paths }): ReadonlyArray<string> => paths)
}
