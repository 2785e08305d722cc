/**
 * A caller that is killed between a commit and its reply: `onceWorker.ts FILE JOURNAL FROM TO SEED DIARY`. It commits
 * each item from FROM to TO - 1 once, many at a time, and keeps a diary in a file. After a restart, it asks the store
 * for the outcome of commits without a reply, and repeats the rejected ones.
 *
 * Lines of the diary: `sent ITEM SESSION SEQUENCE`, `heard ITEM`, `asked ITEM OUTCOME`, `killed WHEN`.
 */
import * as fs from "node:fs"
import { Effect, Layer } from "effect"
import { Backend } from "@weft/domain/Backend"
import type { CommitRequest } from "@weft/domain/core/commits/Commit"
import { Store } from "@weft/domain/Store"
import * as Cells from "@weft/domain/testing/internal/Cells"
import { Prng } from "@weft/domain/testing/Prng"
import * as Tx from "@weft/domain/Tx"
import * as FileBackend from "../../../src/FileBackend.ts"

/** Fibers that commit at the same time. A kill loses up to this many replies. */
const clients = 32

type Arguments = [string, string, string, "wal" | "rollback", string, string, string, string]

/** Minimum and maximum number of commits before a kill. */
const lifeCalls = [3, 24] as const

if (process.argv[1] === import.meta.filename) {
  const [, , path, journal, from, to, seed, diaryPath] = process.argv as Arguments
  const orphaned = (): never => process.exit(1)
  process.on("disconnect", orphaned)
  const diary = fs.openSync(diaryPath, "a+")
  const note = (line: string): void => void fs.writeSync(diary, `${line}\n`)
  const past = fs.readFileSync(diaryPath, "utf8").split("\n")
  const kills = past.filter((line) => line.startsWith("killed")).length
  const prng = new Prng(Number(seed) + kills * 7919)
  let callsLeft = prng.between(...lifeCalls)

  const die = (when: string): void => {
    note(`killed ${when}`)
    process.kill(process.pid, "SIGKILL")
  }
  /** The item that a request commits: the one entry that it appends to the log. */
  const itemOf = (request: CommitRequest): number | undefined => {
    for (const write of request.writes) if (write._tag === "Append") return Number(Cells.decode(write.value))
    return undefined
  }
  /** The file store, whose caller dies before a commit or, more often, after it and before the response. */
  const mortal = (backend: Backend["Service"]): Backend["Service"] => ({
    ...backend,
    commit: (requests) =>
      Effect.suspend(() => {
        for (const request of requests) {
          const item = itemOf(request)
          if (item !== undefined && request.id !== undefined)
            note(`sent ${item} ${request.id.client} ${request.id.sequence}`)
        }
        const isLast = --callsLeft === 0
        // The first kill always loses a response, so that each seed tests that.
        if (isLast && kills > 0 && prng.chance(0.35)) die("before")
        return Effect.tap(backend.commit(requests), () => Effect.sync(() => isLast && die("after")))
      })
  })

  const commit = (item: number) =>
    Effect.map(Tx.transact(Effect.andThen(Cells.append("log", item), Cells.add("count", 1))), () =>
      note(`heard ${item}`)
    )

  /** Recovers what earlier runs have committed. Asks for the outcome of each commit that was sent but got no reply. */
  const resolve = Effect.gen(function* () {
    const done = new Set<number>()
    const open = new Map<number, { readonly client: string; readonly sequence: number }>()
    for (const line of past) {
      const [word, item, client, sequence] = line.split(" ")
      if (word === "sent") open.set(Number(item), { client: client!, sequence: Number(sequence) })
      else if (word === "heard") done.add(Number(item))
      else if (word === "asked") {
        if (client === "Committed") done.add(Number(item))
        else open.delete(Number(item))
      }
    }
    for (const [item, id] of open) {
      if (done.has(item)) continue
      const { _tag } = yield* Store.outcome(id)
      if (_tag === "Forgotten") throw new Error(`the outcome of item ${item} is forgotten: ${JSON.stringify(id)}`)
      note(`asked ${item} ${_tag}`)
      if (_tag === "Committed") done.add(item)
    }
    return done
  })

  const main = Effect.gen(function* () {
    const done = yield* resolve
    const left = Array.from({ length: Number(to) - Number(from) }, (_, i) => Number(from) + i).filter(
      (item) => !done.has(item)
    )
    yield* Effect.forEach(left, commit, { concurrency: clients, discard: true })
  })
  const backend = Layer.effect(Backend, Effect.map(FileBackend.make({ path, journal }), mortal))
  await Effect.runPromise(Effect.provide(main, Store.layer(backend)))
  process.off("disconnect", orphaned)
  process.disconnect!()
}
