/**
 * The part of the replicated state that says which commands the log may contain. Each node announces its declaration
 * when it starts. The cluster has adopted one of them, and no node sends a command that needs more.
 *
 * The cluster adopts a wider declaration only when a command needs it, and only if it suits every member. Until then, a
 * node may return to its old release.
 */
import { ProgramTooOld } from "../core/clients/Replica.ts"
import type { NodeId } from "../core/Types.ts"
import { conflicts, type Declaration, successor } from "./Declaration.ts"
import type { Notice } from "./Notice.ts"
import { isSame } from "./Shape.ts"

/** An error names at most so many conflicts. */
const MAX_NAMED_CONFLICTS = 5

/** What a snapshot keeps. */
export interface Saved {
  readonly revision: number
  readonly agreed?: Declaration | undefined
  readonly announced: ReadonlyArray<readonly [NodeId, Declaration]>
}

export class Agreement {
  /** The declaration of this process. */
  readonly own: Declaration
  /** Not set before the first command. */
  agreed: Declaration | undefined = undefined
  /** Whether the cluster has adopted the declaration of this process. */
  isOwnAgreed = false
  announced = new Map<NodeId, Declaration>()
  /** Counts the changes, so that a decision has no effect if a member has meanwhile started with another release. */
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
    if (notice._tag === "Announce") this.announced.set(notice.node, notice.declaration)
    else if (notice.revision !== this.revision) return
    else {
      this.check(notice.declaration)
      this.adopt(notice.declaration)
      this.announced = new Map([...this.announced].filter(([node]) => notice.members.includes(node)))
    }
    this.revision++
  }

  /** Throws if this process can't apply the commands of a declaration as the other nodes do. */
  check(declaration: Declaration | undefined): void {
    const found = declaration === undefined ? [] : conflicts(declaration, this.own)
    if (found.length === 0) return
    throw new ProgramTooOld(
      `the objects of this process do not fit those that its cluster uses: ${found.slice(0, MAX_NAMED_CONFLICTS).join("; ")}. ` +
        `The node has stopped, and its data is intact. Start it with the release of the other members. ` +
        `A new release may add objects, commands, optional fields, literals and members of unions. ` +
        `For any other change, keep the old object or command, and add one with a new name`
    )
  }

  private adopt(declaration: Declaration | undefined): void {
    this.agreed = declaration
    this.isOwnAgreed = isSame(declaration, this.own)
  }

  save(): Saved {
    return { revision: this.revision, agreed: this.agreed, announced: [...this.announced] }
  }

  /** Call `check` first. */
  restore({ agreed, announced, revision }: Saved): void {
    this.adopt(agreed)
    this.announced = new Map(announced)
    this.revision = revision
  }
}
