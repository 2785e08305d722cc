/** The state of one history: two stores, the releases and processes of an application, the model, and what happened. */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Result from "effect/Result"
import type * as Context from "effect/Context"
import type * as Scope from "effect/Scope"
import { Backend } from "../../../src/backend/Backend.ts"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import type { Prng } from "../../../testing/Prng.ts"
import { exactText } from "../schemas/exactText.ts"
import type { Handle, Kind, Operation, Target } from "./kinds.ts"
import { type Entry, Model, type Reading, readingsOf } from "./Model.ts"
import { formatRelease, type Release } from "./releases.ts"

/** A running release, with a `Store` and a handle of its own. */
export interface Process {
  readonly label: string
  readonly release: Release
  readonly handle: Handle
  readonly context: Context.Context<Store>
}

/** How often each kind of step and outcome occurred. */
export type Counts = Map<string, number>

export type Step = Effect.Effect<void, unknown, Scope.Scope>

export type Backends = readonly [current: Backend["Service"], other: Backend["Service"]]

/** What an operation may fail with if its success is not promised. */
const refusals: ReadonlyArray<string> = ["SchemaMismatch", "Undecodable"]

const mapKeys = ["a", "b", "c", "d", "e"]

export class World {
  readonly random: Prng
  readonly name: string
  readonly log: Array<string> = []
  private readonly counts: Counts
  backends: Backends
  kind: Kind
  model: Model
  /** The oldest first. */
  releases: Array<Release> = []
  processes: Array<Process> = []
  /** The model of the collection that the other store has a stale copy of. */
  copied: Model | undefined = undefined
  private lastSerial = 0

  constructor(random: Prng, kind: Kind, backends: Backends, counts: Counts) {
    this.random = random
    this.name = `history ${random.seed}`
    this.kind = kind
    this.model = new Model(kind.mustMigrateFirst)
    this.backends = backends
    this.counts = counts
  }

  /** Returns a higher number at each call. */
  serial(): number {
    return ++this.lastSerial
  }

  count(what: string): void {
    this.counts.set(what, (this.counts.get(what) ?? 0) + 1)
  }

  openStore(backend = this.backends[0]): Effect.Effect<Context.Context<Store>, never, Scope.Scope> {
    return Layer.build(Store.layer(Layer.succeed(Backend, backend)))
  }

  /** Adds a release, and starts it. */
  deploy(release: Release): Effect.Effect<Process, never, Scope.Scope> {
    this.log.push(`release ${this.releases.push(release)} of the ${this.kind.name}: ${formatRelease(release)}`)
    return this.start(release)
  }

  /** Starts a release. Its previous process is no longer used. */
  start(release: Release): Effect.Effect<Process, never, Scope.Scope> {
    return Effect.map(this.openStore(), (context) => {
      const label = `release ${this.releases.indexOf(release) + 1} (V${release.version.number})`
      const process = { label, release, handle: this.kind.make(this.name, release), context }
      this.log.push(`${label} starts`)
      this.processes = [...this.processes.filter((each) => each.release !== release), process]
      return process
    })
  }

  /** The entries of the model, in the order of the collection. */
  get entries(): ReadonlyArray<Target & Entry> {
    const keys = [...this.model.entries.keys()]
    if (this.kind.layout === "keyed" || this.kind.layout === "set") keys.sort()
    return keys.map((key, position) => ({ ...this.model.entries.get(key)!, key, position }))
  }

  /** The key for a new value. */
  keyFor(value: unknown): string {
    const { layout } = this.kind
    if (layout === "keyed") return this.random.pick(mapKeys)
    return layout === "single" ? "it" : layout === "set" ? exactText(value) : `${this.serial()}`
  }

  /** Runs an operation. Throws if it fails although it is promised, unless the error is one of `alsoAllowed`. */
  attempt<A>(
    process: Process,
    text: string,
    operation: Operation<A>,
    isPromised: boolean,
    alsoAllowed: ReadonlyArray<string> = []
  ): Effect.Effect<Result.Result<A, StoreError>> {
    const line = this.log.push(`${process.label}: ${text}`) - 1
    return Effect.map(Effect.result(Effect.provideContext(operation, process.context)), (result) => {
      if (Result.isSuccess(result)) return result
      const { _tag, message } = result.failure.reason
      this.log[line] += ` -> ${_tag}`
      this.count(`error: ${_tag}`)
      if (alsoAllowed.includes(_tag) || (!isPromised && refusals.includes(_tag))) return result
      throw new Error(`${isPromised ? "This must succeed" : "This error is not allowed"}. ${_tag}: ${message}`)
    })
  }

  /** Returns the readings of an entry that explain a value. Throws if there is none. */
  verify({ release }: Process, entry: Entry, value: unknown): ReadonlyArray<Reading> {
    const text = exactText(value)
    const allowed = readingsOf(release, entry)
    const matching = allowed.filter((reading) => reading.text === text)
    if (matching.length > 0) {
      this.count(`read: ${matching[0]!.how}`)
      if (matching[0]!.how === "migrated") this.count(`migrated: ${this.kind.name}`)
      if (matching[0]!.how === "migrated back") this.count(`migrated back: ${this.kind.name}`)
      return matching
    }
    const stored = entry.candidates.map((each) => `V${each.version.number} ${exactText(each.value)}`).join(" or ")
    const expected = allowed.map((reading) => reading.text).join(" or ") || "an error"
    throw new Error(`A wrong value.\n  stored:   ${stored}\n  expected: ${expected}\n  read:     ${text}`)
  }
}
