/** Gives a process a `View` and a `follow` of the collection, and compares these copies with the model. */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Result from "effect/Result"
import * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import type { Followed } from "../../../src/data/collections/base/Changes.ts"
import * as View from "../../../src/data/collections/View.ts"
import { exactText } from "../schemas/exactText.ts"
import { until } from "../until.ts"
import { type Entry, isReadable, readingsOf } from "./Model.ts"
import type { Process, World } from "./World.ts"

/** What a consumer of `follow` has learned. */
class FollowedCopy {
  /** The text of each value by the text of its key, or `undefined` if the process can't read the value. */
  readonly entries = new Map<string, string | undefined>()
  hasSnapshot = false
  /** Why the stream has ended. */
  end: Cause.Cause<StoreError> | undefined = undefined
  /** Whether there was a time when its release was not promised to work. */
  mayFail = false
  private readonly isSet: boolean

  constructor(isSet: boolean) {
    this.isSet = isSet
  }

  private keyOf(key: unknown): string {
    return this.isSet ? exactText(key) : (key as string)
  }

  private textOf(key: unknown, value: unknown): string {
    return exactText(this.isSet ? key : value)
  }

  /** Throws if the element does not fit the copy. */
  apply(element: Followed<unknown, unknown>): void {
    const { entries } = this
    if (element._tag === "Snapshot") {
      entries.clear()
      for (const [key, value] of element.entries) entries.set(this.keyOf(key), this.textOf(key, value))
      for (const { key } of element.unreadable) if (key !== undefined) entries.set(this.keyOf(key), undefined)
      this.hasSnapshot = true
      return
    }
    if (element.key === undefined) return
    const key = this.keyOf(element.key)
    const oldText = "oldValue" in element ? this.textOf(element.key, element.oldValue) : undefined
    if (element._tag !== "Unreadable" && entries.get(key) !== oldText)
      throw new Error(`follow says ${element._tag} ${key} from ${oldText}, but the copy has ${entries.get(key)}`)
    if ("value" in element) entries.set(key, this.textOf(element.key, element.value))
    else if (element._tag === "Unreadable" && element.isPresent) entries.set(key, undefined)
    else entries.delete(key)
  }
}

interface Copies {
  readonly scope: Scope.Closeable
  view?: View.View<ReadonlyArray<unknown>> | undefined
  followed?: FollowedCopy | undefined
}

const copiesByProcess = new WeakMap<Process, Copies>()

export const stopCopies = (process: Process): Effect.Effect<void> => {
  const scope = copiesByProcess.get(process)?.scope
  return scope === undefined ? Effect.void : Scope.close(scope, Exit.void)
}

/** Starts the copies that a process lacks. They run until `stopCopies`, or the end of the history. */
export const startCopies = Effect.fnUntraced(function* (world: World, process: Process) {
  const { context, handle, release } = process
  const copies: Copies = copiesByProcess.get(process) ?? { scope: yield* Scope.fork(yield* Effect.scope) }
  copiesByProcess.set(process, copies)
  if (copies.view === undefined) {
    const make = Effect.provideService(View.make(handle.values), Scope.Scope, copies.scope)
    copies.view = Result.getOrUndefined(yield* world.attempt(process, "View", make, world.model.promises(release)))
  }
  if (copies.followed !== undefined || handle.follow === undefined) return
  const copy = (copies.followed = new FollowedCopy(world.kind.layout === "set"))
  noteRisks(world)
  world.log.push(`${process.label}: follow`)
  yield* Stream.runForEach(handle.follow, (element) => Effect.sync(() => copy.apply(element))).pipe(
    Effect.catchCause((cause) => Effect.sync(() => void (copy.end = cause))),
    Effect.provideContext(context),
    Effect.forkIn(copies.scope)
  )
  yield* settle(Effect.sync(() => (copy.hasSnapshot || copy.end !== undefined ? undefined : "follow has no snapshot")))
})

/** Call this after each step, because a copy fails when it meets a problem, and not when it is compared. */
export const noteRisks = ({ model, processes }: World): void => {
  for (const process of processes) {
    const followed = copiesByProcess.get(process)?.followed
    if (followed !== undefined && !model.admits(process.release)) followed.mayFail = true
  }
}

/** A copy that is still wrong after this many polls, which take about half a minute, will stay so. */
const maxLooks = 3_000

/** Waits until a copy has caught up. `look` returns what is wrong with it. */
const settle = (look: Effect.Effect<string | undefined>) =>
  Effect.suspend(() => {
    let looks = 0
    const pause = Effect.suspend(() => (looks < 20 ? Effect.yieldNow : Effect.sleep(Math.min(looks - 19, 10))))
    return Effect.map(
      until(look, (problem) => problem === undefined || ++looks > maxLooks, { pause }),
      (problem) => {
        if (problem !== undefined) throw new Error(problem)
      }
    )
  })

const explains = ({ release }: Process, entry: Entry, text: string | undefined): boolean =>
  readingsOf(release, entry).some((reading) => reading.text === text)

const problemOfFollow = (
  world: World,
  process: Process,
  { end, entries: copy, mayFail }: FollowedCopy
): string | undefined => {
  const { entries, kind, model } = world
  if (end !== undefined) {
    const error = Result.getOrUndefined(Cause.findError(end))
    if (error?.reason._tag === "SchemaMismatch" && mayFail) return undefined
    throw new Error(`follow has failed. ${Cause.pretty(end)}`)
  }
  const isRight = (entry: (typeof entries)[number]) => {
    const text = copy.get(entry.key)
    if (text !== undefined) return explains(process, entry, text)
    // The copy can't list an element of a set that it can't read.
    return (
      (copy.has(entry.key) || kind.layout === "set") &&
      !(model.admits(process.release) && isReadable(process.release, entry))
    )
  }
  const wrong = entries.find((entry) => !isRight(entry))?.key ?? [...copy.keys()].find((key) => !model.entries.has(key))
  return wrong === undefined ? undefined : `The copy of follow is wrong about ${wrong}: it has ${copy.get(wrong)}`
}

const problemOfView = (world: World, process: Process, current: Result.Result<ReadonlyArray<unknown>, StoreError>) => {
  const { entries, model } = world
  if (Result.isFailure(current))
    return model.promises(process.release) ? `The View must be readable. ${current.failure.message}` : undefined
  const texts = current.success.map(exactText)
  const isRight = texts.length === entries.length && entries.every((entry, i) => explains(process, entry, texts[i]))
  return isRight ? undefined : `The View is wrong, and does not say so: it has ${texts.join(", ")}`
}

/** Each copy of a process must become right, or fail with a typed error. */
export const compareCopies = Effect.fnUntraced(function* (world: World, process: Process) {
  const copies: Partial<Copies> = copiesByProcess.get(process) ?? {}
  const { followed, view } = copies
  if (view !== undefined || followed !== undefined) world.log.push(`${process.label}: compare its copies`)
  if (view !== undefined) {
    const current = Effect.result(View.current(view))
    yield* settle(Effect.map(current, (result) => problemOfView(world, process, result)))
    world.count(`View: ${Result.isSuccess(yield* current) ? "right" : "fails"}`)
  }
  if (followed === undefined) return
  yield* settle(Effect.sync(() => problemOfFollow(world, process, followed)))
  if (followed.end !== undefined) copies.followed = undefined
  else
    world.count(`follow: ${[...followed.entries.values()].includes(undefined) ? "has an unreadable entry" : "right"}`)
})
