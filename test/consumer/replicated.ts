/** A user exports Raft's ready-made objects, and a node that has them. The compiler must be able to name their states. */
import * as Schema from "effect/Schema"
import { Objects, Replicated } from "@weft/raft"
import * as Locks from "@weft/raft/Locks"

export const objects = {
  visits: Objects.counter,
  prices: Objects.dict(Schema.String, Schema.Int),
  tags: Objects.set(Schema.String),
  steps: Objects.list(Schema.Int),
  mails: Objects.queue(Schema.String),
  alarms: Objects.priorityQueue(Schema.Int),
  locks: Locks.table
}

export const start = (options: Omit<Replicated.MakeOptions<typeof objects>, "objects">) =>
  Replicated.make({ ...options, objects })
