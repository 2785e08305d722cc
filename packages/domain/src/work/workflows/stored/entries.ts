/**
 * The types of the entries in an execution's journal, and the functions that name them. Pure.
 *
 * Each entry has a kind and a name, which together are its *label*. `Values` lists the kinds. The *function* is the
 * body of the workflow. An operator's resume of a failed execution *forgets* some stored
 * failures, so that their steps run again.
 */
import * as Schema from "effect/Schema"
import { hasAnyDepth } from "../../../data/schema/codec/valueLimits.ts"
import { effectPrefixes } from "../../../stm/interop/workflowNames.ts"

/** Names an execution. */
export const Ref = Schema.Tuple([Schema.String, Schema.String])
export type Ref = readonly [workflow: string, id: string]

export const isSameRef = (a: Ref | undefined, b: Ref): boolean => a?.[0] === b[0] && a[1] === b[1]

/**
 * An `Exit` as JSON: a value, or the reasons of a failure. A reason without fields is an interruption. `members` is set
 * if the Schema has a union without tags (`unionMembers.ts`). A skipped execution is interrupted, and has a `fullKey`.
 */
export type Outcome = ({ readonly value: Schema.Json } | { readonly cause: ReadonlyArray<StoredReason> }) & {
  readonly members?: ReadonlyArray<string>
  readonly fullKey?: string
  /** For each reason, the stacks of its defect and of that one's causes. 2f76a096e shows each new field of a reason. */
  readonly stacks?: ReadonlyArray<ReadonlyArray<string>>
}

export type StoredReason = {
  readonly error?: Schema.Json
  readonly defect?: Schema.Json
  /** The steps and functions in which it has failed, innermost first. */
  readonly frames?: ReadonlyArray<readonly [name: string, site: string | null]>
}

export const OutcomeKind = Schema.Literals(["success", "failure", "defect", "interrupted"])
export type OutcomeKind = typeof OutcomeKind.Type

/**
 * Who gets the outcome of an execution. Only its `owner` may stop it, or start it anew. `orphan` is set from the removal
 * of the owner until a new execution with the owner's key takes the child over (`remove.ts`).
 */
export type Parents = {
  readonly all: ReadonlyArray<Ref>
  readonly owner?: Ref
  readonly orphan?: { readonly isUndone: boolean }
}

/**
 * Which journal entries a resume deletes. `forget` has the labels that it deletes by default. `choices` has, for each
 * step that an operator may name instead, the labels to delete then.
 */
export const Repair = Schema.Struct({
  forget: Schema.Array(Schema.String),
  choices: Schema.Record(Schema.String, Schema.Array(Schema.String))
})
export type Repair = typeof Repair.Type

/**
 * Why an execution has failed and stopped. `isChosen`: an operator has named the steps in `forget`.
 *
 * The next run repeats failed work only if `isResumed` is set. The flag is needed because a run can also follow without
 * a resume: after a crash between storing the halt and marking the job as dead.
 */
export type Halt = Repair & {
  readonly defect: Schema.Json
  /** Otherwise `defect` is a typed error, or a refusal. */
  readonly isDefect?: true
  readonly isInCompensation: boolean
  readonly isChosen?: true
  readonly isResumed?: true
  /** The children that were not started again, because their payloads have this `difference` from the stored ones. */
  readonly refused?: { readonly difference: string; readonly children: ReadonlyArray<Ref> }
}

/**
 * Work outside the execution: a child, or an item of a `DurableQueue`. Its outcome is the signal with the same name.
 *
 * `released`: no coroutine needs the work any more. `stopping`: the work has been told to stop, and its outcome will
 * still come. `stopped`: no outcome will come.
 *
 * `outlives`: whether the child continues after this execution's success. It is `false` while the child has only been
 * awaited. Without the field, the child always stops.
 * `isUndone`: a compensation has undone the work as a whole, even if the work had not succeeded.
 * `isRemoved`: somebody has removed the child, so that it may start anew (`remove.ts`).
 * `keepsPayload`: if the payload of its next start has this difference, an operator has chosen to keep the stored
 * payload.
 */
export type Owned = {
  readonly state: "running" | "released" | "stopping" | "stopped"
  readonly outlives?: boolean
  readonly isUndone?: true
  readonly isRemoved?: true
  readonly keepsPayload?: string
} & ({ readonly child: Ref } | { readonly item: readonly [queue: string, id: string] })

/** `open`: the work has begun inside `withCompensation`. `registered`: Effect has registered that compensation. */
export type CompensationState = "open" | "registered" | "done"

/** Names one wait within a run: the races and steps around it, and then itself. Each segment is `LABEL#NUMBER`. */
export type Path = ReadonlyArray<string>

/** How a wait has begun or ended (`History.ts`), or the labels whose earlier events a resume has reset. */
export type HistoryEvent = readonly ["scheduled" | "delivered" | "deliveredAfterCancel" | "cancelled" | "reset", Path]

/**
 * A call of `patched` that has returned `true`, so that the execution runs the step which a deploy has added. `next`
 * has the wait names (`WaitNames.ts`) of what follows it, and `within` names the step, race or compensation around the
 * call of `patched`.
 */
export type TakenPatch = {
  readonly next: ReadonlyArray<string>
  readonly within?: string
  /** How many patches the journal had before this one. */
  readonly position: number
  /** Whether any work had failed when the run came to the patch. */
  readonly followsFailure: boolean
  /** Set from a resume until a run comes to the patch again (`bypassedPatches.ts`). */
  readonly bypass?: "possible" | "waived"
}

/**
 * The labels of the work that a run has passed over, and of the new work before which it has stalled, if any. `beside`
 * has the new work in other branches.
 */
export type Stall = {
  readonly passed: ReadonlyArray<string>
  readonly next?: string
  readonly beside?: ReadonlyArray<string>
}

/** The value of each kind of entry. A kind that occurs once has the name "". */
export interface Values {
  /** The payload. */
  readonly start: Schema.Json
  readonly parents: Parents
  /**
   * Set when a parent starts its child again, until the child's next run has cleaned up the journal (`reopen.ts`).
   * `isUndone` says that the child is undone as a whole.
   */
  readonly reopened: { readonly isUndone: boolean; readonly generation: number }
  /**
   * The generation of a child's idempotency keys (`reopen.ts`). The entry with the name "" has the current one. A step
   * that stays in an older generation has an entry of its own, whose name is the step's label without the attempt
   * number.
   */
  readonly generation: number
  /** The `Repair` of the function's last failure, if the execution may continue after it. */
  readonly repair: Repair
  /**
   * Only in a child: marks work that a finalizer has asked for. The name is the label of that work. The value is the
   * label of what the finalizer compensates.
   */
  readonly compensationWork: string
  readonly step: Outcome
  /**
   * Marks a step that may have taken effect, and has no outcome (`progress.ts`). It is `running`, is `waiting` inside its
   * code during a suspension, or was `interrupted`. Or it has `failed`, and that failure was not stored, or
   * was reset. Or it has run to its end, and its outcome was `unstorable`.
   */
  readonly started: "running" | "waiting" | "interrupted" | "failed" | "unstorable"
  /**
   * Only for deploys: a run has paused in this wait, which has no other entry before its end. The name is the label
   * of a signal, a race, an item in another store, or a step that waits for data. A run that fails, or whose worker
   * stops, adds further labels (`startedSteps.ts`), and so does a resume. For work that has begun inside a step, a race
   * or a handler, the value says where, whether it cleans up after a defect, and whether its branch has lost
   * (`UnclaimedWork.ts`). `isOffPath`: the code need not come to it. `renamedTo`: its label in the code (`release.ts`).
   * Under `ofPayload`, it has the `members` of the payload, and under `ofStall` the `stall`.
   */
  readonly awaited: null | {
    readonly phase?: string
    readonly around?: ReadonlyArray<string>
    readonly followsDefect?: boolean
    readonly hasLost?: boolean
    readonly isOffPath?: boolean
    readonly renamedTo?: string
    readonly members?: ReadonlyArray<string>
    readonly stall?: Stall
  }
  /** What `patched` has returned for the new step of this name. */
  readonly patch: false | TakenPatch
  /** A copy of an entry that a resume has reset, under its label (`bypassedPatches.ts`). */
  readonly superseded: Schema.Json
  /** When a durable sleep ends. */
  readonly clock: number
  /** The outcome of a `DurableDeferred`, of a race, or of an owned child or item. */
  readonly signal: Outcome
  readonly owned: Owned
  /** A child that this execution has started, but does not own, and so never stops. */
  readonly detached: Ref
  /**
   * The response to a signal, an interrupt or a resume that the function has sent outside a step (`commands.ts`), or a
   * result of `DurableDeferred.into` that its signal does not have (`into.ts`). Or the defaults with which runs read
   * another entry (`keptDefaults.ts`), or the times that the function has read (`ReplayedValues.ts`).
   */
  readonly sent: Schema.Json
  /** The state of a compensation. The entry's name is the label of the work that it undoes. */
  readonly compensation: CompensationState
  /** How many finalizers the function has added that belong to no step. */
  readonly finalizers: number
  /** A chunk of the history. Its name is its number. */
  readonly events: ReadonlyArray<HistoryEvent>
  /** A request to interrupt the execution. `interruptUnsafe` adds a second entry, with the name "unsafe". */
  readonly interrupt: null
  /** Stored before the first compensation runs. From then on the execution can only end with this failure. */
  readonly compensating: Outcome
  /** The label of work that should have ended by the time of the entry. */
  readonly overdue: string
  readonly halt: Halt
}

export type Kind = keyof Values
export const Kind: Schema.Literals<ReadonlyArray<Kind>> = Schema.Literals([
  "start",
  "parents",
  "reopened",
  "generation",
  "repair",
  "compensationWork",
  "step",
  "started",
  "awaited",
  "patch",
  "superseded",
  "clock",
  "signal",
  "owned",
  "detached",
  "sent",
  "compensation",
  "finalizers",
  "events",
  "interrupt",
  "compensating",
  "overdue",
  "halt"
])

export const OnFull = Schema.Literals(["wait", "skip", "interrupt"])

export const Entry = Schema.Struct({
  /** The store's time when the entry was made. */
  at: Schema.Finite,
  value: Schema.Json,
  /** Only in `start`: the idempotency prefix that the store had at the first start (`idempotencyPrefix.ts`). */
  prefix: Schema.optionalKey(Schema.String),
  /** Only in `start`: the seed of the function's `Random`. Earlier releases stored none (`functionContext.ts`). */
  seed: Schema.optionalKey(Schema.Int),
  /** Only in `start`: when an execution that has had to wait for its key has begun to run. */
  admitted: Schema.optionalKey(Schema.Finite),
  /** How many milliseconds a step has run before `at`. */
  took: Schema.optionalKey(Schema.Finite),
  /** How many patches the journal had when a step finished (`MisplacedPatches.ts`). Default: 0. */
  patches: Schema.optionalKey(Schema.Int),
  /** The `Repair` of the failures inside a step or a race that has failed. */
  repair: Schema.optionalKey(Repair),
  /** The names of the children that a step has started without waiting. The coroutine around the step owns them. */
  children: Schema.optionalKey(Schema.Array(Schema.String)),
  /** Set for a step that began after the function was interrupted, such as one in an `onInterrupt` handler. */
  isAfterInterrupt: Schema.optionalKey(Schema.Boolean),
  /** The label of the work whose compensation has run this step, or the position of a finalizer without one. */
  compensates: Schema.optionalKey(Schema.String),
  /**
   * Set for a signal that each replay sends again. That is a signal that the function sends to its own execution, or
   * the winner of a race that must be run again, because its sides register compensations or start children.
   */
  mustReplay: Schema.optionalKey(Schema.Boolean),
  /** Only in `start`: the group, the priority and the open key of the execution (`scheduling.ts`). */
  scheduling: Schema.optionalKey(
    Schema.Struct({
      group: Schema.optionalKey(Schema.Struct({ key: Schema.String, concurrency: Schema.Int })),
      priority: Schema.optionalKey(Schema.Int),
      open: Schema.optionalKey(Schema.Struct({ key: Schema.String, max: Schema.Int, onFull: OnFull }))
    })
  ),
  /** In `start`: its position in the line of its open key (`openLimits.ts`). In a result of 2f76a096e: -1 after a skip. */
  position: Schema.optionalKey(Schema.Int),
  /** Only in `start`: the payload of an execution that has had to wait for its key, and has not run. `value` is `null`. */
  withheld: Schema.optionalKey(Schema.Json),
  /** Only in the `clock` of a backoff: the label of the failure that has ended the attempt. */
  failed: Schema.optionalKey(Schema.String)
}).annotate(hasAnyDepth)
export type Entry<K extends Kind = Kind> = Omit<typeof Entry.Type, "value"> & { readonly value: Values[K] }

export type Key = readonly [workflow: string, id: string, Kind, name: string]
export type Stored = ReadonlyArray<readonly [Key, Entry]>

/** Whether the payload of this entry `start` is withheld. No payload is `null`, because its Schema is a struct. */
export const isWithheld = (start: Entry | undefined): boolean => start?.value === null && start.withheld !== undefined

/** Returns an entry `start` whose value is the payload. */
export const withPayload = ({ withheld, ...start }: Entry): Entry => ({
  ...start,
  value: start.value ?? withheld ?? null
})

/** Names an entry within its journal. */
export const labelOf = (kind: Kind, name: string): string => `${kind} ${name}`

/** Stands for the finalizers that belong to no step, in a list of work to compensate. */
export const unnamedFinalizers: string = labelOf("finalizers", "")

/** What the job of an execution waits for while its open key is full. */
export const waitForKey: string = labelOf("start", "open key")

/** The name of the entry `awaited` that describes the payload. */
export const ofPayload: string = labelOf("start", "")

/** The name of the entry `awaited` that has the latest `Stall`. */
export const ofStall: string = labelOf("awaited", "")

export const splitLabel = (label: string): readonly [Kind, name: string] => {
  const space = label.indexOf(" ")
  // The cast is right, because only `labelOf` makes labels.
  return [label.slice(0, space) as Kind, label.slice(space + 1)]
}

/** Returns the label in a segment of a path. */
export const labelIn = (segment: string): string => segment.slice(0, segment.lastIndexOf("#"))

/** The prefixes of the names that no user has chosen. */
export const prefixes = {
  ...effectPrefixes,
  child: "child/"
} as const

const allPrefixes: ReadonlyArray<string> = Object.values(prefixes)

/** Whether a label is of something that the execution does itself. A signal from outside is not. */
export const isWork = (label: string): boolean => {
  const [kind, name] = splitLabel(label)
  return kind !== "signal" || allPrefixes.some((prefix) => name.startsWith(prefix))
}

/** The name by which an operator chooses a step, a child or an item, with all its attempts. */
export const choiceOf = (label: string): string => {
  const [kind, name] = splitLabel(label)
  return kind === "step"
    ? name.replace(/\/\d+$/, "")
    : name.startsWith(prefixes.item)
      ? name.replace(/-\d+$/, "")
      : name
}

/** The name of the signal that has the outcome of a child. */
export const childSignal = ([workflow, id]: Ref): string => `${prefixes.child}${workflow}/${id}`

/** Takes the label of a wait, and returns the child that it waits for, if any. An id has no slash. */
export const childOf = (label: string): Ref | undefined => {
  const [prefix, slash] = [labelOf("signal", prefixes.child), label.lastIndexOf("/")]
  return label.startsWith(prefix) ? [label.slice(prefix.length, slash), label.slice(slash + 1)] : undefined
}

/** Whether a step or a signal only reads the time, or waits for it. So there is nothing to compensate. */
export const isTimer = (name: string): boolean => name.startsWith(prefixes.clock) || name.startsWith(prefixes.retry)

export const isFailure = ({ value }: Entry): boolean => typeof value === "object" && value !== null && "cause" in value
