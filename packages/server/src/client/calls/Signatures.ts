/**
 * Finds out whether this client and its server have compatible Schemas. During a deploy, they may not.
 *
 * A *member* is one of the things that the server offers, such as a function or a query. Its *signature* describes the
 * Schemas with which the client has declared it (`protocol/calls/signatures.ts`). On each new connection, the client
 * asks the server to compare these with its own. No call waits for that response. Until it has come, each call carries
 * its signature, and the server checks it as part of the call.
 *
 * Collections are checked value by value, so their signatures are not compared in advance. A write carries the digest,
 * and a server with other Schemas asks for the text (`serve/schemas/ClientSchemas.ts`).
 */
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import { hasCode } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { type Signature, signaturesTag } from "../../protocol/calls/signatures.ts"
import type { Servers } from "../Servers.ts"

interface Client {
  readonly ask: (tag: string, payload: unknown) => Effect.Effect<any, StoreError>
  readonly fork: (effect: Effect.Effect<void>) => Fiber.Fiber<unknown, unknown>
}

/**
 * The maximum number of comparisons that one client has in flight. It is low, because after a deploy all browser
 * clients ask together.
 */
const concurrency = 4

export class Signatures {
  /**
   * Whether the client has found that it is incompatible with its server. After a reconnect this keeps its value until
   * the new server has responded, so that a warning in the UI does not flicker.
   */
  isOutdated = false
  onChange = (): void => {}
  /** The client's signatures, by the tag of their member. */
  private readonly ownSignatures = new Map<string, Signature>()
  /** The members whose signature the present server need not see again. */
  private readonly accepted = new Set<string>()
  /** The collections whose signature a server has asked for. The next server probably needs it, too. */
  readonly requested = new Set<string>()
  /** Whether a signature or a call has turned out to be incompatible with the server of the present connection. */
  private hasMismatch = false

  constructor(members: Iterable<{ readonly tag: string; readonly signature: (() => Signature) | undefined }>) {
    for (const { signature, tag } of members) if (signature !== undefined) this.ownSignatures.set(tag, signature())
  }

  /** Returns the signature that a call of a member must carry now. */
  textFor(tag: string): string | undefined {
    return this.accepted.has(tag) ? undefined : this.ownSignatures.get(tag)?.text
  }

  /** Returns what a write to a collection must carry now. Over HTTP, a server remembers no text (`isKept`). */
  digestOrText(tag: string, { digest, text }: Signature, isKept: boolean): string {
    if (!this.requested.has(tag) || this.accepted.has(tag)) return String(digest)
    if (isKept) this.accepted.add(tag)
    return text
  }

  noteMismatch(): void {
    this.hasMismatch = true
    this.publish()
  }

  noteError(error: unknown): void {
    if (hasCode(error, "Outdated") || hasCode(error, "OtherStore")) this.noteMismatch()
  }

  /** Compares on each new connection, until the scope ends. */
  watch({ isConnected, onConnect, onDisconnect, reportsConnections }: Servers, client: Client) {
    let comparing: Fiber.Fiber<unknown, unknown> | undefined
    const restart = () => {
      comparing?.interruptUnsafe()
      this.accepted.clear()
      this.hasMismatch = false
      if (isConnected()) comparing = client.fork(Effect.map(this.compareAll(client), () => this.publish()))
    }
    // A transport of the application does not say when it reconnects, so any call may reach another server. Then
    // nothing is compared in advance, and every call carries its signature.
    if (!reportsConnections) return Effect.void
    for (const listeners of [onConnect, onDisconnect]) listeners.add(restart)
    restart()
    return Effect.addFinalizer(() => Effect.sync(() => [onConnect, onDisconnect].map((each) => each.delete(restart))))
  }

  /**
   * Sends the digests of all signatures, and then the full text of those that differ from the server's. Failures are
   * ignored: a member that is not accepted keeps sending its signature with each call.
   */
  private compareAll({ ask }: Client): Effect.Effect<void> {
    if (this.ownSignatures.size === 0) return Effect.void
    const digests = Array.from(this.ownSignatures, ([tag, { digest }]) => [tag, digest])
    const compare = (tag: string) =>
      Effect.map(ask(`${tag}.compare`, { text: this.textFor(tag) }), (compatibility) => {
        if (compatibility !== "none") this.accepted.add(tag)
        if (compatibility !== "all") this.noteMismatch()
      })
    return Effect.flatMap(ask(`${signaturesTag}.differing`, { digests }), (differing: ReadonlyArray<string>) => {
      for (const tag of this.ownSignatures.keys()) if (!differing.includes(tag)) this.accepted.add(tag)
      return Effect.forEach(differing, (tag) => Effect.ignore(compare(tag)), { concurrency })
    }).pipe(Effect.ignore)
  }

  private publish(): void {
    if (this.isOutdated === this.hasMismatch) return
    this.isOutdated = this.hasMismatch
    this.onChange()
  }
}
