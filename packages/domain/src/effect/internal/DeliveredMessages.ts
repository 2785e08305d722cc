/**
 * Remembers which cluster messages this process has delivered to its entities, so that it does not deliver them twice.
 * This is only in memory: other processes read only the messages of their own shards.
 */
import type { EntityAddress } from "effect/cluster/EntityAddress"

/**
 * How long a message is not handed out again, in milliseconds. Normally its request has a reply or is requeued by then.
 * This is for a message that was lost between the store and its entity.
 */
const redeliverMillis = 60_000

interface MessageTarget {
  readonly shard: string
  readonly entityType: string
  readonly entityId: string
}

export class DeliveredMessages {
  private readonly delivered = new Map<string, MessageTarget & { readonly sinceMillis: number }>()
  private sweptMillis = 0

  has(messageId: string, now: number): boolean {
    const delivery = this.delivered.get(messageId)
    // The clock may have been set back.
    return delivery !== undefined && Math.abs(now - delivery.sinceMillis) < redeliverMillis
  }

  add(messageId: string, now: number, { entityId, entityType, shard }: MessageTarget): void {
    if (Math.abs(now - this.sweptMillis) >= redeliverMillis) {
      this.sweptMillis = now
      for (const id of this.delivered.keys()) if (!this.has(id, now)) this.delivered.delete(id)
    }
    this.delivered.set(messageId, { shard, entityType, entityId, sinceMillis: now })
  }

  delete(messageId: string): void {
    this.delivered.delete(messageId)
  }

  deleteShards(shards: ReadonlyArray<string>): void {
    const all = new Set(shards)
    for (const [id, { shard }] of this.delivered) if (all.has(shard)) this.delivered.delete(id)
  }

  deleteEntities(addresses: ReadonlyArray<EntityAddress>): void {
    const all = new Set(addresses.map(entityKey))
    for (const [id, target] of this.delivered) if (all.has(entityKey(target))) this.delivered.delete(id)
  }
}

/** Returns a string that identifies an entity. */
export const entityKey = ({ entityId, entityType }: Pick<MessageTarget, "entityType" | "entityId">): string =>
  JSON.stringify([entityType, entityId])
