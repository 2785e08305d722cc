/** A map whose updates are a read and a write in two transactions. Only a lock and its fence make them atomic. */
import { Effect, Option, Schema } from "effect"
import { DMap, Lock } from "@weft/domain"
import { between, oneOf, suffix } from "./arguments.ts"
import { kind, rowsFor } from "./Kind.ts"
import type { Value } from "./schemas.ts"
import * as Table from "./Table.ts"

interface Guarded {
  readonly map: DMap.DMap<number, Value>
  readonly locks: ReturnType<typeof Lock.make>
}

const { read, write } = rowsFor<Guarded, Table.Table>()

const holdMillis = oneOf(0, 2, 15)

export const lockedMap = kind<Guarded, Table.Table>({
  declare: ({ name, use, values }) => ({
    map: use(DMap.make(name, { key: Schema.Int, ...values })),
    locks: use(Lock.make(`${name}Locks`))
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
      { runsOnly: "alone" }
    ),
    updateUnderLock: write(
      [between(0, 1), suffix, oneOf("key", "key", "map"), holdMillis],
      ({ locks, map }, key, append, extent, millis) => {
        const update = Effect.flatMap(map.get(key), (old) =>
          Effect.delay(map.set(key, append(Option.getOrUndefined(old))), millis)
        )
        return locks.write(extent === "key" ? `/map/${key}` : "/map").withLock(update)
      },
      (m, key, suffix) => void Table.append(m, key, suffix),
      { runsOnly: "alone" }
    )
  }
})
