/** Creates logs and corrupted disks for the repair tests. */
import { encodeConfiguration, normalConfiguration } from "../../../src/core/membership/Configurations.ts"
import { makeEntry } from "../../../src/core/replication/Log.ts"
import { type CorruptedRange, emptyRestored, type Entry, type Restored } from "../../../src/core/Types.ts"
import { command } from "./kit.ts"

const configuration = encodeConfiguration(normalConfiguration({ voters: ["a", "b", "c"] }))

/** The contents restored from a disk that has lost these ranges of these entries. */
export const without = (entries: ReadonlyArray<Entry>, ranges: ReadonlyArray<CorruptedRange>, commit = 1): Restored => {
  const last = entries[entries.length - 1] as Entry
  return {
    ...emptyRestored,
    hardState: { term: last.term, vote: undefined, commit, recoverTo: 0 },
    entries: entries.filter(({ index }) => !ranges.some(({ from, to }) => from <= index && index <= to)),
    corrupted: ranges,
    tail: { index: last.index, term: last.term }
  }
}

export const log = (...terms: ReadonlyArray<number>): ReadonlyArray<Entry> =>
  terms.map((term, i) =>
    i === 0 ? makeEntry(1, term, "configuration", configuration) : command(i + 1, term, `${i + 1}/${term}`)
  )
