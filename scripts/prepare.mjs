/**
 * npm runs this after each install in a clone, and before it packs the root, which an install from git also does. Only
 * packing needs a build. This file is plain JavaScript, so that an old Node gets as far as its refusal.
 */
import { spawnSync } from "node:child_process"
import { isAbsolute } from "node:path"

// npm names the folder that it packs in this variable. An `npm ci` that the setup starts must not inherit it.
const isPacking = isAbsolute(process.env["npm_package_resolved"] ?? "")
delete process.env["npm_package_resolved"]

await import("./setup.mjs")

if (isPacking)
  process.exitCode = spawnSync(process.execPath, ["scripts/release/bundled.ts"], { stdio: "inherit" }).status ?? 1
