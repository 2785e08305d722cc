/** A process of the application. It runs the commands that `AppProcess.ts` sends, each on a connection of its own. */
import * as fs from "node:fs"
import * as NodeFileSystem from "@effect/platform-node/NodeFileSystem"
import { Cause, Deferred, Effect, Exit, Fiber, Layer, Logger, Option, Scope, Stream } from "effect"
import { Archive, Backup, Sessions } from "@weft/domain"
import { type Access, grant, layerOf, serve } from "./access.ts"
import { collections, Handles } from "./api.ts"
import { generousMillis, type Step } from "./Feature.ts"
import { finish, inspect, type Selection, takeAndHang, write } from "./features.ts"
import { exclusive, watchForTheDead } from "./locks.ts"
import { manyStoresAt } from "./manyStores.ts"
import { messageShapes } from "./messageShapes.ts"
import { seed } from "./samples.ts"

/** Workers log what they can't read, and go on waiting. Such a log fails each command, long before its time limit. */
const troubles = /Undecodable|SchemaMismatch|AssertionError|has stalled/
const trouble = Deferred.makeUnsafe<never>()

const logger = Logger.map(Logger.formatSimple, (line) => {
  console.log(line)
  if (troubles.test(line)) Deferred.doneUnsafe(trouble, Effect.die("The log shows work that can't be done"))
})

const run = <A>(self: Effect.Effect<A, unknown>, lease = generousMillis): Promise<A> =>
  Effect.raceFirst(Effect.flatMap(Effect.forkDetach(self), Fiber.join), Deferred.await(trouble)).pipe(
    Effect.provideService(Sessions.Lease, lease),
    Effect.provide(Logger.layer([logger])),
    Effect.catchCause((cause) => Effect.die(`${Cause.pretty(cause)}\nWEFT_SEED=${seed}`)),
    Effect.runPromise
  )

const opened = <A>(access: Access, step: Step<A>) =>
  Effect.flatMap(Layer.build(layerOf(access)), (services) => Effect.provide(step, services))

const on = <A>(access: Access, step: Step<A>) => run(Effect.scoped(opened(access, step)))

/** What a command leaves open until `close`. */
let kept = Scope.makeUnsafe()

const keep = <A>(access: Access, step: Step<A>, lease?: number) => run(Scope.provide(opened(access, step), kept), lease)

/** Only for what may lose its lease without harm. */
const shortLease = 4_000

const commands = {
  write: (access: Access, selection: Selection, batch: string) => on(access, write(selection, batch)),
  inspect: (access: Access, selection: Selection, batch: string) => on(access, inspect(selection, batch)),
  finish: (access: Access, selection: Selection, batches: ReadonlyArray<string>) =>
    on(access, finish(selection, batches)),
  takeAndHang: (access: Access) => keep(access, takeAndHang, shortLease),
  watchForTheDead: (access: Access) => keep(access, watchForTheDead, shortLease),
  /** Makes the simplest call. Returns its error, if it fails. */
  connect: (access: Access) =>
    on(
      access,
      Handles.use(({ counter }) => counter.get)
    ).then(() => undefined, String),
  grant: (access: Access) => on(access, grant),
  serve: (access: Access) => keep(access, serve),
  grantAndServe: (access: Access) => keep(access, Effect.andThen(grant, serve)),
  holdLocks: (access: Access) =>
    keep(
      access,
      Effect.flatMap(
        exclusive,
        Effect.forEach((lock) => Effect.asVoid(lock.scoped))
      )
    ),
  freeLocks: (access: Access) =>
    on(
      access,
      Effect.flatMap(
        exclusive,
        Effect.forEach((lock) => Effect.map(lock.withLockIfFree(Effect.void), Option.isSome))
      )
    ),
  close: async () => {
    await run(Scope.close(kept, Exit.void))
    kept = Scope.makeUnsafe()
  },
  export: async (access: Access, path: string) =>
    fs.writeFileSync(path, await on(access, Stream.mkString(Archive.export(Object.values(collections))))),
  import: (access: Access, path: string) =>
    on(access, Stream.runDrain(Archive.import(Object.values(collections), Stream.make(fs.readFileSync(path, "utf8"))))),
  backUp: (access: Access, path: string) => on(access, Effect.provide(Backup.toFile(path), NodeFileSystem.layer)),
  restore: (access: Access, path: string) => on(access, Backup.restore(Stream.make(fs.readFileSync(path)))),
  writeManyStores: (prefix: string) => run(manyStoresAt(prefix).write),
  checkManyStores: (prefix: string) => run(manyStoresAt(prefix).check),
  messageShapes
}

export type Commands = typeof commands

export interface Reply {
  readonly id: number
  readonly value?: unknown
  readonly error?: string
}

process.on("message", ({ args, id, name }: { id: number; name: keyof Commands; args: Array<never> }) => {
  const command: (...args: Array<never>) => Promise<unknown> = commands[name]
  command(...args).then(
    (value) => process.send!({ id, value } satisfies Reply),
    (error) => process.send!({ id, error: String(error) } satisfies Reply)
  )
})
process.on("disconnect", () => process.exit())
