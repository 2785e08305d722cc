/** A machine as its operator sees it: a shell in an empty directory, with the command `weft`. */
import { spawn } from "node:child_process"
import * as fs from "node:fs"
import * as path from "node:path"
import * as Effect from "effect/Effect"
import * as Schedule from "effect/Schedule"
import { directory } from "./serveProcess.ts"

export const token = "token-for-clients"

const program = path.join(import.meta.dirname, "../../src/weft.ts")

/** Starts the shell, inside the command `prefix` if there is one. The end of the scope kills all that it has started. */
export const machine = Effect.fnUntraced(function* (name: string, prefix: ReadonlyArray<string> = []) {
  const [disk, bin] = yield* Effect.all([directory, directory])
  const script = `#!/bin/sh\nexec "${process.execPath}" --no-warnings "${program}" "$@"\n`
  fs.writeFileSync(path.join(bin, "weft"), script, { mode: 0o755 })
  const env = { ...process.env, NO_COLOR: "1", PATH: `${bin}:${process.env["PATH"]}`, WEFT_TOKEN: token }
  const [command, ...args] = [...prefix, "bash"]
  const shell = yield* Effect.acquireRelease(
    Effect.sync(() => spawn(command, args, { cwd: disk, env, detached: true })),
    (shell) => Effect.sync(() => process.kill(-shell.pid!, "SIGKILL"))
  )
  // The shell ends with its input. So no server outlives a test that is killed.
  shell.stdin.write("trap 'kill -9 0' EXIT\n")
  let printed = ""
  shell.stdout.setEncoding("utf8").on("data", (text: string) => (printed += text))
  shell.stderr.setEncoding("utf8").on("data", (text: string) => console.log(`${name}: ${text.trimEnd()}`))
  /** Runs a command line. A line that ends with `&` returns immediately, and its output goes to the log of the test. */
  const run = Effect.fnUntraced(function* (line: string) {
    printed = ""
    shell.stdin.write(`${line.endsWith("&") ? `>&2 ${line}` : `{ ${line}; } 2>&1 </dev/null`}\necho "exit code $?"\n`)
    const ended = yield* Effect.repeat(
      Effect.sync(() => /^(.*)exit code (\d+)\n$/s.exec(printed)),
      { until: (match) => match !== null, schedule: Schedule.spaced(20) }
    )
    console.log(`${name}$ ${line}\n${printed}`)
    return { output: ended![1]!, exitCode: Number(ended![2]) }
  })
  /** Repeats a read-only command until it succeeds with the expected output. */
  const runUntil = (line: string, isRight: (output: string) => boolean) =>
    Effect.repeat(run(line), {
      until: ({ exitCode, output }) => exitCode === 0 && isRight(output),
      schedule: Schedule.spaced(500)
    })
  /** Kills the command that was last started with `&`, and deletes all files. */
  const loseDisk = run(`kill -9 $!; wait; rm -r "${disk}"/*`)
  return { run, runUntil, loseDisk }
})

export type Machine = Effect.Success<ReturnType<typeof machine>>
