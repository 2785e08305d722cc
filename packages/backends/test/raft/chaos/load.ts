/**
 * The operations of the clients, and what they may have seen. Each register, counter and queue must be linearizable, and the
 * transactions on lists strictly serializable.
 */
import * as History from "@weft/domain/testing/History"
import type { Prng } from "@weft/domain/testing/Prng"
import * as Serializability from "@weft/domain/testing/Serializability"
import * as Linearizability from "@weft/raft/testing/Linearizability"
import type { Member } from "./Member.ts"
import type { Response } from "./nodeWorker.ts"
import type { ListStep, Operation } from "./operations.ts"
import { Timeline } from "./Timeline.ts"

/** An object is replaced after some operations, because long histories take longer to check. */
const operationsPerObject = 200
const appendsPerList = 40
/** Objects of each kind at the same time. */
const concurrentObjects = 4

/** An object and the history of its operations. */
interface Subject {
  /** Runs a random operation. */
  readonly step: (member: Member) => Promise<Response>
  /** Reads the object at the end. Takes all that is left in a queue. */
  readonly finish: (member: Member) => Promise<Response>
  readonly verdict: () => Linearizability.Verdict<unknown, unknown>
}

/** Records the operations on one object. `output` converts the response for the model. */
const recorded = <S, I, O>(
  model: Linearizability.Model<S, I, O>,
  request: (input: I) => Operation,
  output: (value: Linearizability.Value) => O
) => {
  const recorder = new Linearizability.HistoryRecorder<I, O>()
  return {
    run: async (member: Member, input: I): Promise<Response> => {
      const call = recorder.call(member.id, input)
      const response = await member.ask(request(input))
      if (response._tag === "Done") recorder.ok(call, output(response.output))
      else if (response._tag === "Refused") recorder.failed(call)
      else recorder.unknown(call)
      return response
    },
    verdict: () => Linearizability.check(model, recorder.history())
  }
}

type Make = (name: string, prng: Prng, newValue: () => number) => Subject

const makeRegister: Make = (name, prng, newValue) => {
  const { run, verdict } = recorded(
    Linearizability.register(),
    (input) => ({ kind: "register", name, input }),
    (value) => value
  )
  let seen: Linearizability.Value = null
  const read = async (member: Member): Promise<Response> => {
    const response = await run(member, { op: "read" })
    if (response._tag === "Done") seen = response.output
    return response
  }
  const step = (member: Member): Promise<Response> => {
    const kind = prng.below(4)
    if (kind < 2) return read(member)
    return run(member, kind === 2 ? { op: "write", value: newValue() } : { op: "cas", from: seen, to: newValue() })
  }
  return { step, finish: read, verdict }
}

const makeCounter: Make = (name, prng) => {
  const { run, verdict } = recorded(
    Linearizability.counter(),
    (input) => ({ kind: "counter", name, input }),
    (value) => (typeof value === "number" ? value : null)
  )
  const read = (member: Member) => run(member, { op: "read" })
  return {
    step: (member) => (prng.chance(0.3) ? read(member) : run(member, { op: "add", amount: 1 })),
    finish: read,
    verdict
  }
}

const makeQueue: Make = (name, prng, newValue) => {
  const { run, verdict } = recorded(
    Linearizability.queue(),
    (input) => ({ kind: "queue", name, input }),
    (value) => value
  )
  const poll = (member: Member) => run(member, { op: "poll" })
  return {
    step: (member) => (prng.chance(0.5) ? poll(member) : run(member, { op: "offer", value: newValue() })),
    finish: async (member) => {
      for (;;) {
        const response = await poll(member)
        if (response._tag !== "Done" || response.output === null) return response
      }
    },
    verdict
  }
}

const makers = { register: makeRegister, counter: makeCounter, queue: makeQueue }
const kinds = ["register", "register", "counter", "queue", "transaction"] as const
type Kind = (typeof kinds)[number]

export interface Counts {
  /** Acknowledged operations by kind. */
  readonly acknowledged: Record<Kind, number>
  /** Operations without an effect, because the node was down or found no leader. */
  refused: number
  /** Operations whose response was lost. */
  unknown: number
}

export class Load {
  private readonly prng: Prng
  private readonly subjects: Array<Subject> = []
  private readonly current = new Map<string, { readonly subject: Subject; operations: number }>()
  private readonly transactions = new History.Recorder()
  private appends = 0
  readonly counts: Counts = {
    acknowledged: { register: 0, counter: 0, queue: 0, transaction: 0 },
    refused: 0,
    unknown: 0
  }
  readonly timeline = new Timeline()
  /** Errors that no fault explains. */
  readonly errors: Array<string> = []

  constructor(prng: Prng) {
    this.prng = prng
  }

  /** Runs a random operation on a node. */
  step(member: Member): Promise<void> {
    const kind = this.prng.pick(kinds)
    return this.count(kind, member, kind === "transaction" ? this.transaction(member) : this.subject(kind).step(member))
  }

  /** Reads a random object on a node. */
  read(member: Member): Promise<void> {
    const kind = this.prng.pick(["register", "counter"] as const)
    return this.count(kind, member, this.subject(kind).finish(member))
  }

  private async count(kind: Kind, member: Member, operation: Promise<Response>): Promise<void> {
    const started = performance.now()
    const response = await operation
    const isDone = response._tag === "Done" || response._tag === "Lists"
    this.timeline.operation(performance.now() - started, isDone)
    if (isDone) this.counts.acknowledged[kind]++
    else if (response._tag === "Refused") this.counts.refused++
    else this.counts.unknown++
    if (response._tag === "Wrong") this.errors.push(`${kind} on ${member.id}: ${response.message}`)
  }

  private subject(kind: keyof typeof makers): Subject {
    const key = `${kind}${this.prng.below(concurrentObjects)}`
    const known = this.current.get(key)
    if (known !== undefined && known.operations++ < operationsPerObject) return known.subject
    const subject = makers[kind](`${kind}${this.subjects.length}`, this.prng, () => this.transactions.value())
    this.subjects.push(subject)
    this.current.set(key, { subject, operations: 1 })
    return subject
  }

  private transaction(member: Member): Promise<Response> {
    const steps = Array.from({ length: this.prng.between(1, 4) }, (): ListStep => {
      const key = `list${this.prng.below(concurrentObjects) + concurrentObjects * Math.floor(this.appends / appendsPerList)}`
      if (this.prng.chance(0.5)) return { f: "list", key }
      this.appends++
      return { f: "append", key, value: this.transactions.value() }
    })
    return this.runSteps(member, steps)
  }

  private async runSteps(member: Member, steps: ReadonlyArray<ListStep>): Promise<Response> {
    // A new name each time: a client whose response was lost continues before its transaction has ended.
    const { end, ops } = this.transactions.begin(`t${this.transactions.value()}`)
    const response = await member.ask({ kind: "transaction", steps })
    const lists = response._tag === "Lists" ? response.lists.values() : undefined
    for (const step of steps) {
      if (step.f === "append") ops.push(step)
      else if (lists !== undefined) ops.push({ ...step, value: lists.next().value ?? [] })
    }
    end(lists !== undefined ? "ok" : response._tag === "Refused" ? "failed" : "unknown")
    return response
  }

  /** Reads everything once more, so that a lost write is noticed. All nodes must be running. */
  async readAll(member: Member): Promise<void> {
    const lists = new Set(this.transactions.history().flatMap(({ ops }) => ops.map(({ key }) => key)))
    const responses = await Promise.all([
      ...this.subjects.map((subject) => subject.finish(member)),
      ...Array.from(lists, (key) => this.runSteps(member, [{ f: "list", key }]))
    ])
    for (const response of responses) {
      if (response._tag !== "Done" && response._tag !== "Lists") {
        this.errors.push(`a read after the end of all faults: ${JSON.stringify(response)}`)
      }
    }
  }

  /** Checks all histories. Returns what is wrong, and which histories could not be decided. */
  validate(): ReadonlyArray<string> {
    const verdicts = this.subjects.map((subject) => subject.verdict())
    const history = this.transactions.history()
    const verdict = Serializability.check(history)
    return [
      ...this.errors,
      ...verdicts.flatMap((verdict) => (verdict._tag === "Linearizable" ? [] : [verdict.text])),
      ...(verdict.ok ? [] : [Serializability.format(history, verdict)])
    ]
  }
}
