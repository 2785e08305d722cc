/** Runs the application (`app/`) in a process of a release, and calls its commands. */
import { execFile, fork } from "node:child_process"
import { once } from "node:events"
import { join } from "node:path"
import { promisify } from "node:util"
import type { Commands, Reply } from "./app/appWorker.ts"
import { commandOf, type Release, under } from "./Release.ts"

export interface AppProcess {
  /** Rejects with the command's error and the process's output. */
  readonly call: <Name extends keyof Commands>(
    name: Name,
    ...args: Parameters<Commands[Name]>
  ) => Promise<Awaited<ReturnType<Commands[Name]>>>
  readonly kill: () => Promise<void>
}

export type Start = (release: Release) => AppProcess

/** Returns a function that starts processes. Those that still run at the end of the test are killed. */
export const processesUntil =
  (onEnd: (cleanUp: () => Promise<void>) => void): Start =>
  (release) => {
    const child = fork(join(import.meta.dirname, "app/appWorker.ts"), { ...under(release), execArgv: [], silent: true })
    let output = ""
    for (const stream of [child.stdout!, child.stderr!]) stream.on("data", (text) => (output += text))
    const closed = once(child, "close")
    const waiting = new Map<number, (reply: Reply) => void>()
    child.on("message", (reply: Reply) => waiting.get(reply.id)!(reply))
    const kill = async () => {
      child.kill("SIGKILL")
      await closed
    }
    onEnd(kill)
    const call: AppProcess["call"] = async (name, ...args) => {
      const id = waiting.size
      const replied = new Promise<Reply>((resolve) => waiting.set(id, resolve))
      child.send({ id, name, args }, () => {})
      const reply = await Promise.race([replied, closed.then((): Reply => ({ id, error: "The process has ended" }))])
      if (reply.error === undefined) return reply.value as never
      throw new Error(`${release.name}: ${name} ${JSON.stringify(args)}\n${reply.error}\n${output}`)
    }
    return { call, kill }
  }

/** Runs the command `weft` of a release. */
export const weft = async (release: Release, args: ReadonlyArray<string>, variables: Record<string, string>) => {
  await promisify(execFile)(process.execPath, [commandOf(release), ...args], under(release, variables))
}
