/**
 * The code of the thread `maintenanceWorker.ts`. A bundler would not copy its file. So the build replaces this module by one
 * that has the code as a string (`scripts/release/embedded.ts`).
 */
import { existsSync } from "node:fs"

const file = URL.parse("maintenanceWorker.ts", import.meta.url)

/** A file, or the code itself. Undefined in a bundle of the repository's sources, which has neither. */
export const workerCode: URL | string | undefined = file !== null && existsSync(file) ? file : undefined
