/**
 * Registers tests that run on Raft clusters in this process: of one and of three nodes, with logs in memory and on disk.
 * By default each test runs in one of these settings, chosen by its name. `WEFT_SCALE=full`: in all of them.
 */
import * as fs from "node:fs"
import * as path from "node:path"
import { crc32 } from "node:zlib"
import { afterAll, beforeAll, beforeEach, describe } from "@effect/vitest"
import { Context, Effect, Layer, RcMap, Scope } from "effect"
import { Backend } from "@weft/domain/Backend"
import type { StoreError } from "@weft/domain/StoreError"
import { isFullScale } from "@weft/domain/testing/scale"
import { type StoreLocation, steady } from "../raft/support.ts"
import { temporaryDirectory } from "./kit.ts"

const setting = (nodes: StoreLocation["nodes"], isOnDisk: boolean) => {
  const name = `${nodes === 1 ? "one node" : "three nodes"} ${isOnDisk ? "on disk" : "in memory"}`
  return { name, nodes, isOnDisk }
}

const inMemory = [setting(1, false), setting(3, false)]
const onDisk = [setting(1, true), setting(3, true)]

/**
 * Chooses the one setting in which a test runs by default. One in eight is on disk, because opening such a log takes
 * long.
 */
const drawn = (test: string): ReturnType<typeof setting> | undefined => {
  const number = crc32(test)
  return (number % 8 === 0 ? onDisk : inMemory)[(number >>> 3) % 2]
}

export interface OnRaft {
  /** Names a cluster that does not exist yet. */
  readonly address: () => string
  /** Opens a cluster by its name. Each call gets the store of the next node, as another process would. */
  readonly open: (address: string) => Layer.Layer<Backend, StoreError>
}

export const onRaft = (name: string, register: (on: OnRaft) => void): void => {
  for (const own of [...inMemory, ...onDisk]) {
    describe(`${name}, ${own.name}`, () => {
      if (!isFullScale) beforeEach(({ skip, task }) => skip(drawn(task.name) !== own))
      register(clustersOf(own))
    })
  }
}

const clustersOf = ({ isOnDisk, nodes }: ReturnType<typeof setting>): OnRaft => {
  let directory = ""
  if (isOnDisk) {
    beforeAll(() => void (directory = temporaryDirectory("raft")))
    afterAll(() => fs.rmSync(directory, { recursive: true, force: true }))
  }
  const lookup = (address: string) => {
    if (!isOnDisk) return steady({ nodes })
    const logs = path.join(directory, address)
    fs.mkdirSync(logs)
    return steady({ nodes, directory: logs })
  }
  const clusters = Effect.runSync(RcMap.make({ lookup }).pipe(Scope.provide(Scope.makeUnsafe())))
  let named = 0
  let opened = 0
  return {
    address: () => `${++named}`,
    open: (address) =>
      Layer.effect(
        Backend,
        Effect.map(RcMap.get(clusters, address), (all) => Context.get(all[opened++ % nodes]!, Backend))
      )
  }
}
