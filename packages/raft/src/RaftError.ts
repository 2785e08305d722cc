/**
 * The errors that a Raft node returns to the application that uses it. Each says whether the request may have taken
 * effect.
 */
import * as Schema from "effect/Schema"
import * as Struct from "effect/Struct"
import type { RefusedReason } from "./core/Types.ts"
import { typeId } from "./core/typeId.ts"

type RefusalCode = RefusedReason | "Removed" | "OtherCluster" | "SessionUnknown" | "Forgotten" | "TooManyOutstanding"

const refusalTexts: Record<RefusalCode, string> = {
  NotLeader:
    "the cluster has no leader that this node can reach. Check that a majority of the voters is running, or all if the cluster is new",
  Busy: "too many requests are waiting. Retry later, with fewer requests at a time",
  TooLarge: "the command is longer than maxCommandBytes. Split it",
  Transferring: "the leader is handing over to another node. Retry",
  NotReady: "the leader has only just been elected. Retry",
  ChangeInProgress: "another membership change is in progress. Retry when it is finished",
  BadConfiguration:
    "the members, names or addresses are not valid. A cluster needs a voter and at most maxMembers members",
  NotCaughtUp:
    "a voter would lack the log: a new one that has not caught up yet, or one that has lost its disk. Retry when it has the log. If that node is down, start it, or remove or replace it",
  NoQuorum: "the leader cannot reach a majority of the new voters. Check that they are running",
  BadTarget: "only another voter can become the leader",
  VersionUnsupported:
    "a member has an older release, which lacks this code version, command or part of the payload. Retry when all members have the new release. A switch is also refused if the cluster has a higher version",
  Failed: "the disk of this node has failed. Replace the disk, or use another node",
  Malformed: "the request has a number that is not a safe integer, or the wrong data for its kind. Correct it",
  Removed: "this node was removed from the cluster. Start a new one, with its own name and log",
  OtherCluster: "the node at that address belongs to another cluster. Check the addresses, and the path of the log",
  SessionUnknown: "the session has ended. An earlier copy of this command may have been applied. Open a new session",
  Forgotten: "the session has already confirmed the response to this command, so it is no longer stored",
  TooManyOutstanding: "the session has too many responses that it has not confirmed. Confirm them with `resolved`"
}

/** The request was refused. It had no effect and will have none. */
export class Refused extends Schema.TaggedError<Refused>()("Refused", {
  /** A code for the cause. `message` explains it, and says what to do. */
  because: Schema.Literals(Struct.keys(refusalTexts)),
  /** For a command of a replicated object that is too new: the members that can't read it, and what each lacks. */
  detail: Schema.optionalKey(Schema.String)
}) {
  override get message(): string {
    const text = this.detail
      ? `${this.detail}. Retry when all members have the new release`
      : refusalTexts[this.because]
    return `refused, nothing was changed: ${text}`
  }
}

/** The payload of a command does not match its Schema. Nothing was sent. */
export class InvalidPayload extends Schema.TaggedError<InvalidPayload>()("InvalidPayload", {
  command: Schema.String,
  /** How the payload differs from the Schema. */
  detail: Schema.String
}) {
  override get message(): string {
    return `the payload of ${this.command} does not match its Schema, and nothing was sent: ${this.detail}`
  }
}

/** The state machine refused the command: its `apply` threw an error. The state is unchanged, on all nodes. */
export class CommandFailed extends Schema.TaggedError<CommandFailed>()("CommandFailed", {
  /** The error that `apply` threw, as a string. */
  detail: Schema.String
}) {
  override get message(): string {
    return `the command failed and changed nothing: ${this.detail}`
  }
}

/** The request may have taken effect, or may still do so. A command of a session can be retried safely. */
export class OutcomeUnknown extends Schema.TaggedError<OutcomeUnknown>()("OutcomeUnknown", {}) {
  override get message(): string {
    return "the outcome is unknown: it may have taken effect, or may still do so. Read the state before you retry it"
  }
}

/** The command took effect on a majority, but these voters have not confirmed in time that they have applied it. */
export class NotApplied extends Schema.TaggedError<NotApplied>()("NotApplied", {
  /** The names of the voters that have not confirmed. */
  nodes: Schema.Array(Schema.String)
}) {
  override get message(): string {
    const names = this.nodes.join(", ")
    return `it took effect, but ${names} has not applied it yet. It will when it runs again. If it is gone permanently, remove it from the cluster`
  }
}

/** No node responded at that address. The transport retries. */
export class Unreachable extends Schema.TaggedError<Unreachable>()("Unreachable", {
  address: Schema.String,
  /** The cause, as the transport reports it. */
  detail: Schema.String
}) {
  override get message(): string {
    return `no response from ${this.address}: ${this.detail}`
  }
}

/** The node has stopped, or could not start. */
export class Stopped extends Schema.TaggedError<Stopped>()("Stopped", {
  /** Why the node stopped or could not start. */
  detail: Schema.String
}) {
  override get message(): string {
    return this.detail
  }
}

const RaftErrorReason = Schema.Union([
  Refused,
  InvalidPayload,
  CommandFailed,
  OutcomeUnknown,
  NotApplied,
  Unreachable,
  Stopped
])
/** The `reason` of a `RaftError`. Its `_tag` tells whether the request may have taken effect. */
export type RaftErrorReason = typeof RaftErrorReason.Type

/** Every failure of a node. Handle the cases by `reason` (`Effect.catchReason`). */
export class RaftError extends Schema.TaggedError<RaftError>()("RaftError", {
  /** Name of the node that reports the error. */
  node: Schema.String,
  /** The kind of call that failed. */
  operation: Schema.Literals(["start", "propose", "read", "awaitAll", "transfer", "remove", "recover"]),
  /** What happened, discriminated by `_tag`. */
  reason: RaftErrorReason
}) {
  /** Whether a value is of this class. Unlike `instanceof`, it also knows those of a second copy of Weft. */
  static readonly is = typeId(this, "RaftError")
  override get message(): string {
    return `raft node ${this.node}: ${this.operation}: ${this.reason.message}`
  }
}

/** The transport cannot accept connections. */
export class CannotListen extends Schema.TaggedError<CannotListen>()("CannotListen", {
  address: Schema.String,
  /** The cause, as the transport reports it. */
  detail: Schema.String
}) {
  override get message(): string {
    return `cannot listen on ${this.address}: ${this.detail}`
  }
}
