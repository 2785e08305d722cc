/**
 * `npm run check:effect`: runs the diagnostics of Effect's language service on all sources and tests, without patching
 * the installed compiler. Errors and warnings fail. Exceptions need a comment `@effect-diagnostics-next-line` with the
 * reason. Writes nothing.
 */
import { join } from "node:path"
import { root } from "./files.ts"
import { runProgram } from "./programs.ts"

/** Rules that do not suit this code base, with the reason. All others keep their default. */
const severities: Readonly<Record<string, "off">> = {}

const { status } = runProgram(
  "effect-tsgo",
  [
    "diagnostics",
    "--project",
    join(root, "tsconfig.json"),
    "--lspconfig",
    JSON.stringify({ diagnosticSeverity: severities }),
    "--severity",
    "error,warning",
    "--strict",
    "--format",
    "text"
  ],
  { stdio: "inherit" }
)
process.exitCode = status ?? 1
