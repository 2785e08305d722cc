/**
 * Implements `cancelAll` and `retryAll` for a *flow*: a job, the children that it waits for, their children and so on.
 * These may be in other queues. A flow can exceed one commit, so this first finds its jobs, and then changes them in
 * steps.
 *
 * The order of the steps keeps every state between them safe. A cancel reaches a parent before its children, or a
 * parent with `onChildFailure: "continue"` would start. A retry reaches the children first, or their parent would start
 * without their results. After an interruption, a second call finds the same jobs, and does the rest.
 */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../../backend/StoreError.ts"
import type { Range } from "../../../core/commits/Commit.ts"
import { type Key, successor } from "../../../core/keys/Key.ts"
import { encode, encodePart } from "../../../core/keys/KeyCodec.ts"
import { decode } from "../../../core/keys/KeyDecode.ts"
import { jsonOf } from "../../../core/values/JsonValue.ts"
import { inSmallSteps } from "../../../stm/store/StepLimit.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { isDone, JobCells, maxTimedJobs } from "../stored/JobCells.ts"
import { keysAfter, type StoredJob } from "../stored/JobKeys.ts"
import type { ParentLink } from "../stored/JobValue.ts"
import { invalidJobInput, startMillis } from "../stored/newJob.ts"
import * as Flows from "../stored/states/flows.ts"
import { JobStates } from "../stored/states/JobStates.ts"
import { sweepLater } from "../stored/states/sweepLater.ts"
import type { JobRef } from "../types/JobTypes.ts"
import { findJob, type JobQueue } from "./JobQueue.ts"
import { inGroupOrder, type Ranked, rankOf } from "./retryPlans.ts"

/** Fails unless the caller may change jobs in all these queues. */
export type RequireQueues = (names: ReadonlyArray<string>) => Effect.Effect<void, StoreError, any>

/**
 * A job that belongs to the flow, called a *member* in this file. `links` lead to its parents within the flow, so the
 * root has none.
 */
interface Member extends JobRef, Ranked {
  readonly links: Array<ParentLink>
  readonly children: Array<Member>
}

class Flow {
  private readonly queue: JobQueue<any>
  private readonly label: string
  private readonly states = new Map<string, JobStates>()

  constructor(queue: JobQueue<any>, label: string) {
    this.queue = queue
    this.label = label
  }

  private statesOf({ queue }: JobRef): JobStates {
    return this.states.get(queue) ?? this.states.set(queue, new JobStates(queue)).get(queue)!
  }

  private prefetch(tx: TxView, refs: ReadonlyArray<JobRef>): void {
    JobCells.prefetchJobs(
      tx,
      refs.map((ref) => [this.statesOf(ref), ref.id])
    )
  }

  /**
   * Returns the job of a member. The id of a child may belong to another job by now, and a user may have forged the
   * parent's cell. So a child counts only if its own metadata names the parent.
   */
  private jobOf(tx: TxView, member: Pick<Member, "id" | "links" | "queue">): StoredJob | undefined {
    const states = this.statesOf(member)
    const first = states.getJob(tx, member.id)
    if (first === undefined || member.links.length === 0) return first
    const isLinked = ({ metadata: { parents = [], notifiedParents = [] } }: StoredJob) =>
      [...parents, ...notifiedParents].some((link) => member.links.some((other) => Flows.isSameLink(link, other)))
    return [first, states.nextOf(tx, first)].find((job) => job !== undefined && isLinked(job))
  }

  /** Runs one transaction for each batch of the items, in order, and concatenates the results. */
  private inBatches<A, B>(items: ReadonlyArray<A>, run: (tx: TxView, batch: ReadonlyArray<A>) => ReadonlyArray<B>) {
    return Effect.gen({ self: this }, function* () {
      const results: Array<B> = []
      for (let done = 0; done < items.length;) {
        const step = (max: number) =>
          this.queue.base.operation(this.label, (tx) => ({ max, some: run(tx, items.slice(done, done + max)) }))
        const { max, some } = yield* inSmallSteps(maxTimedJobs, step)
        results.push(...some)
        done += max
      }
      return results
    })
  }

  /**
   * Returns the children that have neither completed nor been removed. The parent has a cell for each child, and these
   * are read in pages. When a child ends meanwhile, its cell moves to a higher key, so no child is missed.
   */
  private openChildren(parent: Member) {
    return Effect.gen({ self: this }, function* () {
      const { end, start: prefix } = keysAfter(this.statesOf(parent).children + encodePart(parent.id))
      const open = new Map<number, Pick<Member, "id" | "links" | "queue">>()
      for (let start: Key | undefined = prefix; start !== undefined;) {
        const range: Range = { start, end }
        const cells = yield* inSmallSteps(maxTimedJobs, (limit) =>
          this.queue.base.operation(this.label, (tx) => tx.range({ ...range, limit }))
        )
        for (const { key, value } of cells) {
          // The casts are right, because only `flows.ts` writes these cells.
          const { id, queue, state } = jsonOf(value) as Flows.StoredChild
          const index = decode(key.slice(prefix.length)).at(-1) as number
          if (state !== "completed" && state !== "removed")
            open.set(index, { id, queue, links: [{ queue: parent.queue, id: parent.id, index }] })
        }
        start = cells.length === 0 ? undefined : successor(cells.at(-1)!.key)
      }
      return [...open].toSorted(([a], [b]) => a - b).map(([, child]) => child)
    })
  }

  /**
   * Finds the jobs of the flow whose root has this id, and returns each after all its parents. It leaves out a job that
   * has completed, and does not look at that job's children.
   */
  members(id: string) {
    return Effect.gen({ self: this }, function* () {
      const queue = this.queue
      const job = yield* queue.base.operation(this.label, (tx) => findJob(queue, tx, id))
      if (job?.metadata.schedule !== undefined)
        return yield* invalidJobInput(`The id ${JSON.stringify(id)} belongs to a schedule, not to a flow`)
      if (job === undefined || job.metadata.state === "completed") return []
      const root: Member = { queue: queue.cells.name, id, links: [], children: [] }
      const byName = new Map([[encode([root.queue, id, job.metadata.serial ?? 0]), root]])
      const parents = [root]
      for (const parent of parents) {
        const children = yield* this.inBatches(yield* this.openChildren(parent), (tx, batch) => {
          this.prefetch(tx, batch)
          return batch.flatMap((child) => {
            const job = this.jobOf(tx, child)
            if (job === undefined || job.metadata.state === "completed") return []
            const { children, serial = 0 } = job.metadata
            return [{ ...child, serial, isParent: children !== undefined, ranked: rankOf(job) }]
          })
        })
        for (const { id, isParent, links, queue, ranked, serial } of children) {
          const name = encode([queue, id, serial])
          const child = byName.get(name) ?? { queue, id, links: [], children: [], ...ranked }
          if (child === root) continue
          if (isParent && !byName.has(name)) parents.push(child)
          byName.set(name, child)
          child.links.push(...links)
          parent.children.push(child)
        }
      }
      return parentsFirst(root)
    })
  }

  /** Retries the members that are dead or cancelled, and returns these. */
  retry(members: ReadonlyArray<Member>) {
    return this.change(members, "prefetchStarts", (tx, states, job) => {
      if (job.metadata.state !== "dead" && job.metadata.state !== "cancelled") return false
      states.restart(tx, job, startMillis(tx))
      return true
    })
  }

  /**
   * Cancels the members that are not done, except those that another parent still needs. Returns the cancelled ones.
   */
  cancel(members: ReadonlyArray<Member>) {
    return this.change(members, "prefetchEnds", (tx, states, job, { links }) => {
      if (isDone(job.metadata) || job.metadata.cancel !== undefined) return false
      if (links.length > 0 && this.isNeeded(tx, states, job)) return false
      states.stopAlone(tx, job, "cancelled")
      sweepLater(tx, this.queue.base.store, states.name)
      return true
    })
  }

  /**
   * Whether a job has a parent that still waits for it, for example one outside the flow. Its parents within the flow
   * were cancelled earlier, unless they are still needed themselves.
   */
  private isNeeded(tx: TxView, { name }: JobStates, { id, metadata }: StoredJob): boolean {
    return (metadata.parents ?? []).some((link) => {
      if (!Flows.isPending(tx, link, { queue: name, id })) return false
      const parent = this.statesOf(link).getJob(tx, link.id)?.metadata
      return parent !== undefined && !isDone(parent) && parent.cancel === undefined
    })
  }

  private change(
    members: ReadonlyArray<Member>,
    prefetch: "prefetchEnds" | "prefetchStarts",
    change: (tx: TxView, states: JobStates, job: StoredJob, member: Member) => boolean
  ) {
    return this.inBatches(members, (tx, batch) => {
      this.prefetch(tx, [...batch, ...batch.flatMap(({ links }) => links)])
      for (const ofQueue of Map.groupBy(batch, ({ queue }) => queue).values()) {
        const jobs = ofQueue.flatMap((member) => this.jobOf(tx, member) ?? [])
        this.statesOf(ofQueue[0]!)[prefetch](tx, jobs)
      }
      return batch.filter((member) => {
        const job = this.jobOf(tx, member)
        return job !== undefined && change(tx, this.statesOf(member), job, member)
      })
    })
  }
}

/** Sorts the jobs below `root` so that each comes after all its parents. A job may have several. */
const parentsFirst = (root: Member): ReadonlyArray<Member> => {
  const sorted = [root]
  const seen = new Map<Member, number>()
  for (const { children } of sorted) {
    for (const child of children) {
      seen.set(child, (seen.get(child) ?? 0) + 1)
      if (seen.get(child) === child.links.length) sorted.push(child)
    }
  }
  return sorted
}

/** Sorts the jobs so that each comes after all its children. Groups and the children of a parent keep their order. */
const childrenFirst = (members: ReadonlyArray<Member>): ReadonlyArray<Member> => [
  ...inGroupOrder(members.filter(({ children }) => children.length === 0)),
  ...members.filter(({ children }) => children.length > 0).toReversed()
]

export const changeFlow = Effect.fnUntraced(function* (
  queue: JobQueue<any>,
  isRetry: boolean,
  id: string,
  requireQueues?: RequireQueues
) {
  const flow = new Flow(queue, isRetry ? "retryAll" : "cancelAll")
  const members = yield* flow.members(id)
  if (requireQueues !== undefined) yield* requireQueues([...new Set(members.map((member) => member.queue))])
  const changed = yield* isRetry ? flow.retry(childrenFirst(members)) : flow.cancel(members)
  return { changed: changed.length, examined: members.length }
})
