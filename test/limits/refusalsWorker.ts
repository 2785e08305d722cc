/**
 * Prints how quickly input at ten times each limit is refused, with a heap of 256 MB for each process:
 * `node test/limits/refusalsWorker.ts [PATTERN]`. Exits with 1 if a row has another outcome, or changes its store.
 */
import { fork, spawnSync } from "node:child_process"
import { once } from "node:events"
import { closeSync, mkdtempSync, openSync, rmSync, writeSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { Context, Effect, Layer, Schema, Stream } from "effect"
import { SocketServer } from "effect/socket/SocketServer"
import { Backends } from "@weft/backends"
import { Archive, DJobs, DList, DMap, DQueue, DSet, DTopic, Store, Tx } from "@weft/domain"
import { defaults, maxValueDepth } from "@weft/domain/core/commits/Limits"
import * as Client from "@weft/server/Client"
import * as Collections from "@weft/server/Collections"
import * as StoreServer from "@weft/server/StoreServer"

const value = Schema.Json
const api = {
  map: DMap.make("map", { key: Schema.String, value }),
  set: DSet.make("set", { value: Schema.Int }),
  list: DList.make("list", { value }),
  queue: DQueue.make("queue", { value }),
  topic: DTopic.make("topic", { value }),
  jobs: DJobs.make("jobs", { value })
}

function* times<A>(count: number, make: (i: number) => A) {
  for (let i = 0; i < count; i++) yield make(i)
}
const many = <A>(make: (i: number) => A) => times(10 * defaults.requestWrites, make)
const megabyte = () => Buffer.alloc(2 ** 20, "x").toString()
const large = <A>(make: (text: string, i: number) => A) =>
  times((10 * defaults.requestBytes) / 2 ** 20, (i) => make(megabyte(), i))
const deep = () => "[".repeat(10 * maxValueDepth) + "]".repeat(10 * maxValueDepth)

const calls: Record<string, (handles: typeof api) => Effect.Effect<unknown, unknown, any>> = {
  "keyBytes set": ({ map }) => map.set("k".repeat(10 * defaults.keyBytes), 1),
  "valueBytes set": ({ map }) => map.set("k", "x".repeat(10 * defaults.valueBytes)),
  "maxValueDepth set": ({ map }) => map.set("k", JSON.parse(deep())),
  "requestWrites setMany": ({ map }) => map.setMany(many((i) => [`${i}`, 1])),
  "requestWrites set.addMany": ({ set }) => set.addMany(many((i) => i)),
  "requestWrites appendAll": ({ list }) => list.appendAll(many(() => 1)),
  "requestWrites prependAll": ({ list }) => list.prependAll(many(() => 1)),
  "requestWrites offerAll": ({ queue }) => queue.offerAll(many(() => 1)),
  "requestWrites publishAll": ({ topic }) => topic.publishAll(many(() => 1)),
  "requestWrites jobs.addMany": ({ jobs }) => jobs.addMany(many(() => ({ value: 1 }))),
  "requestBytes setMany": ({ map }) => map.setMany(large((text, i) => [`${i}`, text])),
  "requestBytes appendAll": ({ list }) => list.appendAll(large((text) => text)),
  "requestBytes offerAll": ({ queue }) => queue.offerAll(large((text) => text)),
  "requestBytes jobs.addMany": ({ jobs }) => jobs.addMany(large((text) => ({ value: text }))),
  "endless setMany of one key": ({ map }) => map.setMany(times(Infinity, () => ["k", 1])),
  "endless removeMany": ({ set }) => set.removeMany(times(Infinity, (i) => i))
}

const loop = (write: (i: number) => Effect.Effect<unknown, unknown, any>) =>
  Tx.transact(
    Effect.gen(function* () {
      for (let i = 0; ; i++) yield* write(i)
    })
  )

const localCalls: typeof calls = {
  ...calls,
  "requestWrites loop of set": ({ map }) => loop((i) => map.set(`${i}`, 1)),
  "requestBytes loop of set": ({ map }) => loop((i) => map.set(`${i}`, megabyte()))
}

/** The parts of a bad line. An import has no limit on all its lines, because it takes many transactions. */
const lines: Record<string, () => Iterable<string>> = {
  keyBytes: () => [`{"key":"${"k".repeat(10 * defaults.keyBytes)}","value":1}`],
  valueBytes: function* () {
    yield '{"key":"k","value":"'
    yield* times((10 * defaults.valueBytes) / 2 ** 20, megabyte)
    yield '"}'
  },
  maxValueDepth: () => [`{"key":"k","value":${deep()}}`]
}

const heap = "--max-old-space-size=256"
const storeAt = (folder: string) => Store.layer(Backends.layer(`file:${join(folder, "store.weft")}`))
const run = <A>(effect: Effect.Effect<A, unknown, any>, layer: Layer.Layer<any, unknown>) =>
  Effect.runPromise(Effect.provide(effect, layer) as Effect.Effect<A>)
const exported = (folder: string) => run(Stream.mkString(Archive.export(Object.values(api))), storeAt(folder))

const outcomeOf = (call: () => Effect.Effect<unknown, unknown, any>) =>
  Effect.suspend(() => {
    const [start, cpu] = [performance.now(), process.cpuUsage()]
    const ended = Effect.match(call(), { onSuccess: () => "written", onFailure: (error: any) => error.reason?.limit })
    return Effect.map(ended, (limit) => {
      const { system, user } = process.cpuUsage(cpu)
      return { limit, ms: Math.round(performance.now() - start), cpuMs: Math.round((system + user) / 1000) }
    })
  })

const child = (...args: Array<string>) => {
  const { stderr, stdout } = spawnSync(process.execPath, [heap, import.meta.filename, ...args], { encoding: "utf8" })
  return stdout === "" ? { error: /out of memory/.test(stderr) ? "out of memory" : stderr } : JSON.parse(stdout)
}

const imported = (folder: string, before: string, parts: Iterable<string>) => {
  const path = join(folder, "export.ndjson")
  const file = openSync(path, "w")
  const [first, ...rest] = before.split("\n")
  writeSync(file, `${first}\n${rest.find((line) => line.includes('"map"'))}\n`)
  for (const part of parts) writeSync(file, part)
  writeSync(file, '\n{"end":true}\n')
  closeSync(file)
  const weft = join(import.meta.dirname, "../../packages/server/src/weft.ts")
  const args = [heap, weft, "import", path, "--replace", "--store", `file:${join(folder, "store.weft")}`]
  const start = performance.now()
  const { stderr } = spawnSync(process.execPath, args, { encoding: "utf8" })
  const limit = /keyBytes|valueBytes|maxValueDepth/.exec(stderr)?.[0]
  // This time includes the start of the command.
  return { limit, ms: Math.round(performance.now() - start), ...(limit === undefined && { error: stderr }) }
}

const main = async (pattern: RegExp) => {
  const folder = mkdtempSync(join(tmpdir(), "weft-limits-"))
  await run(api.map.set("a", 1), storeAt(folder))
  const before = await exported(folder)
  const server = fork(import.meta.filename, ["--serve", folder], { execArgv: [heap] })
  const rows: Record<string, { readonly limit?: string | undefined; readonly isUnchanged: boolean }> = {}
  const measure = async (name: string, outcome: () => object) => {
    if (pattern.test(name)) rows[name] = { ...outcome(), isUnchanged: (await exported(folder)) === before }
  }
  try {
    const [port] = await once(server, "message")
    for (const name of Object.keys(localCalls)) await measure(`API: ${name}`, () => child("--local", folder, name))
    for (const name of Object.keys(calls)) await measure(`client: ${name}`, () => child("--remote", `${port}`, name))
    for (const [name, parts] of Object.entries(lines))
      await measure(`import: ${name}`, () => imported(folder, before, parts()))
  } finally {
    server.kill("SIGKILL")
    rmSync(folder, { recursive: true, force: true })
  }
  console.table(rows)
  const isRefused = ({ isUnchanged, limit = "written" }: (typeof rows)[string]) => isUnchanged && limit !== "written"
  process.exitCode = Object.values(rows).every(isRefused) ? 0 : 1
}

const [role = "", where = "", name = ""] = process.argv.slice(2)
if (role === "--serve") {
  const served = Effect.gen(function* () {
    const context = yield* Layer.build(StoreServer.layerWith(api, { port: 0 }))
    process.send!((Context.get(context, SocketServer).address as { port: number }).port)
    return yield* Effect.never
  })
  await run(Effect.scoped(served), storeAt(where))
} else if (role === "--local" || role === "--remote") {
  // These calls have the same types on remote handles, apart from their services.
  const handles = role === "--local" ? api : (Collections.remote(api) as unknown as typeof api)
  const layer = role === "--local" ? storeAt(where) : Client.layer(api, `weft://127.0.0.1:${where}`)
  const outcome = outcomeOf(() => localCalls[name]!(handles))
  console.log(JSON.stringify(await run(Effect.andThen(handles.map.size, outcome), layer)))
} else await main(new RegExp(role))
