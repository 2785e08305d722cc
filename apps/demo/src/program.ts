/**
 * The concordance program. Without options it is a short tour, and `--help` lists them. Imports single
 * modules, which takes a third of the time of importing all of `effect`.
 */
import { homedir } from "node:os"
import { fileURLToPath } from "node:url"
import * as NodeRuntime from "@effect/platform-node/NodeRuntime"
import * as NodeServices from "@effect/platform-node/NodeServices"
import * as Effect from "effect/Effect"
import * as Logger from "effect/Logger"
import * as Command from "effect/cli/Command"
import manifest from "../package.json" with { type: "json" }
import { command, type Defaults, type Environment } from "./Cli.ts"
import { Lines } from "./terminal.ts"

/** The source code and guides of the installed effect package: real text that every user has. */
const root = fileURLToPath(new URL(".", import.meta.resolve("effect/package.json")))
const effectTexts: Defaults = {
  short: { root, starts: ["ai-docs", "src/sql", "src/workflow"] },
  full: { root, starts: ["src", "ai-docs", "README.md", "AGENTS.md"] }
}

const lines = new Lines(process.stderr)

const environment: Environment = {
  progress: (text, isLast) => lines.show(text, isLast),
  isInteractive: process.stdin.isTTY === true && process.stdout.isTTY === true,
  machine: { platform: process.platform, home: homedir(), env: process.env }
}

const main = Command.run(command(effectTexts, environment), { version: manifest.version }).pipe(
  Effect.provide(NodeServices.layer),
  // Only results go to stdout.
  Effect.provideService(Logger.LogToStderr, true)
)

export const start = () => NodeRuntime.runMain(main)
