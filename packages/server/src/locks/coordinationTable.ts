/**
 * The operations of the coordination tools over RPC. Each call names its tool and says how it is defined. If the member
 * is a single tool, the server accepts only that name, and uses its own definition.
 */
import * as Schema from "effect/Schema"
import type { CoordinationDescription } from "@weft/domain/internal/client"
import { rpc } from "../collections/Kind.ts"
import { Grant, requestFields, requesting, withOwnRights } from "./fields.ts"
import { Answer, Question } from "./modeAnswers.ts"
import { releaseCall } from "./sessionTable.ts"

const name = Schema.String
const semaphore = { name, permits: Schema.Number }
const latch = { name, count: Schema.Number }
const barrier = { name, parties: Schema.Number }

/** A server works for each mode at each decision. */
const maxModes = 256

const modes = { name, modes: Schema.Array(Schema.String).check(Schema.isMaxLength(maxModes)) }

const Term = Schema.Struct({ number: Schema.Int, leader: Schema.String, token: Schema.Int })

const ModeStatus = Schema.Struct({
  mode: Schema.String,
  weight: Schema.Int,
  owner: Schema.String,
  state: Schema.Literals(["holds", "waits"]),
  stamp: Schema.Int
})

const lockCalls = (d: CoordinationDescription) => ({
  lock: rpc(
    "wait",
    { name, isShared: Schema.Boolean, ...requestFields },
    Schema.Option(Grant),
    (p, { locks }) => locks.tools(d).lock(p),
    requesting
  ),
  take: rpc(
    "wait",
    { ...semaphore, weight: Schema.Number, ...requestFields },
    Schema.Option(Grant),
    (p, { locks }) => locks.tools(d).take(p),
    requesting
  ),
  available: rpc("read", semaphore, Schema.Int, (p, { locks }) => locks.tools(d).available(p), withOwnRights),
  lockMode: rpc(
    "wait",
    { ...modes, mode: Schema.String, weight: Schema.Number, answers: Schema.Array(Answer), ...requestFields },
    Schema.Result(Schema.Option(Grant), Question),
    (p, { locks }) => locks.tools(d).lockMode(p),
    requesting
  ),
  modeStatus: rpc(
    "read",
    modes,
    Schema.Array(ModeStatus),
    (p, { locks }) => locks.tools(d).modeStatus(p),
    withOwnRights
  ),
  release: releaseCall()
})

const synchronizerCalls = (d: CoordinationDescription) => ({
  countDown: rpc("write", { ...latch, by: Schema.Number }, Schema.Void, (p, { locks }) => locks.tools(d).countDown(p), {
    right: "own"
  }),
  resetLatch: rpc("write", latch, Schema.Void, (p, { locks }) => locks.tools(d).resetLatch(p), { right: "own" }),
  count: rpc("read", latch, Schema.Int, (p, { locks }) => locks.tools(d).count(p), withOwnRights),
  awaitLatch: rpc("wait", latch, Schema.Void, (p, { locks }) => locks.tools(d).awaitLatch(p), withOwnRights),
  arrive: rpc(
    "wait",
    { ...barrier, id: requestFields.id },
    Schema.Struct({ generation: Schema.Int, index: Schema.Int }),
    (p, { locks }) => locks.tools(d).arrive(p),
    requesting
  ),
  waiting: rpc("read", barrier, Schema.Int, (p, { locks }) => locks.tools(d).waiting(p), withOwnRights),
  lead: rpc(
    "wait",
    { name, ...requestFields },
    Schema.Option(Schema.Struct({ ...Grant.fields, term: Term })),
    (p, { locks }) => locks.tools(d).lead(p),
    requesting
  ),
  leader: rpc("read", { name }, Schema.Option(Term), (p, { locks }) => locks.tools(d).leader(p), withOwnRights),
  /** Waits until the term is another one than `last`: a number, 0 for no leader, or -1. */
  nextTerm: rpc(
    "wait",
    { name, last: Schema.Int },
    Schema.Option(Term),
    (p, { locks }) => locks.tools(d).nextTerm(p),
    withOwnRights
  )
})

export const coordinationTable = (d: CoordinationDescription) => ({ ...lockCalls(d), ...synchronizerCalls(d) })

export type CoordinationTable = ReturnType<typeof coordinationTable>
