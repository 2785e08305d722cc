/**
 * A set of waits (steps, sleeps, signals, races, children and queued items) that `WeftWorkflow.patched` searches by the
 * names that the workflow's code has given them (`givenNames.ts`).
 *
 * The label of a child or a queued item has only a hash of its idempotency key. So a search hashes the key for each
 * workflow or queue that the set knows.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as Activity from "effect/workflow/Activity"
import * as Workflow from "effect/workflow/Workflow"
import { prefixes, splitLabel } from "./entries.ts"
import { givenNamesOf, partsOf, waitNameOf, withPlainName } from "./givenNames.ts"

/** Returns the id that Effect gives to a child of this workflow, or to an item of this queue. */
const idOf = (kind: string, group: string, key: string) =>
  kind === "item"
    ? Activity.idempotencyKey(`${prefixes.item}${group}/${key}`)
    : Workflow.make(group, { payload: Schema.Struct({}), idempotencyKey: () => key }).executionId({})

export class WaitNames {
  /** Each wait of each run is added, and few runs search. So the first search works out the names. */
  private readonly unindexed: Array<string>
  private readonly names = new Set<string>()
  /** The workflows of the children, and the queues of the items. */
  private readonly groups = new Map<string, Set<string>>()

  constructor(labels: Iterable<string> = []) {
    this.unindexed = [...labels]
  }

  add(label: string): void {
    this.unindexed.push(label)
  }

  private updateIndex(): void {
    if (this.unindexed.length > 0) for (const label of this.unindexed.splice(0)) this.index(label)
  }

  private index(label: string): void {
    const [kind, name] = partsOf(label)
    let spellings = givenNamesOf(label)
    if (kind === "child" || kind === "item") {
      const group = spellings[0]!
      this.groups.set(kind, (this.groups.get(kind) ?? new Set<string>()).add(group))
      spellings = [...withPlainName(name), name.slice(group.length + 1)]
    }
    for (const each of spellings) this.names.add(`${kind} ${each}`)
  }

  hasLabel(label: string): boolean {
    this.updateIndex()
    return this.names.has(waitNameOf(label))
  }

  /** Like `hasAny`, but hashes no key. Any child of the set matches a child, and any item an item. */
  mayHaveAny(waitNames: ReadonlyArray<string>): boolean {
    this.updateIndex()
    return waitNames.some((name) => this.names.has(name) || this.groups.has(splitLabel(name)[0]))
  }

  /**
   * Whether the set has any of these wait names. A child or an item is named by `KEY`, by `GROUP/KEY` (the group is its
   * workflow or queue), or by its id.
   */
  hasAny(waitNames: ReadonlyArray<string>) {
    return Effect.gen({ self: this }, function* () {
      this.updateIndex()
      if (waitNames.some((name) => this.names.has(name))) return true
      for (const [kind, name] of waitNames.map(splitLabel))
        for (const group of this.groups.get(kind) ?? []) {
          const keys = name.startsWith(`${group}/`) ? [name, name.slice(group.length + 1)] : [name]
          for (const key of keys) if (yield* this.hasKey(kind, group, key)) return true
        }
      return false
    })
  }

  /**
   * If this wait name is the bare key of a child or an item in the set, returns that child's workflow or that item's
   * queue.
   */
  groupOf(waitName: string) {
    const [kind, key] = splitLabel(waitName)
    this.updateIndex()
    return Effect.findFirst(this.groups.get(kind) ?? [], (group) => this.hasKey(kind, group, key))
  }

  private hasKey(kind: string, group: string, key: string) {
    return Effect.map(idOf(kind, group, key), (id) => {
      this.updateIndex()
      return this.names.has(`${kind} ${group}/${id}`)
    })
  }
}
