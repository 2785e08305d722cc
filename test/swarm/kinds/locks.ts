/**
 * The swarm's model (see `Kind.ts`) of a map whose updates are a read and a write in two transactions. Only a lock and
 * its fence make them atomic.
 */
import { Effect, Option, Record, Schema } from "effect"
import { Coordination, DMap, Lock, Store, Tx } from "@weft/domain"
import { Recovery } from "../../../packages/domain/src/data/leases/Recovery.ts"
import { runAction } from "../../../packages/domain/src/data/sessions/cleanup.ts"
import { type Fence, Fences } from "../../../packages/domain/src/stm/fences/LockFences.ts"
import * as Operation from "../../../packages/domain/src/stm/operations/Operation.ts"
import { oneOf, suffix, value } from "./arguments.ts"
import { kind, rowsFor, type Work } from "./Kind.ts"
import { textOf, type Value } from "./schemas.ts"
import * as Table from "./Table.ts"

interface Guarded {
  readonly map: DMap.DMap<number, Value>
  readonly locks: ReturnType<typeof Lock.make>
  readonly semaphore: Coordination.Semaphore<any>
  /** Has permits for all, so nobody waits for one that is revoked. */
  readonly revocable: Coordination.Semaphore<any>
  readonly election: Coordination.Election<any>
}

const { read, write } = rowsFor<Guarded, Table.Table>()

const holdMillis = oneOf(0, 2, 15)

const alone = { runsOnly: "alone", needsLock: true } as const

const update = ({ map }: Guarded, key: number, append: (old?: Value) => Value, millis: number) =>
  Effect.flatMap(map.get(key), (old) => Effect.delay(map.set(key, append(Option.getOrUndefined(old))), millis))

/** The ways to exclude others. Each protects a key of its own, unless it takes a lock of the tree. */
const guards = {
  key: [0, ({ locks }, work) => locks.write("/map/0").withLock(work)],
  otherKey: [1, ({ locks }, work) => locks.write("/map/1").withLock(work)],
  map: [0, ({ locks }, work) => locks.write("/map").withLock(work)],
  downgraded: [
    1,
    ({ locks }, work) =>
      Effect.scoped(
        Effect.flatMap(locks.write("/map").scoped, ({ downgrade, guard }) =>
          Effect.andThen(downgrade({ write: ["/map/1"] }), guard(work))
        )
      )
  ],
  semaphore: [2, ({ semaphore }, work) => semaphore.take(2).withLock(work)],
  election: [3, ({ election }, work) => election.lead(() => work)]
} satisfies Record<string, readonly [key: number, (h: Guarded, work: Work) => Work]>

/** Releases a lock behind its holder's back, as the cleanup after a lost session does. Other locks of the session stay. */
const revoke = ({ actionKey }: Fence): Work =>
  Operation.make(Store, "revoke", (tx) => {
    const action = tx.get(actionKey)
    if (action !== undefined) runAction(tx, actionKey, action, { max: Infinity, suspects: 1, recovery: new Recovery() })
  }).pipe(Effect.provideService(Fences, []), Tx.outside)

const ofLostLocks = 4

/** When a write loses its lock. */
const moments = {
  before: (lose, set) => Effect.andThen(lose, set),
  beforeTransaction: (lose, set) => Effect.andThen(lose, Tx.transact(set)),
  inTransaction: (lose, set) => Tx.transact(Effect.andThen(lose, set)),
  beforeCommit: (lose, set) => Tx.transact(Effect.andThen(set, lose))
} satisfies Record<string, (lose: Work, set: Work) => Work>

/** Holds a lock on a path and a permit, loses one of them, and tries to write. Nothing may commit. */
const setUnderLostLock = (h: Guarded, value: Value, moment: keyof typeof moments, lost: "path" | "permit") => {
  const work = Effect.flatMap(Fences, (fences) => {
    const fence = fences.at(lost === "path" ? -2 : -1)
    // The fences of a typed client are in its server.
    return fence?.engine === undefined ? Effect.void : moments[moment](revoke(fence), h.map.set(ofLostLocks, value))
  })
  const path = h.locks.write(`/lost/${textOf(value)}`)
  return Effect.catchIf(
    path.withLock(h.revocable.take(1).withLock(work)),
    (error) => Lock.LockError.is(error) && error.reason._tag === "LockLost",
    () => Effect.void
  )
}

export const lockedMap = kind<Guarded, Table.Table>({
  declare: ({ name, use, values }) => ({
    map: use(DMap.make(name, { key: Schema.Int, ...values })),
    locks: use(Lock.make(`${name}Locks`)),
    semaphore: use(Coordination.semaphore(`${name}Permits`, { permits: 3 })),
    revocable: use(Coordination.semaphore(`${name}Revocable`, { permits: 1_000 })),
    election: use(Coordination.election(`${name}Leader`))
  }),
  empty: {},
  staples: ["updateUnderLock"],
  isPermanent: true,
  rows: {
    contents: read([], ({ map }) => map.entries(), Table.entries),
    readUnderLock: read(
      [holdMillis],
      ({ locks, map }, millis) =>
        locks.read("/map").withLock(Effect.all([map.get(0), Effect.delay(map.get(1), millis)])),
      (m) => [Table.get(m, 0), Table.get(m, 1)],
      alone
    ),
    setUnderLostLock: write(
      [value, oneOf(...Record.keys(moments)), oneOf("path", "permit")],
      setUnderLostLock,
      () => undefined,
      alone
    ),
    updateUnderLock: write(
      [oneOf(...Record.keys(guards)), suffix, holdMillis],
      (h, guard, append, millis) => guards[guard][1](h, update(h, guards[guard][0], append, millis)),
      (m, guard, suffix) => void Table.append(m, guards[guard][0], suffix),
      alone
    )
  }
})
