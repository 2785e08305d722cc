/** A map whose updates are a read and a write in two transactions. Only a lock and its fence make them atomic. */
import { Effect, Option, Record, Schema } from "effect"
import { Coordination, DMap, Lock } from "@weft/domain"
import { oneOf, suffix } from "./arguments.ts"
import { kind, rowsFor, type Work } from "./Kind.ts"
import type { Value } from "./schemas.ts"
import * as Table from "./Table.ts"

interface Guarded {
  readonly map: DMap.DMap<number, Value>
  readonly locks: ReturnType<typeof Lock.make>
  readonly semaphore: Coordination.Semaphore<any>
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

export const lockedMap = kind<Guarded, Table.Table>({
  declare: ({ name, use, values }) => ({
    map: use(DMap.make(name, { key: Schema.Int, ...values })),
    locks: use(Lock.make(`${name}Locks`)),
    semaphore: use(Coordination.semaphore(`${name}Permits`, { permits: 3 })),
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
    updateUnderLock: write(
      [oneOf(...Record.keys(guards)), suffix, holdMillis],
      (h, guard, append, millis) => guards[guard][1](h, update(h, guards[guard][0], append, millis)),
      (m, guard, suffix) => void Table.append(m, guards[guard][0], suffix),
      alone
    )
  }
})
