/** Child processes whose functions the parent calls. Loads nothing of Effect, so that a peer's memory is its own. */
import { fork } from "node:child_process"
import { once } from "node:events"
import { flushCompileCache } from "node:module"
import { join } from "node:path"

type Functions = Readonly<Record<string, (...args: never) => unknown>>

interface Request {
  readonly id: number
  readonly name: string
  readonly args: ReadonlyArray<unknown>
}

interface Response {
  readonly id: number
  readonly result?: unknown
}

/** The id of the message with which a child says that it is ready. */
const READY = 0

export interface Child<Api extends Functions> {
  /** Calls a function that the child has passed to {@link serveParent}. Fails if the child ends first. */
  readonly call: <Name extends keyof Api & string>(
    name: Name,
    ...args: Parameters<Api[Name]>
  ) => Promise<Awaited<ReturnType<Api[Name]>>>
}

/** With the cache, a child starts sooner, and needs no memory to strip types. */
export const withCompileCache = {
  ...process.env,
  NODE_COMPILE_CACHE: join(import.meta.dirname, "../../node_modules/.cache/bench")
}

interface Options {
  readonly program: string
  readonly settings: unknown
  readonly count: number
  readonly nodeOptions?: ReadonlyArray<string>
  readonly env?: Readonly<Record<string, string>>
}

const start = <Api extends Functions>({ env, nodeOptions = [], program, settings }: Options) => {
  const execArgv = ["--no-warnings", ...nodeOptions]
  const child = fork(program, [JSON.stringify(settings)], { env: { ...withCompileCache, ...env }, execArgv })
  const ended = once(child, "exit")
  const waiting = new Map<
    number,
    { readonly resolve: (result: unknown) => void; readonly reject: (e: Error) => void }
  >()
  const response = (id: number) => new Promise((resolve, reject) => waiting.set(id, { resolve, reject }))
  child.on("message", ({ id, result }: Response) => {
    waiting.get(id)?.resolve(result)
    waiting.delete(id)
  })
  child.once("exit", (code, signal) => {
    for (const { reject } of waiting.values()) reject(new Error(`${program} ended with ${code ?? signal}`))
  })
  let lastId = READY
  const call = (name: string, ...args: ReadonlyArray<unknown>): Promise<unknown> => {
    if (!child.connected) return Promise.reject(new Error(`${program} has ended`))
    child.send({ id: ++lastId, name, args } satisfies Request)
    return response(lastId)
  }
  const kill = (): Promise<unknown> => {
    child.kill("SIGKILL")
    return ended
  }
  return { call: call as Child<Api>["call"], kill, ready: response(READY) }
}

/** Starts a program `count` times, waits until all are ready, and kills them after `use`. */
export const withChildren = async <Api extends Functions, A>(
  options: Options,
  use: (children: ReadonlyArray<Child<Api>>) => Promise<A>
): Promise<A> => {
  const children = Array.from({ length: options.count }, () => start<Api>(options))
  try {
    await Promise.all(children.map(({ ready }) => ready))
    return await use(children)
  } finally {
    await Promise.all(children.map(({ kill }) => kill()))
  }
}

/** In a child: returns the settings that its parent has passed. */
export const childSettings = (): unknown => JSON.parse(process.argv[2]!)

/** In a child: serves the parent's calls. If a function throws, the child prints the error and ends. */
export const serveParent = (api: Functions): void => {
  process.on("message", async ({ args, id, name }: Request) => {
    const result: unknown = await Reflect.apply(api[name]!, undefined, args)
    process.send!({ id, result } satisfies Response)
  })
  // The parent was stopped before it could end this process.
  process.once("disconnect", () => process.exit(1))
  // A process that is killed would not write the cache.
  flushCompileCache()
  process.send!({ id: READY } satisfies Response)
}
