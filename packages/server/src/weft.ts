#!/usr/bin/env node
/**
 * Starts the command-line program `weft`. It keeps its compiled code in the user's own cache, which halves the processor time of later
 * starts.
 */
import { enableCompileCache } from "node:module"
import { homedir } from "node:os"
import { join } from "node:path"
import { setFlagsFromString } from "node:v8"

enableCompileCache(join(homedir(), ".cache", "weft"))
// A query makes much short-lived garbage. On a large machine, V8 would grow its young generation to 128 MB for it, and
// collect the old one late. That doubles the memory of the process, although less than 50 MB are alive.
if (process.argv[2] === "query") setFlagsFromString("--semi-space-growth-factor=1")
// With a small heap, V8 would collect all of it after every 10,000 rows of a load, which takes a tenth of the time.
if (process.argv[2] === "load") setFlagsFromString("--heap-growing-percent=200")
// Without `await`, which a bundle in CommonJS cannot have. A rejection still ends the process.
void import("./cli/main.ts")
