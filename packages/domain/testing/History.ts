/**
 * Records what each transaction of a test did and saw, and when it ran. A history is plain JSON, so histories of
 * several processes can be merged, and a failing one can be stored.
 *
 * All merged histories must use the same clock: a counter within one process, or the monotonic clock of the machine for
 * several (`process.hrtime.bigint()` on Linux). One transaction precedes another only if its `end` is less than the
 * other's `start`. Otherwise they are concurrent.
 */

/**
 * One operation of a transaction. `f` is its name, `list` reads a list. Each written or appended value must be unique
 * for its key.
 */
export type Op =
  | { readonly f: "append"; readonly key: string; readonly value: number }
  | { readonly f: "list"; readonly key: string; readonly value: ReadonlyArray<number> }
  | { readonly f: "write"; readonly key: string; readonly value: number }
  /** `null`: nothing was written yet. */
  | { readonly f: "read"; readonly key: string; readonly value: number | null }

/**
 * The outcome for the caller. `ok`: committed. `failed`: certainly without effect. `unknown`: may have taken effect, at
 * most once.
 */
export type Status = "ok" | "failed" | "unknown"

/** One recorded transaction. Its times are in the unit of the recorder's clock. */
export interface Transaction {
  /** Name of the client. A client runs one transaction at a time. */
  readonly process: string
  readonly status: Status
  /** A time before its first read. */
  readonly start: number
  /** A time after its reply. Ignored for `unknown`, which may take effect at any later time. */
  readonly end: number
  /** The operations of the last attempt, in order. */
  readonly ops: ReadonlyArray<Op>
}

/** All transactions of a test, in any order. */
export type History = ReadonlyArray<Transaction>

/** Merges histories of several processes. Throws `RangeError` if two of them contain the same client. */
export const merge = (histories: ReadonlyArray<History>): History => {
  const owner = new Map<string, number>()
  histories.forEach((history, i) => {
    for (const { process } of history) {
      const other = owner.get(process)
      if (other !== undefined && other !== i) {
        throw new RangeError(`process "${process}" occurs in histories ${other} and ${i}: give each its own names`)
      }
      owner.set(process, i)
    }
  })
  return histories.flat()
}

/** One line of JSON per transaction. */
export const toLines = (history: History): string => history.map((t) => JSON.stringify(t)).join("\n")

/** Reads the output of `toLines`. Throws `SyntaxError` with the line's number. */
export const fromLines = (text: string): History =>
  text
    .split("\n")
    .filter((line) => line !== "")
    .map((line, i) => {
      try {
        return JSON.parse(line) as Transaction
      } catch {
        throw new SyntaxError(`line ${i + 1} of the history is not JSON: ${line.slice(0, 80)}`)
      }
    })

/** A transaction as text: `p1 ok [3,7] append x 1, list x [1]`. */
export const format = (t: Transaction): string =>
  `${t.process} ${t.status} [${t.start},${t.end}] ${t.ops.map(formatOp).join(", ")}`

/** An operation as text: `append x 1`. */
export const formatOp = (op: Op): string =>
  `${op.f} ${op.key} ${op.f === "list" ? `[${op.value.join(" ")}]` : String(op.value)}`

/** Records transactions while a test runs. */
export class Recorder {
  private readonly transactions: Array<Transaction> = []
  private readonly readClock: () => number
  private values: number

  /**
   * `now` is the clock, by default a counter. `firstValue` is the first result of `value`. Give each process its own
   * range.
   */
  constructor(options: { readonly now?: (() => number) | undefined; readonly firstValue?: number | undefined } = {}) {
    let tick = 0
    this.readClock = options.now ?? (() => ++tick)
    this.values = (options.firstValue ?? 1) - 1
  }

  /** The current time. */
  now(): number {
    return this.readClock()
  }

  /** Adds a complete transaction. */
  add(transaction: Transaction): void {
    this.transactions.push(transaction)
  }

  /**
   * Starts a transaction. Fill `ops` while the body runs, empty it at the start of each attempt, then call `end` once.
   */
  begin(process: string): Open {
    const start = this.readClock()
    const ops: Array<Op> = []
    return {
      ops,
      end: (status) => {
        this.transactions.push({ process, status, start, end: this.readClock(), ops: ops.slice() })
      }
    }
  }

  /** Returns a value that no other write of this recorder has. */
  value(): number {
    return ++this.values
  }

  /** Returns the transactions recorded so far. */
  history(): History {
    return this.transactions
  }
}

/** A transaction that is being recorded. */
export interface Open {
  /** The operations of the current attempt. Empty it at the start of each attempt. */
  readonly ops: Array<Op>
  /** Records the transaction with its outcome. Call it once. */
  readonly end: (status: Status) => void
}

const linePattern = /^(\S+) (ok|failed|unknown) \[(\d+),(\d+)\] ?(.*)$/
const opPattern = /^(append|list|write|read) (\S+) (\[[\d ]*\]|\d+|null)$/

/**
 * Reads the output of `format`, one transaction per line. Skips blank lines. For handwritten histories. Throws
 * `SyntaxError` with the line.
 */
export const parse = (text: string): History =>
  text
    .split("\n")
    .map((line) => line.trim())
    .filter((line) => line !== "")
    .map((line) => {
      const match = linePattern.exec(line)
      if (match === null) throw new SyntaxError(`not a transaction: ${line}`)
      const [, process, status, start, end, ops] = match
      return {
        process: process!,
        status: status as Status,
        start: Number(start),
        end: Number(end),
        ops: ops === "" ? [] : ops!.split(", ").map(parseOp)
      }
    })

const parseOp = (text: string): Op => {
  const match = opPattern.exec(text)
  if (match === null) throw new SyntaxError(`not an operation: ${text}`)
  const key = match[2]!
  const value = match[3]!
  // The pattern allows nothing else.
  const f = match[1] as Op["f"]
  if (f === "list") return { f, key, value: value.slice(1, -1).split(" ").filter(Boolean).map(Number) }
  if (f === "read") return { f, key, value: value === "null" ? null : Number(value) }
  return { f, key, value: Number(value) }
}
