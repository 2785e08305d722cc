#!/usr/bin/env node
/**
 * Starts the command-line program `weft`. It keeps its compiled code in the user's own cache, which halves the processor time of later
 * starts. Node 20 has no such cache.
 */
import * as module from "node:module"
import { homedir } from "node:os"
import { join } from "node:path"

module.enableCompileCache?.(join(homedir(), ".cache", "weft"))
// Without `await`, which a bundle in CommonJS cannot have. A rejection still ends the process.
void import("./cli/main.ts")
