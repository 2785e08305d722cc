/**
 * Implements `Backend` for the store in the memory of this process. A `Machine` holds the cells and decides the
 * commits. This file adds the effects, and the change streams that wait for a commit. The Raft store uses these
 * streams, too.
 */
import * as Effect from "effect/Effect"
import * as Base64Url from "effect/encoding/Base64Url"
import { constant } from "effect/Function"
import * as Layer from "effect/Layer"
import * as Stream from "effect/Stream"
import { Backend, type Capabilities, type Limits } from "./Backend.ts"
import { rules } from "../core/commits/Apply.ts"
import { Machine } from "../core/machine/Machine.ts"
import { feed, type Log, read } from "../core/machine/MachineReads.ts"
import { type Wanted, WaitingStreams } from "../core/machine/WaitingStreams.ts"
import type { ChangesRequest, Change } from "../core/commits/Commit.ts"
import { epochOf, type Version } from "../core/commits/Version.ts"
import { DefaultLimits, givenLimits, type LimitOptions } from "./DefaultLimits.ts"
import { epochAfter } from "./epochAfter.ts"
import { closedError } from "./errors.ts"
import type { StoreError } from "./StoreError.ts"
import { sharedByCopies } from "./copies.ts"
import { checkOptions } from "./input/knownOptions.ts"

/** The settings of an in-memory store. */
export interface Options {
  /** Overrides the store's size and retention limits. docs/guide/limits.md lists them. */
  readonly limits?: LimitOptions | undefined
  /** The version to start from. `Version.make(n, 0)` starts epoch n, as after n losses of commits. */
  readonly version?: Version | undefined
}

/** Makes a store in memory. Throws `RangeError` if a limit is not a whole number of at least 1. */
export const make = (options: Options = {}): Backend["Service"] => {
  checkOptions("InprocBackend.make", options, { limits: true, version: true })
  return of(machineWith({}, options))
}

/** Wraps existing data. `Machine` holds the cells and the recent commits, and decides which commits succeed. */
export const of = (machine: Machine): Backend["Service"] => ({
  capabilities: capabilities(machine),
  read: (request) => Effect.sync(() => read(machine, request)),
  commit: (requests) => Effect.sync(() => machine.commit(requests)),
  changes: (request) => changes(machine, request),
  outcome: (id) => Effect.sync(() => machine.outcome(id)),
  raiseEpoch: (above) =>
    Effect.map(epochAfter(above), (version) => {
      if (epochOf(machine.version) > epochOf(above)) return
      machine.raiseEpoch(version)
      streamsOf(machine).wakeAll()
    }),
  location: constant({ name: Base64Url.encode(globalThis.crypto.getRandomValues(new Uint8Array(12))) }),
  sync: machine
})

const machineWith = (defaults: Partial<Limits>, options: Options): Machine =>
  new Machine({ ...options, limits: { ...defaults, ...givenLimits(options.limits) } })

/**
 * Makes a Layer with its own store in memory.
 *
 * - Cost: all data is in the heap of this process, and a commit needs no round trip.
 */
export const layer = (options: Options = {}): Layer.Layer<Backend> => {
  checkOptions("InprocBackend.layer", options, { limits: true, version: true })
  return Layer.effect(
    Backend,
    Effect.gen(function* () {
      const machine = machineWith(yield* DefaultLimits, options)
      yield* Effect.addFinalizer(() => Effect.sync(() => streamsOf(machine).close()))
      return Backend.of(of(machine))
    })
  )
}

/**
 * Returns a function that gives each name a store in memory, for the option `backend` of `Tenants` in a test. Unlike
 * with `layer`, a store keeps its data while it is closed, for as long as you keep the function.
 *
 * - Cost: as `layer`, for each name that was ever opened.
 */
export const byName = (options: Options = {}): ((name: string) => Layer.Layer<Backend>) => {
  checkOptions("InprocBackend.byName", options, { limits: true, version: true })
  const stores = new Map<string, Backend["Service"]>()
  return (name) =>
    Layer.effect(
      Backend,
      Effect.map(DefaultLimits, (defaults) => {
        if (!stores.has(name)) stores.set(name, Backend.of(of(machineWith(defaults, options))))
        return stores.get(name)!
      })
    )
}

const capabilities = (machine: Machine): Capabilities => ({
  name: "inproc",
  durability: "memory",
  reach: "process",
  rules,
  limits: machine.limits,
  isEphemeral: true
})

/**
 * A source of recent commits: a `Machine`, or another store that remembers them. `watchKeys` calls the listener after each
 * new one.
 */
export interface Recent extends Log, Pick<Machine, "recent"> {
  readonly watchKeys: (listener: () => void) => () => void
}

/** The change streams of a store that wait for a commit. */
class Streams {
  isClosed = false
  private readonly machine: Recent
  private readonly waiting = new WaitingStreams()
  private stopWatching: (() => void) | undefined = undefined

  constructor(machine: Recent) {
    this.machine = machine
  }

  /**
   * Waits for a wanted commit after `from`, or until the store is closed. Returns from where to continue. Checks
   * again after subscribing, because another fiber may have committed in between.
   */
  waitForCommit(from: Version, wanted: Wanted): Effect.Effect<Version> {
    return Effect.callback((resume) => {
      const { machine, waiting } = this
      if (machine.version !== from || this.isClosed) return resume(Effect.succeed(from))
      // Resumes outside the committer's call stack, because the subscriber may commit, too.
      const remove = waiting.add(from, wanted, (next) => queueMicrotask(() => resume(Effect.succeed(next))))
      this.stopWatching ??= machine.watchKeys(() => {
        waiting.notify(machine.recent)
        this.stopIfUnused()
      })
      return Effect.sync(() => {
        remove()
        this.stopIfUnused()
      })
    })
  }

  private stopIfUnused(): void {
    if (this.waiting.size > 0) return
    this.stopWatching?.()
    this.stopWatching = undefined
  }

  close(): void {
    this.isClosed = true
    this.wakeAll()
  }

  wakeAll(): void {
    this.waiting.wakeAll()
    this.stopIfUnused()
  }
}

const streamsByStore = sharedByCopies("memoryStreams", () => new WeakMap<Recent, Streams>())

const streamsOf = (machine: Recent): Streams => {
  let streams = streamsByStore.get(machine)
  if (streams === undefined) streamsByStore.set(machine, (streams = new Streams(machine)))
  return streams
}

/**
 * Streams the commits after a version. Reads them on demand, so nothing is buffered for a slow subscriber. If it falls
 * too far behind, it gets a `Gap`. Fails when the store is closed.
 */
export const changes = (machine: Recent, request: ChangesRequest): Stream.Stream<Change, StoreError> =>
  Stream.fromPull(
    Effect.sync(() => {
      const streams = streamsOf(machine)
      let from = request.from
      let hasStarted = false
      const next: Effect.Effect<readonly [Change, ...Array<Change>], StoreError> = Effect.suspend(() => {
        if (streams.isClosed) return Effect.fail(closedError())
        const { elements, resume } = feed(machine, request, from, hasStarted)
        hasStarted = true
        from = resume
        const [first, ...rest] = elements
        if (first !== undefined) return Effect.succeed([first, ...rest] as const)
        return Effect.flatMap(streams.waitForCommit(from, request), (wanted) => {
          from = wanted
          return next
        })
      })
      return next
    })
  )
