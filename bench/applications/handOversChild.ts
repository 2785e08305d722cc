/** A process of `handOvers.ts`. */
import { setTimeout as sleep } from "node:timers/promises"
import { Effect } from "effect"
import { Redis } from "ioredis"
import { Coordination, Store } from "@weft/domain"
import { serveParent, childSettings } from "../support/children.ts"
import { openStoreAt } from "../support/store.ts"
import type { Address } from "../support/systems.ts"

export interface Load {
  /** 1 is a mutex. */
  readonly permits: number
  /** In each process. */
  readonly callers: number
  /** Means, in milliseconds. */
  readonly holdMillis: number
  readonly pauseMillis: number
}

/** When a caller has asked for a permit, got it, and was done with it. In milliseconds since 1970. */
export type Use = readonly [asked: number, got: number, left: number]

interface Tool {
  readonly prepare: () => Promise<unknown>
  readonly withPermit: (caller: number, work: () => Promise<void>) => Promise<unknown>
  /** One round trip. */
  readonly ping: () => Promise<unknown>
}

const { callers, holdMillis, pauseMillis, permits, ...address } = childSettings() as Address & Load

const now = () => performance.timeOrigin + performance.now()

/** The permits are the items of a list. A holder that dies keeps its permit. */
const list = (): Tool => {
  const connections = Array.from({ length: callers + 1 }, () => new Redis(address.port))
  return {
    prepare: () => connections[callers]!.rpush("free", ...Array.from({ length: permits }, (_, i) => i)),
    withPermit: async (caller, work) => {
      await connections[caller]!.blmove("free", "taken", "LEFT", "RIGHT", 0)
      await work()
      await connections[caller]!.lmove("taken", "free", "LEFT", "RIGHT")
    },
    ping: () => connections[callers]!.ping()
  }
}

const weft = async (): Promise<Tool> => {
  const { run } = await openStoreAt(address)
  const lock = permits === 1 ? Coordination.mutex("a") : Coordination.semaphore("a", { permits }).take()
  return {
    prepare: async () => {},
    withPermit: (_, work) => run(lock.withLock(Effect.promise(work))),
    ping: () => run(Effect.flatMap(Store, ({ engine }) => engine.backend.read({ keys: [], ranges: [] })))
  }
}

const tool = address.system === "ioredis" ? list() : await weft()

const api = {
  prepare: tool.prepare,
  /** Returns the time of a round trip, in milliseconds. */
  ping: async () => {
    const start = now()
    await tool.ping()
    return now() - start
  },
  run: async (untilMillis: number): Promise<ReadonlyArray<Use>> => {
    const uses: Array<Use> = []
    const loop = async (caller: number) => {
      for (let asked = now(); asked < untilMillis; asked = now()) {
        await tool.withPermit(caller, async () => {
          const got = now()
          await sleep(holdMillis * (0.5 + Math.random()))
          uses.push([asked, got, now()])
        })
        if (pauseMillis > 0) await sleep(2 * pauseMillis * Math.random())
      }
    }
    await Promise.all(Array.from({ length: callers }, (_, caller) => loop(caller)))
    return uses
  }
}

export type Api = typeof api

serveParent(api)
