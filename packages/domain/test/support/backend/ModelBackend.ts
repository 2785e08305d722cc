/**
 * Offers the reference store of the tests as a `Backend`, the interface of all stores. Then the test suite can run on
 * the reference itself, which shows that the tests and the reference agree.
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Stream from "effect/Stream"
import { Backend, type Limits } from "../../../src/backend/Backend.ts"
import * as Apply from "../../../src/core/commits/Apply.ts"
import type { Change, ChangesRequest, Entry, Range, ReadReply, ReadRequest } from "../../../src/core/commits/Commit.ts"
import { select } from "../../../src/core/machine/MachineReads.ts"
import * as Version from "../../../src/core/commits/Version.ts"
import { Model } from "../../../testing/backend/Model.ts"

/** Makes a Layer with a new reference store. */
export const layer = (limits: Partial<Limits> = {}, version: Version.Version = Version.none): Layer.Layer<Backend> =>
  Layer.sync(Backend, () => {
    const model = new Model(limits, version)
    let listeners: ReadonlyArray<() => void> = []
    const notifyListeners = (): void => {
      const calledNow = listeners
      listeners = []
      for (const listener of calledNow) queueMicrotask(listener)
    }
    const waitForCommit = (from: Version.Version): Effect.Effect<void> =>
      Effect.callback<void>((resume) => {
        if (model.version !== from) resume(Effect.void)
        else listeners = [...listeners, () => resume(Effect.void)]
      })
    return Backend.of({
      capabilities: {
        name: "model",
        durability: "memory",
        reach: "process",
        rules: Apply.rules,
        limits: model.limits
      },
      read: (request) => Effect.sync(() => read(model, request)),
      commit: (requests) =>
        Effect.sync(() => {
          const replies = model.commit(requests)
          notifyListeners()
          return replies
        }),
      changes: (request) =>
        Stream.fromPull(
          Effect.sync(() => {
            let from = request.from
            const next: Effect.Effect<readonly [Change, ...Array<Change>]> = Effect.suspend(() => {
              const [first, ...rest] = changesAfter(model, request, from)
              if (first === undefined) return Effect.flatMap(waitForCommit(from), () => next)
              from = model.version
              return Effect.succeed([first, ...rest] as const)
            })
            return next
          })
        ),
      outcome: (id) => Effect.sync(() => model.outcome(id))
    })
  })

const read = (model: Model, { at, keys, ranges }: ReadRequest): ReadReply => {
  const { version } = model
  const reply = {
    version,
    cells: keys.map((key) => model.cell(key)),
    ranges: ranges.map((range) => entriesOf(model, range))
  }
  if (at === undefined || at === version) return reply
  if (at > version || at < model.lowWatermark) return { ...reply, changed: "unknown" }
  const since = model.commits.filter((commit) => commit.version > at)
  return { ...reply, changed: since.flatMap(({ changes }) => changes.map(({ key }) => key)) }
}

const entriesOf = (model: Model, { end, limit, reverse, start }: Range): ReadonlyArray<Entry> => {
  const entries = model.entries(start, end)
  return (reverse === true ? entries.toReversed() : entries).slice(0, limit)
}

const changesAfter = (model: Model, request: ChangesRequest, from: Version.Version): ReadonlyArray<Change> => {
  const to = model.version
  if (from === to) return []
  if (from > to || Version.epochOf(from) !== Version.epochOf(to)) return [{ _tag: "Gap", from, to, reason: "epoch" }]
  if (from < model.lowWatermark) return [{ _tag: "Gap", from, to, reason: "trimmed" }]
  return model.commits
    .filter(({ version }) => version > from)
    .map((record) => select(record, request) ?? { _tag: "Progress", version: record.version })
}
