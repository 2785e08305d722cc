/**
 * Encodes and decodes tickets. A taker that finds no matching tuple waits, and stores a ticket with its template. So
 * other processes know which tuples it waits for.
 */
import type { TxView } from "@weft/domain/unstable"
import { type Key, prefixEnd } from "@weft/domain/core/keys/Key"
import * as KeyDecode from "@weft/domain/core/keys/KeyDecode"
import { ownPrefix } from "@weft/domain/core/sessions/SessionCells"
import { Value } from "@weft/domain/core/values/Value"
import * as Bytes from "@weft/domain/core/values/ValueCodec"
import type { StoreError } from "@weft/domain/StoreError"
import * as Template from "../core/Template.ts"
import { fromData, type TemplateData, toData } from "../core/TemplateData.ts"
import { stampOf } from "./SpaceKeys.ts"

export interface TicketContent {
  /** Session of the taker. */
  readonly sid: string
  /** Identifies the take within its process. */
  readonly nonce: string
  /** Missing if only the taker's process can match the template. */
  readonly template?: TemplateData | undefined
  /** The template as text, for `interests`. */
  readonly shown: ReadonlyArray<unknown>
}

/** Returns the content of a new ticket. */
export const ticketContent = (sid: string, nonce: string, template: ReadonlyArray<unknown>): TicketContent => ({
  sid,
  nonce,
  template: toData(template),
  shown: template.map((field) => {
    const shown = Template.fieldToText(field)
    return shown === undefined ? "undefined" : shown
  })
})

export const toValue = (content: TicketContent): Value =>
  new Value(Bytes.encodeString(JSON.stringify(content, withoutBigInt), 0, Bytes.codecBytes.json))

/** JSON has no bigints. Only the text of a template can contain some. */
const withoutBigInt = (_: string, value: unknown): unknown => (typeof value === "bigint" ? String(value) : value)

const contentsByValue = new WeakMap<Value, TicketContent>()

/** Returns the content of a ticket. Decodes each value once. */
export const fromValue = (value: Value): TicketContent => {
  const decoded = contentsByValue.get(value)
  if (decoded !== undefined) return decoded
  const content = JSON.parse(Bytes.decodeString(value.bytes, Bytes.codecBytes.json)) as TicketContent
  contentsByValue.set(value, content)
  return content
}

/** A waiting take and its position in the queue. Smaller is earlier. */
export interface StampedTicket {
  readonly stamp: number
  readonly content: TicketContent
}

/** Returns the tickets below a key, in the order of their arrival. */
export const ticketsBelow = (tx: TxView, tickets: Key): ReadonlyArray<StampedTicket> =>
  tx
    .range({ start: tickets, end: prefixEnd(tickets) })
    .map(({ key, value }) => ({ key: stampOf(key), content: fromValue(value) }))
    .toSorted((a, b) => (a.key < b.key ? -1 : 1))
    .map(({ key, content }) => {
      const { version } = KeyDecode.decodePart(key, 0).part as { readonly version: number }
      return { stamp: version, content }
    })

/** Why a waiting take fails: a predicate threw, or its process can't read a tuple that may match. */
export type TakeFailure = Template.PredicateFailed | StoreError

/**
 * Finds the compiled template of a ticket. The templates of this process's takes are kept by nonce, and other templates
 * are compiled from the ticket's data. It also collects the failures of this process's takes.
 */
export class Templates {
  private readonly ownTemplates = new Map<string, Template.Compiled>()
  private readonly failures = new Map<string, TakeFailure>()
  private readonly foreignTemplates = new WeakMap<TicketContent, Template.Compiled>()
  private readonly predicates: Template.Predicates
  /** The prefix of the session ids whose tickets this process takes into account. */
  private readonly sessionPrefix: string

  /**
   * `user` is `Capabilities.user`. A process that connects as a user of a server can't read the sessions of other
   * users, and so can't check whether their tickets are still alive. It ignores these tickets, as it ignores those
   * whose template it can't match.
   */
  constructor(predicates: Template.Predicates, user?: string) {
    this.sessionPrefix = ownPrefix(user)
    this.predicates = predicates
  }

  add(nonce: string, compiled: Template.Compiled): void {
    this.ownTemplates.set(nonce, compiled)
  }

  /** Records why a take can't continue. Ignores the takes of other processes. */
  recordFailure(nonce: string, error: TakeFailure): void {
    if (this.ownTemplates.has(nonce)) this.failures.set(nonce, error)
  }

  /** Returns and clears the failures of this process's takes. */
  takeFailures(): ReadonlyArray<readonly [nonce: string, error: TakeFailure]> {
    if (this.failures.size === 0) return []
    const failures = [...this.failures]
    this.failures.clear()
    return failures
  }

  remove(nonce: string): void {
    this.ownTemplates.delete(nonce)
    this.failures.delete(nonce)
  }

  isOwn(nonce: string): boolean {
    return this.ownTemplates.has(nonce)
  }

  get size(): number {
    return this.ownTemplates.size
  }

  /**
   * Returns the template of a ticket. Returns `undefined` if this process must ignore the ticket, because it can't
   * match the template, or because the ticket is another user's.
   */
  templateOf(content: TicketContent): Template.Compiled | undefined {
    if (!content.sid.startsWith(this.sessionPrefix)) return undefined
    const decoded = this.ownTemplates.get(content.nonce) ?? this.foreignTemplates.get(content)
    if (decoded !== undefined || content.template === undefined) return decoded
    try {
      const compiled = Template.compile(fromData(content.template), this.predicates)
      this.foreignTemplates.set(content, compiled)
      return compiled
    } catch (error) {
      // The template is from another version of Weft, or names a predicate that only another version of the application has.
      if (error instanceof RangeError || Template.InvalidField.is(error)) return undefined
      throw error
    }
  }
}
