/**
 * Notices when the nodes of replicated objects have different states, for example because a command reads a clock.
 *
 * From time to time the leader appends a `Check`. Each node computes the digests of its states at that entry, and appends
 * a `Report`. States are immutable, so it can take its time. A node stops if a majority of the voters has the same
 * declaration as it has, and agrees on other digests. If the digests differ without such a majority, each node warns.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"
import { majority } from "../core/election/Quorum.ts"
import { errorText } from "../core/clients/Replica.ts"
import type { Index, NodeId } from "../core/Types.ts"
import type { RaftNode } from "../RaftNode.ts"
import { publish, whileRunning } from "./declare.ts"
import type { Digesting } from "./digest.ts"
import { type Digests, encodeNotice, type Report } from "./Notice.ts"
import { isSame } from "./Shape.ts"

/** The leader waits so many times as long as its last digest took. So large states cost at most 5 % of the time. */
const PAUSE_FACTOR = 20

interface Round {
  readonly index: Index
  readonly voters: ReadonlyArray<NodeId>
  readonly states: Array<readonly [object: string, Digesting]>
  readonly reports: Map<NodeId, Digests>
  own?: Digests
}

const cure =
  "Make sure that all nodes run the same functions, and that these use nothing but their arguments. " +
  "Then stop the node with the wrong state, call `node.compact` on the leader, and start the node with an empty log"

export class DigestChecks {
  /** Whether a state may have changed since the last check. */
  isDue = false
  /** Set while the nodes differ, and no majority agrees. */
  problem: string | undefined = undefined
  /** Whether this node has stopped because its state is wrong. */
  isWrong = false
  private readonly release: number
  /** The last check. No result of a command depends on it, so it is not in the snapshot. */
  private round: Round | undefined = undefined
  private readonly hasBegun = Latch.makeUnsafe()
  private pauseMillis = 0
  private onReport = (): void => {}

  /** `release`: a hash of the declaration of this process. */
  constructor(release: number) {
    this.release = release
  }

  begin(index: Index, voters: Round["voters"], states: Round["states"]): void {
    this.round = { index, voters, states, reports: new Map() }
    this.isDue = false
    this.hasBegun.openUnsafe()
  }

  add({ digests, index, node, release }: Report): void {
    if (index !== this.round?.index || release !== this.release) return
    this.round.reports.set(node, digests)
    this.onReport()
  }

  /** Takes part in the checks until the node stops. As the leader, it begins one at most every `digestMillis`. */
  run(node: RaftNode, digestMillis: number) {
    return Effect.gen({ self: this }, function* () {
      const context = yield* Effect.context<never>()
      const warn = (text: string) =>
        void Effect.runForkWith(context)(Effect.logError(`raft node "${node.id}": ${text}`))
      this.onReport = () => this.compare(node, warn, false)
      const lead = Effect.suspend(() => {
        // A node that is down sends no report, so those that have come must do.
        this.compare(node, warn, true)
        const { configuration, role } = node.driver.raft
        if (role !== "leader" || !this.isDue || this.round?.states.length) return Effect.void
        return Effect.ignore(node.propose(encodeNotice({ _tag: "Check", voters: configuration.configuration.voters })))
      })
      const pause = Effect.suspend(() => Effect.sleep(Math.max(digestMillis, this.pauseMillis)))
      yield* whileRunning(node, Effect.forever(Effect.andThen(pause, lead)))
      const report = Effect.catchDefect(this.report(node), (defect) =>
        Effect.sync(() => warn(`it can't compare its state, which may not fit its Schema: ${errorText(defect)}`))
      )
      yield* whileRunning(node, Effect.forever(Effect.andThen(this.hasBegun.await, report)))
    })
  }

  private report(node: RaftNode): Effect.Effect<void> {
    return Effect.gen({ self: this }, function* () {
      this.hasBegun.closeUnsafe()
      const round = this.round!
      const began = yield* Clock.monotonicTimeNanos
      const digests: Array<readonly [string, number]> = []
      try {
        for (const [object, steps] of round.states) {
          let step = steps.next()
          for (; step.done !== true; step = steps.next()) yield* Effect.yieldNow
          digests.push([object, step.value])
        }
      } finally {
        round.states.length = 0
      }
      this.pauseMillis = (PAUSE_FACTOR * Number((yield* Clock.monotonicTimeNanos) - began)) / 1e6
      round.own = Object.fromEntries(digests)
      this.onReport()
      yield* publish(node, {
        _tag: "Report",
        node: node.id,
        index: round.index,
        release: this.release,
        digests: round.own
      })
    })
  }

  /** Draws the conclusions from the reports so far. `isFinal`: no more are expected. */
  private compare({ driver, id }: RaftNode, warn: (text: string) => void, isFinal: boolean): void {
    const { round } = this
    if (round?.own === undefined || driver.ended) return
    const { index, own, voters } = round
    // The log may have a report of this node from before a restart, when it had other code.
    const reports = [...new Map(round.reports).set(id, own)].filter(([node]) => voters.includes(node))
    const others = reports.filter(([, digests]) => !isSame(digests, own))
    const objects = Object.keys(own).filter((name) => others.some(([, digests]) => digests[name] !== own[name]))
    const differs = `its state of ${objects.join(", ")} differs from that of ${others
      .map(([node]) => node)
      .toSorted()
      .join(", ")}`
    const winner = reports.find(
      ([, digests]) => reports.filter(([, other]) => isSame(other, digests)).length >= majority(voters.length)
    )
    if (winner !== undefined && !isSame(winner[1], own)) {
      this.isWrong = true
      return driver.fail(
        new Error(`${differs} at log entry ${index}, and the majority agrees. It answers no more. ${cure}`)
      )
    }
    if (winner === undefined && !isFinal && reports.length < voters.length) return
    const problem =
      winner === undefined && others.length > 0
        ? `${differs}, and no majority agrees. The nodes go on, and may give different answers. ${cure}`
        : undefined
    if (problem !== undefined && problem !== this.problem) warn(problem)
    this.problem = problem
  }
}
