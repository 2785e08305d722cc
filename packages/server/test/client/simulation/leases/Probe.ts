/**
 * Shows a history what its servers and sessions do, which no public handle tells. No law of leases depends on a label.
 *
 * For each transaction that ends or takes leases, it counts these situations. LABEL is that of the transaction, such
 * as `queue.lease`. `mustOccur` can require any of them.
 *
 * | situation | meaning |
 * |---|---|
 * | `committed: LABEL` | A server has learned that the transaction has committed. |
 * | `FAULT before: LABEL` | A fault of `aimedFaults` has hit when the commit was about to be sent. |
 * | `FAULT after: LABEL` | It has hit when the server had learned of the commit, and had not responded yet. |
 * | `conflict with a server: KIND` | An exchange has lost against a commit of another server. |
 * | `conflict with a local worker: KIND` | It has lost against a commit of a local worker. |
 *
 * A fault also counts for all kinds together, as in `calls cut before: *.lease`, and for all labels, as in
 * `calls cut before a commit`. So `server killed before: B` lies between two commits, if an exchange always commits `A` and then `B`.
 */
import { Effect, Exit } from "effect"
import { Store } from "@weft/domain"
import type { Machine } from "@weft/domain/core/machine/Machine"
import { clientUserOf, prefixes, sidOf } from "@weft/domain/core/sessions/SessionCells"
import type { World } from "../World.ts"
import { type Kind, kinds } from "./api.ts"

export const aimedFaults = ["server killed", "server shut down", "calls cut", "client killed"] as const

export interface Moment {
  readonly server: string
  readonly when: "before" | "after"
  readonly label: string
}

/** A session of a client that has ended. */
export interface SessionEnd {
  readonly user: string
  readonly version: number
}

type Conflict = Parameters<Store["Service"]["engine"]["noteConflict"]>[0]

/** Returns the collection of a transaction that ends or takes leases. One with ends has only the collection's name. */
const kindOf = (label = ""): Kind | undefined =>
  kinds.find((kind) => label === kind || new RegExp(`^${kind}\\.(lease|acknowledge|wait|receive|take)`).test(label))

export class Probe {
  readonly sessionEnds: Array<SessionEnd> = []
  private readonly world: World
  /** The engine that has last changed each key. */
  private readonly writers = new Map<string, string>()
  private readonly roles = new Map<string, "server" | "local worker">()

  constructor(world: World, machine: Machine) {
    this.world = world
    machine.watch(({ changes, id, version }) => {
      for (const { key } of changes) {
        this.writers.set(key, id.client)
        if (!key.startsWith(prefixes.exists) || machine.cell(key) !== undefined) continue
        const user = clientUserOf(sidOf(key, prefixes.exists))
        if (user === undefined) continue
        world.note("session ended", user)
        this.sessionEnds.push({ user, version })
      }
    })
  }

  /** Returns the roles of the other engines that have last changed the keys of a conflict. */
  private rivalsIn({ keys, ranges }: Conflict, own: string): ReadonlySet<string> {
    const isChanged = (key: string) =>
      keys.some((each) => each.key === key) || ranges.some(({ end, start }) => key >= start && key < end)
    const rivals = [...this.writers].filter(([key, writer]) => writer !== own && isChanged(key))
    return new Set(rivals.flatMap(([, writer]) => this.roles.get(writer) ?? []))
  }

  readonly watchLocalWorker = Store.useSync(({ engine }) => void this.roles.set(engine.clientId, "local worker"))

  /** Watches the engine of a server. `at` may inject a fault. */
  watchServer(server: string, at: (moment: Moment) => void) {
    return Store.useSync(({ engine }) => {
      const { committer } = engine
      const [commit, noteLoss] = [committer.commit.bind(committer), engine.noteLoss.bind(engine)]
      this.roles.set(engine.clientId, "server")
      engine.noteLoss = (transaction, conflict) => {
        const kind = kindOf(transaction.label)
        if (kind !== undefined && conflict._tag === "Conflict" && !conflict.local)
          for (const role of this.rivalsIn(conflict, engine.clientId))
            this.world.note(`conflict with a ${role}: ${kind}`)
        noteLoss(transaction, conflict)
      }
      committer.commit = (attempt, exit) => {
        const { transaction } = attempt
        const { label = "" } = transaction
        if (kindOf(label) === undefined || Exit.isFailure(exit) || !transaction.isWriter) return commit(attempt, exit)
        at({ server, when: "before", label })
        return Effect.map(commit(attempt, exit), (isFinal) => {
          if (!isFinal || transaction.committedAt < 0) return isFinal
          this.world.note(`committed: ${label}`)
          at({ server, when: "after", label })
          return isFinal
        })
      }
    })
  }
}
