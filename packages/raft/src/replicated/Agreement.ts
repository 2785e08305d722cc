/**
 * The part of the replicated state that says which commands the log may contain. It keeps a rolling upgrade safe: a
 * node with a new release must not send a command that an older node can't apply.
 *
 * A *declaration* describes the objects of one release, with the Schemas of their states and commands
 * (`Declaration.ts`). A *notice* is a log entry that Weft itself writes. Each node announces its declaration in a
 * notice when it starts. The cluster has adopted one declaration, and no node sends a command that needs more.
 *
 * The cluster adopts a wider declaration (with more objects, commands or fields) only when a command needs it, and only
 * if every member is compatible with it. Until then, a node may return to its old release.
 *
 * A node needs only the objects that have had commands. If it announces that it lacks an unused object, that object is
 * removed from the cluster's declaration. So the log can't get a command for it, which would stop that node.
 */
import { randomUUID } from "node:crypto"
import * as Record from "effect/Record"
import { ProgramTooOld } from "../core/clients/Replica.ts"
import type { NodeId } from "../core/Types.ts"
import { conflicts, type Declaration, successor } from "./Declaration.ts"
import type { Notice } from "./Notice.ts"
import { isSame } from "./Shape.ts"

/** An error lists at most this many conflicts. */
const MAX_NAMED_CONFLICTS = 5

/** What a snapshot keeps. */
export interface Saved {
  readonly revision: number
  readonly agreed?: Declaration | undefined
  readonly announced: ReadonlyArray<readonly [NodeId, Declaration]>
  readonly used: ReadonlyArray<string>
}

/** Returns a declaration without the unused objects that a member lacks. */
const withoutUnneeded = (declaration: Declaration, member: Declaration, used: ReadonlySet<string>): Declaration => ({
  ...declaration,
  objects: Record.filter(declaration.objects, (_, object) => used.has(object) || Object.hasOwn(member.objects, object))
})

export class Agreement {
  /** The declaration of this process. */
  readonly own: Declaration
  /**
   * A random id of this process. It distinguishes this process's announcements from those of earlier processes of the
   * same node.
   */
  readonly run = randomUUID()
  /**
   * The objects to which a command has been applied since they were added or dropped. The others have their initial
   * state.
   */
  used = new Set<string>()
  /** The declaration that the cluster has adopted. Not set before the first command. */
  agreed: Declaration | undefined = undefined
  /** Whether the cluster has adopted the declaration of this process. */
  isOwnAgreed = false
  /** The last declaration that each node has announced. */
  announced = new Map<NodeId, Declaration>()
  /**
   * Counts the changes. An `Adopt` notice names the revision that its sender has seen. So it has no effect if a member
   * has meanwhile started with another release.
   */
  private revision = 0

  constructor(own: Declaration) {
    this.own = own
  }

  /** Whether the log says that this node has the declaration of this process. */
  isAnnounced(node: NodeId): boolean {
    return isSame(this.announced.get(node), this.own)
  }

  /** Returns the notice that widens the declaration of the cluster, or `undefined` if its members don't allow that. */
  proposal(members: ReadonlyArray<NodeId>): Notice | undefined {
    const declarations = members.map((member) => this.announced.get(member))
    const declaration = successor(this.agreed, declarations)
    return declaration && { _tag: "Adopt", revision: this.revision, members, declaration }
  }

  apply(notice: Extract<Notice, { readonly _tag: "Announce" | "Adopt" }>): void {
    if (notice._tag === "Announce") {
      this.announced.set(notice.node, notice.declaration)
      this.adopt(this.agreed && withoutUnneeded(this.agreed, notice.declaration, this.used))
    } else if (notice.revision !== this.revision) return
    else {
      this.check(notice.declaration)
      this.adopt(notice.declaration)
      this.announced = new Map([...this.announced].filter(([node]) => notice.members.includes(node)))
    }
    this.revision++
  }

  /** Throws if this process can't apply the commands of a declaration as the other nodes do. */
  check(declaration: Declaration | undefined, used: ReadonlySet<string> = this.used): void {
    const found = declaration === undefined ? [] : conflicts(withoutUnneeded(declaration, this.own, used), this.own)
    if (found.length === 0) return
    const named = found.slice(0, MAX_NAMED_CONFLICTS)
    throw new ProgramTooOld(
      `the objects of this process are incompatible with those that its cluster uses: ${named.map(({ what }) => what).join("; ")}. ` +
        `The node has stopped, and its data is intact. Start it with the release of the other members. ` +
        [...new Set(named.map(({ advice }) => advice))].join(". ")
    )
  }

  private adopt(declaration: Declaration | undefined): void {
    this.agreed = declaration
    this.isOwnAgreed = isSame(declaration, this.own)
  }

  save(): Saved {
    return { revision: this.revision, agreed: this.agreed, announced: [...this.announced], used: [...this.used] }
  }

  /** Call `check` first. */
  restore({ agreed, announced, revision, used }: Saved): void {
    this.used = new Set(used)
    this.adopt(agreed)
    this.announced = new Map(announced)
    this.revision = revision
  }
}
