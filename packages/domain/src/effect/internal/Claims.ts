/**
 * Remembers which cluster messages this process has delivered to its entities, so that it does not deliver them twice.
 * This is only in memory: other processes read only the messages of their own shards.
 */
import type { EntityAddress } from "effect/cluster/EntityAddress"

/**
 * How long a message is not handed out again, in milliseconds. Normally its request is answered or requeued by then.
 * This is for a message that was lost between the store and its entity.
 */
const claimMillis = 60_000

interface MessageTarget {
  readonly shard: string
  readonly entityType: string
  readonly entityId: string
}

export class Claims {
  readonly #claims = new Map<string, MessageTarget & { readonly sinceMillis: number }>()
  #sweptMillis = 0

  has(messageId: string, now: number): boolean {
    const claim = this.#claims.get(messageId)
    // The clock may have been set back.
    return claim !== undefined && Math.abs(now - claim.sinceMillis) < claimMillis
  }

  add(messageId: string, now: number, { entityId, entityType, shard }: MessageTarget): void {
    if (Math.abs(now - this.#sweptMillis) >= claimMillis) {
      this.#sweptMillis = now
      for (const id of this.#claims.keys()) if (!this.has(id, now)) this.#claims.delete(id)
    }
    this.#claims.set(messageId, { shard, entityType, entityId, sinceMillis: now })
  }

  delete(messageId: string): void {
    this.#claims.delete(messageId)
  }

  deleteShards(shards: ReadonlyArray<string>): void {
    const all = new Set(shards)
    for (const [id, { shard }] of this.#claims) if (all.has(shard)) this.#claims.delete(id)
  }

  deleteEntities(addresses: ReadonlyArray<EntityAddress>): void {
    const all = new Set(addresses.map(entityKey))
    for (const [id, target] of this.#claims) if (all.has(entityKey(target))) this.#claims.delete(id)
  }
}

/** One text for an entity. */
export const entityKey = ({ entityId, entityType }: Pick<MessageTarget, "entityType" | "entityId">): string =>
  JSON.stringify([entityType, entityId])
