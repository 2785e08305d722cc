/**
 * The stored state of a request to an entity of an Effect cluster, and how messages and replies change it. Pure.
 * Envelopes and replies are JSON strings, since nothing here looks into them.
 *
 * A request is finished when it has its *exit*, the final reply. Before that, its entity may reply with a stream of
 * *chunks*. The caller acknowledges each chunk, and until it has, the entity has nothing to do. When a request is
 * delivered to its entity, the last acknowledgement and the caller's interrupts are delivered with it.
 */
/** A message or a reply, with its id. */
export interface Json {
  readonly id: string
  readonly json: string
}

export interface StoredRequest {
  readonly shard: string
  readonly entityType: string
  readonly entityId: string
  readonly json: string
  /** The deduplication key of the request. A second request with the same key gets the replies of the first. */
  readonly primaryKey: string | null
  /** The request is not delivered before this time, in milliseconds since 1970. */
  readonly deliverAtMillis: number | null
  /** How many chunks its stream has, and how many of them are acknowledged. */
  readonly chunks: number
  readonly acknowledged: number
  readonly acknowledgement: Json | null
  readonly interrupts: ReadonlyArray<Json>
  readonly exit: Json | null
  /** Interrupts that came after the exit. They are for the next run, if the request is restarted. */
  readonly late: ReadonlyArray<Json>
}

export const newRequest = ({
  deliverAtMillis,
  entityId,
  entityType,
  json,
  primaryKey,
  shard
}: Pick<
  StoredRequest,
  "deliverAtMillis" | "entityId" | "entityType" | "json" | "primaryKey" | "shard"
>): StoredRequest => ({
  shard,
  entityType,
  entityId,
  json,
  primaryKey,
  deliverAtMillis,
  chunks: 0,
  acknowledged: 0,
  acknowledgement: null,
  interrupts: [],
  exit: null,
  late: []
})

/**
 * Whether the entity has something to do for a request: the request has no exit, and all its chunks are acknowledged.
 */
export const isOpen = ({ acknowledged, chunks, exit }: StoredRequest): boolean =>
  exit === null && acknowledged === chunks

/** The messages that the entity gets for a request. The request itself comes first. */
export const messagesOf = (id: string, request: StoredRequest): ReadonlyArray<Json> => [
  { id, json: request.json },
  ...(request.acknowledgement === null ? [] : [request.acknowledgement]),
  ...request.interrupts
]

export const withExit = (request: StoredRequest, exit: Json): StoredRequest => ({ ...request, exit })

/**
 * Records chunk `number`. The entity sends a chunk only after it has received the acknowledgement of the one before, so
 * that acknowledgement is dropped.
 */
export const withChunk = (request: StoredRequest, number: number): StoredRequest => ({
  ...request,
  chunks: number + 1,
  acknowledgement: null
})

export const withAcknowledgement = (request: StoredRequest, number: number, acknowledgement: Json): StoredRequest => ({
  ...request,
  acknowledged: number + 1,
  acknowledgement
})

export const withInterrupt = (request: StoredRequest, interrupt: Json): StoredRequest =>
  request.exit === null
    ? { ...request, interrupts: [...request.interrupts, interrupt] }
    : { ...request, late: [...request.late, interrupt] }

/** The request without its replies and interrupts. `keepLate` keeps the interrupts that came after the exit. */
export const restarted = (request: StoredRequest, keepLate: boolean): StoredRequest => ({
  ...newRequest(request),
  interrupts: keepLate ? request.late : []
})
