/**
 * Tests all collections (maps, queues, topics and others) on a store of your choice. A seeded random program runs on
 * each collection and on a plain JavaScript model of it, alone and inside transactions. Both must give the same
 * results. More tests cover concurrent use, time, interruption and programs of different versions:
 *
 * ```ts
 * CollectionSuite.suite("mine", { layer: () => layer({}) })
 * ```
 *
 * A failure prints the step, both results, and `WEFT_SEED=<seed>`, which replays it. `WEFT_SCALE=full` runs 20 times as
 * many steps.
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { TestClock } from "effect/testing"
import { describe, it } from "vitest"
import { Backend } from "../../src/backend/Backend.ts"
import { Store } from "../../src/stm/store/Store.ts"
import { archiveLaws } from "./collections/archiveLaws.ts"
import { atomicityLaws } from "./collections/atomicityLaws.ts"
import { backupLaws } from "./collections/backupLaws.ts"
import { branchLaws } from "./collections/branchLaws.ts"
import { bulkLaws } from "./collections/bulkLaws.ts"
import { closingLaw } from "./collections/closingLaws.ts"
import { concurrentLaws } from "./collections/concurrentLaws.ts"
import { copyLaws } from "./collections/copyLaws.ts"
import { counterLaws } from "./collections/counterLaws.ts"
import { deadMessageLaws, storedLetterLaws } from "./collections/deadMessageLaws.ts"
import { deliveryLaws } from "./collections/deliveryLaws.ts"
import { emptyLaws } from "./collections/emptyLaws.ts"
import { exactExportLaws } from "./collections/exactExportLaws.ts"
import { expiryLaws } from "./collections/expiryLaws.ts"
import { followLaws } from "./collections/followLaws.ts"
import { guessLaw } from "./collections/guessLaw.ts"
import { idleLaws } from "./collections/idleLaws.ts"
import { indexChangeTimeLaws } from "./collections/indexChangeLaws.ts"
import { indexLaws } from "./collections/indexLaws.ts"
import { indexReleaseLaws } from "./collections/indexReleaseLaws.ts"
import { indexUseLaws } from "./collections/indexUseLaws.ts"
import { orderLaws } from "./collections/orderLaws.ts"
import { interruptionLaws } from "./collections/interruptionLaws.ts"
import { listenLaws } from "./collections/listenLaws.ts"
import { liveLaws, liveTimeLaws } from "./collections/liveLaws.ts"
import { longCallLaws } from "./collections/longCallLaws.ts"
import { lossLaws } from "./collections/lossLaws.ts"
import { migrationLaws } from "./collections/migrationLaws.ts"
import { releaseLaws } from "./collections/releaseLaws.ts"
import { newFieldLaws } from "./collections/newFieldLaws.ts"
import { optionLaws } from "./collections/optionLaws.ts"
import { overlapLaw } from "./collections/overlapLaw.ts"
import { ownWriteLaws } from "./collections/ownWriteLaws.ts"
import { readModelLaw } from "./collections/readModelLaw.ts"
import { docLaws } from "./collections/subjects/docSubject.ts"
import { check, type Subject } from "./collections/subjects/Subject.ts"
import { subjects } from "./collections/subjects/subjects.ts"
import { streamLaws } from "./collections/streamLaws.ts"
import { timeLaws } from "./collections/timeLaws.ts"
import { topicLaws, topicTimeLaws } from "./collections/topicLaws.ts"
import { unreadableLaws } from "./collections/unreadableLaws.ts"
import { versionLaws } from "./collections/versionLaws.ts"
import { allJobLaws } from "./jobs/allJobLaws.ts"
import { chooseSeed } from "../../testing/Prng.ts"
import { isFullScale } from "../../testing/scale.ts"
import { CurrentKind, schemaKinds } from "./schemas/schemaKinds.ts"
import { checkHistories } from "./SchemaHistories.ts"
import { workflowLaws } from "./workflows/workflowLaws.ts"

export interface Options<E = unknown> {
  /** Returns a new, empty store at each call. */
  readonly layer: () => Layer.Layer<Backend, E>
  /** Number of steps of each program. Default 300, or 20 times that with `WEFT_SCALE=full`. */
  readonly steps?: number | undefined
  /** Time limit of one test in milliseconds. Default 180,000. `WEFT_SCALE=full` takes 20 times that. */
  readonly timeoutMillis?: number | undefined
}

export { subjects } from "./collections/subjects/subjects.ts"
export { check, type Subject } from "./collections/subjects/Subject.ts"

/** Hides the synchronous methods of a store. Transactions then use it as they use a store behind a network. */
export const withoutSyncMethods = <E>(layer: Layer.Layer<Backend, E>): Layer.Layer<Backend, E> =>
  Layer.effect(
    Backend,
    Effect.map(Backend, ({ capabilities, changes, commit, outcome, raiseEpoch, read }) =>
      Backend.of({
        capabilities,
        changes,
        // Delays each response by one iteration of the scheduler, as a store in another process would.
        commit: (requests) => Effect.andThen(Effect.yieldNow, commit(requests)),
        outcome,
        raiseEpoch,
        read: (request) => Effect.andThen(Effect.yieldNow, read(request))
      })
    )
  ).pipe(Layer.provide(layer))

/** The laws that can run with any kind of Schema, because their collections get their Schemas from `ofKind`. */
const lawsOfAnySchema = {
  onRealClock: [
    ...bulkLaws,
    ...concurrentLaws,
    ...interruptionLaws,
    ...topicLaws,
    ...deadMessageLaws,
    ...followLaws,
    ...streamLaws,
    ...longCallLaws,
    ...liveLaws
  ],
  onTestClock: [...liveTimeLaws, ...timeLaws, ...topicTimeLaws, ...deliveryLaws, ...allJobLaws]
}

/** Registers the models and these laws again for each kind of Schema that has transformations. */
export const suiteOfSchemaKinds = <E>(name: string, options: Options<E>): void => {
  describe.for(Object.entries(schemaKinds))(`${name} > collections with %s`, ([, kind]) => {
    const test = (title: string, body: () => Effect.Effect<void, unknown>) =>
      it(title, () => Effect.runPromise(Effect.provideService(body(), CurrentKind, kind)))
    const store = () => Store.layer(options.layer())
    for (const subject of subjects) test(subject.name, () => run(subject, options))
    for (const law of lawsOfAnySchema.onRealClock) test(law.name, () => Effect.provide(law.run, store()))
    for (const law of lawsOfAnySchema.onTestClock)
      test(law.name, () => Effect.provide(law.run, [store(), TestClock.layer()]))
  })
}

/** Registers one test per collection, and one per law (a rule that always holds). */
export const suite = <E>(name: string, options: Options<E>): void => {
  const timeout = (isFullScale ? 20 : 1) * (options.timeoutMillis ?? 180_000)
  describe(`${name} > collections`, () => {
    for (const subject of subjects) {
      it(subject.name, { timeout }, () => Effect.runPromise(run(subject, options)))
    }
    for (const law of [
      ...backupLaws,
      ...branchLaws,
      ...lawsOfAnySchema.onRealClock,
      ...copyLaws,
      ...docLaws,
      ...indexLaws,
      ...indexReleaseLaws,
      ...indexUseLaws,
      ...orderLaws,
      ...listenLaws,
      ...storedLetterLaws,
      ...versionLaws
    ]) {
      it(law.name, { timeout }, () =>
        Effect.runPromise(law.run.pipe(Effect.provide(Store.layer(options.layer())), Effect.scoped))
      )
    }
    it("values keep their meaning in generated histories of Schema changes", { timeout }, async () => {
      await Effect.runPromise(checkHistories({ layer: options.layer, histories: 12 }))
    })
    for (const law of [...expiryLaws, ...idleLaws, guessLaw]) {
      it(law.name, { timeout }, () => Effect.runPromise(Effect.provide(law.run, options.layer())))
    }
    for (const law of [overlapLaw, readModelLaw]) {
      it(law.name, { timeout }, () => {
        const onOneConnection = Backend.use((backend) => law.run(Layer.succeed(Backend, backend)))
        return Effect.runPromise(Effect.provide(onOneConnection, options.layer()))
      })
    }
    it(closingLaw.name, { timeout }, () => Effect.runPromise(closingLaw.run(() => Store.layer(options.layer()))))
    for (const law of [
      ...archiveLaws,
      ...exactExportLaws,
      ...atomicityLaws,
      ...counterLaws,
      ...optionLaws,
      ...ownWriteLaws,
      ...lawsOfAnySchema.onTestClock,
      ...indexChangeTimeLaws,
      ...migrationLaws,
      ...releaseLaws,
      ...emptyLaws,
      ...newFieldLaws,
      ...lossLaws,
      ...unreadableLaws,
      ...workflowLaws
    ]) {
      const { run } = law
      it(law.name, { timeout }, () =>
        Effect.runPromise(
          run.pipe(Effect.provide(Layer.mergeAll(Store.layer(options.layer()), TestClock.layer())), Effect.scoped)
        )
      )
    }
  })
}

/** Compares one collection with its model on a new store. Fails at the first difference. */
export const run = <E>(subject: Subject<any, any>, options: Options<E>): Effect.Effect<void, unknown> => {
  const seed = chooseSeed()
  const steps = (options.steps ?? 300) * (isFullScale ? 20 : 1)
  return check(subject, seed, steps).pipe(
    Effect.provide(Layer.mergeAll(Store.layer(options.layer()), TestClock.layer())),
    Effect.scoped
  )
}
