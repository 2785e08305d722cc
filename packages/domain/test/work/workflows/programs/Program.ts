/**
 * The input of the randomized workflow tests, as data. A program is a tree of nodes, such as steps, sleeps and races. A
 * scenario adds incidents to it, such as kills, outages and deploys. Times are milliseconds.
 */
import type { SessionEdge } from "../../../support/sessionEdges.ts"

/** A failure that is injected into a step. Without `until` and `attempts`, the step always fails. */
export interface Flaw {
  /** `outage`: a store is unavailable. `interrupt`: the step joins a fiber that was interrupted. */
  readonly kind: "error" | "defect" | "outage" | "interrupt"
  /** The flaw ends this long after the start of the program. */
  readonly until?: number
  /** The number of initial attempts that have the flaw. */
  readonly attempts?: number
}

/** These have side effects. `data` is a transaction that waits for data, and `asking` a step that awaits a signal. */
const workKinds = ["step", "transaction", "data", "asking", "item"] as const

export type Kind =
  | (typeof workKinds)[number]
  | ("signal" | "sleep" | "fail")
  // A loop of sleeps with the index in their names. A deploy adds a step to it by `patched`, and replaces another.
  | "iterations"
  // A card payment and its patched fallback step fail. After the resume, the payment succeeds, and a sleep and a
  // shipping step follow.
  | "fallback"
  // A sleep with a long journal, and then a step.
  | "poll"
  // `Effect.sleep`, and `Effect.timeout` around a body.
  | ("timer" | "timeout")
  // The function waits in memory.
  | "promise"
  // `Effect.acquireUseRelease`. Its parts are the acquisition, the release and the use.
  | "bracket"
  // These have any number of parts.
  | ("sequence" | "all" | "durableRace" | "race" | "raceFirst")
  // These have a body. A loop runs it twice, under one name.
  | ("limit" | "retry" | "child" | "discarded" | "detached" | "lock" | "loop")
  // These have a body and a handler. After the handler of `wrap`, the workflow fails with a new error.
  | ("wrap" | "compensate" | "catch" | "catchCause" | "onError" | "ensuring")

export interface NestedStep {
  readonly isTransaction: boolean
  readonly fails: boolean
  readonly nested: ReadonlyArray<NestedStep>
}

export interface Node {
  readonly kind: Kind
  readonly id: number
  readonly parts: ReadonlyArray<Node>
  /** The length of a step, a sleep, a limit or a backoff. */
  readonly millis?: number
  /** When the signal or the data comes, after the start of its execution. Default: immediately. */
  readonly comes?: number | "never"
  /** The workflow body first waits this long in memory, as for a promise. */
  readonly pause?: number
  readonly flaw?: Flaw
  readonly concurrency?: number
  /** A sleep stays in its worker. */
  readonly inMemory?: true
  /** A plain step spends its time in a `DurableClock.sleep`. With `stored`, even a short sleep is in the journal. */
  readonly naps?: true | "stored"
  /** A step runs these before its own work. */
  readonly nested?: ReadonlyArray<NestedStep>
  /** A loop puts each iteration into a step or a race of its own. */
  readonly wrapper?: "step" | "race"
  /** A retry has a name, even if its body is a bare activity. */
  readonly named?: true
  /** A child has `SuspendOnFailure`. */
  readonly halts?: true
  /** The payload of a child has the time of each start, as with a default of `DateTime.now`. */
  readonly isStamped?: true
  /** An `all` of children that fail in one outage. */
  readonly isBatch?: true
  /** The operator cancels the child with this program while the outermost execution is failed. */
  readonly isUnwanted?: true
}

/**
 * What a deploy changes: the new code adds a step before a node, lacks the node, throws before it, or can't read its
 * result.
 */
export interface Change {
  readonly kind: "add" | "remove" | "throw" | "retype"
  readonly node: number
}

/**
 * Happens `delay` after the workers have made this many `commits`. A `stop` is a deploy whose grace period outlasts any
 * step. A `patch` changes each loop of sleeps. It is deployed, rolled back, and deployed again. `force` ends the
 * innermost execution without its compensations.
 */
export interface Incident {
  readonly kind: "kill" | "outage" | "interrupt" | "force" | "resume" | "deploy" | "stop" | "patch"
  readonly commits: number
  /**
   * Delays the incident until a commit at this point of a worker's session (`sessionEdges.ts`). With `isLost`, that
   * commit never reaches the store.
   */
  readonly edge?: SessionEdge
  readonly isLost?: true
  readonly delay?: number
  /** How long an outage lasts, or how long it takes until the next worker starts. */
  readonly millis?: number
  readonly change?: Change
  /** Until the last deploy of a patch, one of two workers has the old code. */
  readonly isRolling?: true
}

export interface Scenario {
  /** Decides the order of the fibers and the delays of the store. */
  readonly seed: number
  readonly program: Node
  readonly incidents: ReadonlyArray<Incident>
  readonly halts?: true
  readonly twoWorkers?: true
  readonly hasUnequalLoad?: true
  /** The first worker is awake, and starts the program itself. */
  readonly startsEagerly?: true
  /** The executions have priorities, and are in one group with this concurrency (`groups.ts`). */
  readonly groupLimit?: number
  /** The operator ends each backoff that it sees. */
  readonly skipsBackoffs?: true
  /**
   * Leases and the grace period of a stop are short, and reports are off. Without this, all options have their
   * defaults.
   */
  readonly hurries?: true
  /** The maximum one-way latency to the store. Default: 1. */
  readonly latency?: number
  /** The program starts a second time with the same key, after its executions have expired. */
  readonly expires?: true
  /** The program starts a second time with the same key, after the operator has removed its outermost execution. */
  readonly removes?: true
  /** The start after the removal has another amount. */
  readonly corrects?: true
  /** The first workers have the patch already. */
  readonly startsPatched?: true
  /** Only the deploy of a patch interrupts steps. */
  readonly cutsOff?: true
  /** The option `settleTime`. */
  readonly settleMillis?: number
}

export const is = (node: Node, ...kinds: ReadonlyArray<Kind>): boolean => kinds.includes(node.kind)
export const isWork = (node: Node): boolean => is(node, ...workKinds)
export const failsAlways = ({ flaw }: Node): boolean =>
  flaw !== undefined && (flaw.until ?? flaw.attempts) === undefined
/** A program with such a node is illegal, and Weft may refuse it. */
export const isMistake = (node: Node): boolean => is(node, "lock", "loop", "timer", "timeout")
/** Every third discarded child has `onParentSuccess: "stop"`. The id decides, so that known seeds keep their programs. */
export const outlivesSuccess = (node: Node): boolean => is(node, "discarded") && node.id % 3 !== 0
export const isChild = (node: Node): boolean => is(node, "child", "discarded", "detached")
export const isRace = (node: Node): boolean => is(node, "durableRace", "race", "raceFirst", "limit", "timeout")

/** Returns a function that makes nodes, each with the next id. */
export const makeNodes = () => {
  let nodes = 0
  return (kind: Kind, parts: ReadonlyArray<Node> = [], options?: Partial<Node> | false): Node => ({
    kind,
    id: ++nodes,
    parts,
    ...options
  })
}

export const allNodes = (node: Node): ReadonlyArray<Node> => [node, ...node.parts.flatMap(allNodes)]

export const unusedId = (program: Node): number => Math.max(...allNodes(program).map(({ id }) => id)) + 1

/** Leaves out the programs of children. */
export const ownNodes = (node: Node): ReadonlyArray<Node> =>
  isChild(node) ? [node] : [node, ...node.parts.flatMap(ownNodes)]

export const nameOf = ({ id, kind }: Node): string => `${kind}#${id}`

const printOptions = (options: object): string => JSON.stringify(options).slice(1, -1).replaceAll('"', "")

const linesOf = ({ id, kind, parts, ...options }: Node): ReadonlyArray<string> => [
  `${kind}#${id} ${printOptions(options)}`,
  ...parts.flatMap(linesOf).map((line) => `  ${line}`)
]

export const print = ({ incidents, program, ...options }: Scenario): string =>
  [printOptions(options), ...linesOf(program), ...incidents.map(printOptions)].join("\n")
