/**
 * The types of what `changes` and `follow` of a collection emit. Each change has the old value, the new value and a
 * version, from which a stream can resume. If the store has discarded some commits, the stream emits a `Gap`. Then read
 * the collection again and continue.
 *
 * `listen` waits until a stream of changes, messages or events has started.
 */
export { listen } from "../stm/waiting/listen.ts"
export type {
  Added,
  Change,
  Deleted,
  Difference,
  Evicted,
  Followed,
  Gap,
  Options,
  Position,
  Snapshot,
  Unreadable,
  UnreadableEntry,
  Updated
} from "../data/collections/base/Changes.ts"
