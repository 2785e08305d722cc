import { availableParallelism, tmpdir } from "node:os"
import { join } from "node:path"
import { defineConfig } from "vitest/config"

export default defineConfig({
  test: {
    include: ["packages/*/test/**/*.test.ts", "apps/*/test/**/*.test.ts", "test/**/*.test.ts"],
    // Many files wait for disks, servers and leases. With one worker for each core, the cores were idle a quarter of the time.
    maxWorkers: availableParallelism() + 1,
    // No test changes what is global (checked by the linter), so files share a process and load each module once.
    isolate: false,
    // The many processes that tests start compile each module once.
    env: { NODE_COMPILE_CACHE: process.env["NODE_COMPILE_CACHE"] ?? join(tmpdir(), "weft-compile-cache") },
    // More than ten times as long as the slowest test without a limit of its own, because a machine can be busy.
    testTimeout: 180_000,
    hookTimeout: 180_000
  }
})
